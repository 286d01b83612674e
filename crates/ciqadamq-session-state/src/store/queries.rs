//! The use of the store, and the queues that hold the most of it.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::ranking::QueueId;
use crate::sessions::Share;
use crate::state::{Data, Index};
use crate::{Delivery, Limits, MemoryLimit, NodeId, PayloadId, Session, State, SubscriptionKey, Totals, Usage};

/// The most queues of one size class that a listing sorts.
const SORTED_MAX: usize = 1024;

/// A queue that holds messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QueueSummary<'a> {
    /// The session, group, named queue or stream.
    pub holder: QueueHolder<'a>,
    /// Its messages. Those of a session include its window.
    pub load: Usage,
    /// The first of them.
    pub oldest: &'a Delivery,
    /// Whether a client reads it now.
    pub is_online: bool,
    /// Whether it holds the backend's input.
    pub is_backend: bool,
}

/// The holder of a [`QueueSummary`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QueueHolder<'a> {
    /// A session.
    Session(&'a Session),
    /// The group of a Shared Subscription.
    Group(&'a SubscriptionKey),
    /// The named queue with this name.
    Queue(&'a str),
    /// The stream of this filter. Its QoS 0 messages are a queue of their own.
    Stream(&'a str),
}

impl State {
    /// The messages that the backend's queues hold. A message counts once for each queue. Push events and receipts
    /// count from version 6 on, and only once they have outlived their messages. From version 7 on, the further copies
    /// of a list count as the store charges them.
    pub fn backend_load(&self) -> Usage {
        let ranking = &self.index.counts.ranking;
        let events = self.data.rules.drops_outlived_events.then(|| ranking.outlived_events(self.usage()));
        ranking.backend_load + events.unwrap_or_default() + self.index.unqueued(&self.data).of_backend(0)
    }

    /// These limits, without the memory of the sessions and the keys. The backend's share is half of them.
    pub fn limits_of_queues(&self, limits: &Limits) -> Limits {
        let MemoryLimit::Configured(bytes) = limits.store_memory else { return *limits };
        let left = bytes.saturating_sub(self.index.unqueued(&self.data).of_devices(8).memory);
        Limits { store_memory: MemoryLimit::Configured(left.max(1)), ..*limits }
    }

    /// The number of messages that a full store has dropped since version 4.
    pub fn evicted(&self) -> u64 {
        *self.data.evicted
    }

    /// The counts of each node's sessions.
    pub fn totals(&self) -> impl Iterator<Item = (NodeId, &Totals)> {
        self.index.counts.by_node.iter().map(|(node, totals)| (*node, totals))
    }

    /// The content that must accompany a snapshot of this state, in ascending order.
    pub fn payloads(&self) -> impl Iterator<Item = PayloadId> {
        self.index.payloads.ids()
    }

    /// Whether this is one of [`Self::payloads`].
    pub fn has_payload(&self, id: PayloadId) -> bool {
        self.index.payloads.contains(id)
    }

    /// The use of the store.
    pub fn usage(&self) -> Usage {
        self.index.payloads.usage()
    }

    /// [`Self::usage`] as the limits count it. From version 3 on, each further queue that holds a message adds some
    /// bytes. The memory includes that of the sessions and the keys.
    pub fn charged(&self) -> Usage {
        let memory = self.memory_use().against(self.data.limits.unwrap_or_default().store_memory);
        Usage { memory, ..self.index.charged_size(&self.data) }
    }

    /// Whether the store has reached a quota and refuses messages for offline sessions.
    pub fn is_full(&self, limits: &Limits) -> bool {
        let has_reached = |used: u64, limit: u64| limit > 0 && used >= limit;
        let usage = self.charged();
        let ranking = &self.index.counts.ranking;
        let can_drop = || match self.data.rules.has_one_admission {
            true => ranking.too_large().is_some() || !ranking.by_age.is_empty() || !ranking.event_queues.is_empty(),
            false => !ranking.offline_queues.is_empty(),
        };
        let has_reached_memory = has_reached(usage.memory, limits.store_memory.bytes());
        if has_reached_memory && matches!(limits.store_memory, MemoryLimit::Derived(_)) {
            return true;
        }
        let has_reached_size =
            has_reached(usage.messages, limits.store_messages) || has_reached(usage.bytes, limits.store_bytes);
        let makes_room = || self.settings().overflow == crate::Overflow::DropOldest && can_drop();
        (has_reached_size || has_reached_memory) && !makes_room()
    }

    /// The queues with waiting messages, largest first. If over a thousand differ by less than a quarter, their order
    /// is approximate.
    pub fn largest_queues(&self) -> impl Iterator<Item = QueueSummary<'_>> {
        let mut ranked = self.index.counts.ranking.by_size.iter().rev().peekable();
        let next_group = move || {
            let (size_class, _) = *ranked.peek()?;
            let similar = std::iter::from_fn(|| ranked.next_if(|(class, _)| class == size_class));
            let mut group: Vec<_> = similar.take(SORTED_MAX).filter_map(|(_, id)| self.summarize(id)).collect();
            group.sort_by_key(|queue| Reverse(queue.load.weight()));
            Some(group)
        };
        std::iter::from_fn(next_group).flatten()
    }

    /// At most `limit` queues with waiting messages, the one that has waited longest first.
    pub fn oldest_queues(&self, limit: usize) -> impl Iterator<Item = QueueSummary<'_>> {
        let ranking = &self.index.counts.ranking;
        let rankings = [&ranking.by_age, &ranking.by_kept_age, &ranking.backend_by_age];
        let mut oldest: Vec<_> = rankings.into_iter().flat_map(|queues| queues.iter().take(limit)).collect();
        oldest.sort_unstable();
        let mut listed = BTreeSet::new();
        oldest.retain(|(_, id)| listed.insert(id));
        oldest.into_iter().take(limit).filter_map(|(_, id)| self.summarize(id))
    }

    fn summarize(&self, id: &QueueId) -> Option<QueueSummary<'_>> {
        Some(match id {
            QueueId::Session(id) => {
                let session = self.session_by_id(*id)?;
                let sent = session.window.oldest_message().map(|slot| &slot.delivery);
                QueueSummary {
                    holder: QueueHolder::Session(session),
                    load: session.backlog.load() + session.window.load(),
                    oldest: sent.or(session.backlog.items().front())?,
                    is_online: session.link.is_some(),
                    is_backend: session.holds_backend_input(),
                }
            }
            QueueId::Share(id) => {
                let share = self.data.shares.get(id)?;
                QueueSummary {
                    holder: share.holder(),
                    load: share.backlog.load(),
                    oldest: share.backlog.items().front()?,
                    is_online: !share.online.is_empty(),
                    is_backend: share.kind().is_backend,
                }
            }
            QueueId::Lane(lane) => {
                let (filter, stream) = self.data.streams.by_filter.get_entry(&lane.0)?;
                let lane = &stream.lanes[lane.1];
                QueueSummary {
                    holder: QueueHolder::Stream(filter),
                    load: lane.load(),
                    oldest: &lane.after(PayloadId(0)).next()?.delivery,
                    is_online: self.index.readers.get(filter).is_some_and(|readers| !readers.online.is_empty()),
                    is_backend: false,
                }
            }
        })
    }
}

impl Share {
    pub(crate) fn holder(&self) -> QueueHolder<'_> {
        if self.queue.is_some() { QueueHolder::Queue(&self.key.filter) } else { QueueHolder::Group(&self.key) }
    }
}

impl Index {
    /// [`State::charged`] for an entry, which needs the whole memory only under a configured limit.
    pub(crate) fn charged(&self, data: &Data) -> Usage {
        let size = self.charged_size(data);
        match data.limits {
            Some(Limits { store_memory: MemoryLimit::Configured(_), .. }) => {
                Usage { memory: self.memory_use(data).total(), ..size }
            }
            _ => size,
        }
    }

    fn charged_size(&self, data: &Data) -> Usage {
        let copies = if data.rules.charges_copies { self.payloads.copies() + data.replays.reserved() } else { 0 };
        self.payloads.usage() + Usage::of_copies(copies)
    }
}
