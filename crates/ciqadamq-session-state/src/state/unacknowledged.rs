//! Finds the messages that consumers have taken from a [`crate::SharedQueue`], and have not acknowledged.

use std::collections::{BTreeMap, BTreeSet};

use crate::sessions::QueueRef;
use crate::{PayloadId, Session, ShareId, State, Usage};

/// The messages of one queue that are with its consumers.
#[derive(Debug, Clone, Copy)]
pub struct Unacknowledged<'a> {
    /// Their number and size.
    pub load: Usage,
    /// The oldest of them.
    pub oldest: PayloadId,
    /// The session that has the oldest.
    pub consumer: &'a Session,
}

impl State {
    /// The unacknowledged messages of those of these queues that have some. This visits all messages
    /// of their consumers.
    pub fn unacknowledged_in(&self, queues: impl Iterator<Item = ShareId>) -> BTreeMap<ShareId, Unacknowledged<'_>> {
        let mut consumers = BTreeSet::new();
        for queue in queues.filter_map(|id| self.data.queue_ref(id)) {
            match queue {
                QueueRef::Session(session) => consumers.extend([session.id]),
                QueueRef::Share(share) => {
                    consumers.extend(share.members.keys().copied());
                    consumers.extend(share.queue.iter().flat_map(|queue| queue.members.keys().copied()));
                }
            }
        }
        let mut found = BTreeMap::new();
        for consumer in consumers.into_iter().filter_map(|id| self.session_by_id(id)) {
            // Client libraries send PUBREC before they call the handler, so one that hangs owes only the PUBCOMP.
            let sent = consumer.window.slots().iter().filter(|slot| !slot.is_received || consumer.link.is_some());
            // A strategy with affinity assigns messages beyond the window. They return when the connection ends.
            let waiting =
                Some(consumer.backlog.items()).filter(|items| items.sums().shared > 0 && consumer.link.is_some());
            let assigned = waiting.into_iter().flat_map(|items| items.iter()).filter(|delivery| delivery.is_shared());
            let own_queue = consumer.is_input_queue.then(|| consumer.id.as_queue());
            for delivery in sent.map(|slot| slot.delivery.clone()).chain(assigned) {
                let Some(queue) = delivery.source().map(|source| source.share).or(own_queue) else { continue };
                let first = Unacknowledged { load: Usage::default(), oldest: delivery.payload, consumer };
                let held = found.entry(queue).or_insert(first);
                held.load += Usage::of(delivery.size);
                if delivery.payload < held.oldest {
                    *held = Unacknowledged { load: held.load, ..first };
                }
            }
        }
        found
    }
}
