//! Converts the messages and sessions that were on their way between nodes.
//!
//! An outbox is stored as a session named `\0outbox/TARGET/BOOT/FIRST`. Its messages are rmqtt's `ForwardsTo`, and the
//! two Subscription Identifiers of each are the halves of its number on the link.

use ciqadamq_codec::{to_qos, to_subscription};
use ciqadamq_session_state::{Addressee, Import, Letter, NodeId, Receipt};
use rmqtt::grpc::Message;
use rmqtt::types::{Publish, SubRelation, Subscribe};
use tracing::error;

use super::{Emit, OldStore};
use crate::records::{Leaving, MessageId, SessionRecord, SessionState};

const OUTBOX: &str = "\0outbox/";

impl OldStore {
    pub(super) fn receipts(&self, emit: &mut Emit<'_>) -> anyhow::Result<()> {
        self.store.heard().try_for_each(|(node, heard)| {
            let letters = heard.numbers.iter().map(|number| Receipt::Letter(node, heard.boot, *number));
            let origins = heard.origins.iter().map(|number| Receipt::Origin(node, *number));
            let sessions = heard.taken.iter().map(|tag| Receipt::Session(node, *tag));
            emit(Import::Receipts(letters.chain(origins).chain(sessions).collect()))
        })
    }

    pub(super) fn hand_overs(&self, emit: &mut Emit<'_>) -> anyhow::Result<()> {
        for SessionState { record, .. } in self.store.sessions() {
            if let SessionRecord { client_id, leaving: Some(Leaving { to, tag }), .. } = record {
                let receipt = Receipt::Session(self.node, *tag);
                emit(Import::HandedOver { client_id: client_id.as_str().into(), target: *to, receipt })?;
            }
        }
        Ok(())
    }

    pub(super) fn letters(&self, emit: &mut Emit<'_>) -> anyhow::Result<()> {
        let mut letters = Vec::new();
        for outbox in self.store.sessions() {
            let Some(name) = outbox.record.client_id.strip_prefix(OUTBOX) else { continue };
            let mut parts = name.split('/').map(str::parse::<u64>);
            let (Some(Ok(target)), Some(Ok(boot))) = (parts.next(), parts.next()) else { continue };
            for owed in &outbox.queue {
                let number = owed.subscription_ids.iter().flatten().fold(0, |high, low| high << 32 | u64::from(*low));
                letters.push((target, Receipt::Letter(self.node, boot, number), owed.message));
            }
        }
        // Concurrent publishers stored them out of order.
        letters.sort_unstable();
        letters.into_iter().try_for_each(|(target, receipt, number)| self.letter(target, receipt, number, emit))
    }

    fn letter(&self, target: NodeId, receipt: Receipt, number: MessageId, emit: &mut Emit<'_>) -> anyhow::Result<()> {
        let read = self.store.message(number).and_then(|bytes| Message::decode(&bytes).ok());
        let (Some((_, Message::ForwardsTo(from, publish, relations, _))), Some(expires_at)) =
            (read, self.store.expires_at(number))
        else {
            error!(node = target, number, "message for another node cannot be read and is not imported");
            return Ok(());
        };
        let letter = Letter {
            number,
            target,
            receipt,
            // Between nodes this field carried the message's number in its first store.
            origin: publish.delay_interval.map(|number| Receipt::Origin(from.node_id, number)),
            is_repeat: publish.dup,
            published_at: publish.create_time.unwrap_or(from.id.create_time),
            addressees: relations.into_iter().map(|relation| addressee(&publish, relation)).collect(),
        };
        emit(Import::Message { number, message: self.message(&from, publish)?, expires_at })?;
        emit(Import::Outbox(letter))
    }
}

fn addressee(publish: &Publish, (topic_filter, client_id, opts, ids, _): SubRelation) -> Addressee {
    let subscription = to_subscription(&Subscribe { topic_filter, opts });
    Addressee {
        client_id: (*client_id).into(),
        key: publish.target_clientid.is_none().then_some(subscription.key),
        qos: to_qos(publish.qos).min(subscription.options.qos),
        retain: publish.retain && subscription.options.retain_as_published,
        subscription_ids: ids.into_iter().flatten().map(u32::from).collect(),
    }
}
