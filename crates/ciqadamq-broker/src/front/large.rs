//! Opens a large stored message for a connection of either protocol.

use std::sync::Arc;

use ciqadamq_core::AnnexReader;
use ciqadamq_session_log::Durability;
use rmqtt::types::Publish;

use crate::base::failure::Failure;
use crate::base::mailbox::Mailbox;
use crate::base::mailbox::memory::Direction;
use crate::front::broker::Broker;
use crate::replica::content::{Bookmarked, Opened};

/// Reads the message, and counts its memory for the connection.
pub(super) async fn open(
    broker: &Broker,
    mailbox: &Arc<Mailbox>,
    message: &Bookmarked,
    annex_reader: Option<&dyn AnnexReader<Publish>>,
) -> Result<Opened, Failure> {
    let mut opened = broker.sessions().contents().open(message, mailbox, annex_reader).await?;
    let Some(reader) = &mut opened.reader else { return Ok(opened) };
    let (memory, payload) = (broker.env().memory(), &opened.delivery.message.publish.payload);
    if broker.replica().log.config().durability == Durability::Memory {
        // Without a disk, the bookmark keeps its payload in memory.
        reader.hold = Some(memory.payloads().hold(mailbox, payload, message.bookmark.as_ref()));
    }
    // A hook may be slow. That must delay no other read if a budget has room for the payload.
    if mailbox.private_bytes() >= payload.len() {
        reader.permit = None;
    } else if memory.has_spare_output() && reader.permit.take().is_some() {
        memory.set_buffered(mailbox, opened.delivery.message.size(), Direction::Output);
    }
    Ok(opened)
}
