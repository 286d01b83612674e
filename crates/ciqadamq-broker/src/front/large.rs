//! Opens a large stored message for a connection of either protocol.

use std::sync::Arc;

use ciqadamq_core::AnnexReader;
use ciqadamq_session_log::Durability;
use rmqtt::types::Publish;

use crate::base::failure::Failure;
use crate::base::mailbox::Mailbox;
use crate::front::broker::Broker;
use crate::replica::content::{Bookmarked, Opened};

/// Without a disk, a bookmark keeps its payload in memory. That counts for the connection, so that the shedding finds a
/// stalled one.
pub(super) async fn open(
    broker: &Broker,
    mailbox: &Arc<Mailbox>,
    message: &Bookmarked,
    annex_reader: Option<&dyn AnnexReader<Publish>>,
) -> Result<Opened, Failure> {
    let mut opened = broker.sessions().contents().open(message, mailbox, annex_reader).await?;
    if let Some(reader) = &mut opened.reader
        && broker.replica().log.config().durability == Durability::Memory
    {
        let payload = &opened.delivery.message.publish.payload;
        reader.hold = Some(broker.env().memory().payloads().hold(mailbox, payload, message.bookmark.as_ref()));
    }
    Ok(opened)
}
