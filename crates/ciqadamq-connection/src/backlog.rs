//! The node's budget for messages that are queued beyond `max_mqueue_len`.
//!
//! A queue may grow only while it is smaller than what is left of the budget. The longest queues therefore stop first,
//! and clients that take nothing cannot use up the memory or the store's quota that the others need.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use ciqadamq_session_store::Store;

use crate::config::ConnectionConfig;
use crate::message::{Delivery, MESSAGE_OVERHEAD};
use crate::queue::Limit;
use crate::session::State;

/// The budget is at most this many full queues.
const QUEUES_MAX: usize = 16;

pub(crate) struct Backlog {
    per_queue: Limit,
    budget: usize,
    used: Arc<AtomicUsize>,
}

/// A message's share of the budget. It is returned when the last queue drops the message.
pub(crate) struct Charge {
    bytes: usize,
    used: Arc<AtomicUsize>,
}

impl Backlog {
    pub(crate) fn new(config: &ConnectionConfig, store: Option<&Store>) -> Self {
        let quotas = store
            .map(Store::config)
            .map(|store| [store.max_bytes, store.max_messages.saturating_mul(MESSAGE_OVERHEAD as u64)]);
        let halves =
            quotas.into_iter().flatten().filter(|quota| *quota > 0).filter_map(|quota| usize::try_from(quota / 2).ok());
        Self {
            per_queue: Limit { messages: config.listener.max_mqueue_len, bytes: config.queue_bytes_max },
            budget: halves.fold(config.queue_bytes_max.saturating_mul(QUEUES_MAX), usize::min),
            used: Arc::default(),
        }
    }

    /// The current limit of a session's queue. A backlog begins only online, and survives a broken connection.
    pub(crate) fn limit(&self, state: &State) -> Limit {
        // No expiry time is set between the two connections of a takeover.
        let may_grow = state.expires_at.is_none() || state.queue.counts().0 > self.per_queue.messages;
        let left = if may_grow { self.budget.saturating_sub(self.used.load(Ordering::Relaxed)) } else { 0 };
        Limit { bytes: self.per_queue.bytes.min(left), ..self.per_queue }
    }

    /// Appends a message within the limit, and returns what was dropped.
    pub(crate) fn push(&self, state: &mut State, delivery: Delivery) -> Vec<Delivery> {
        let dropped = state.queue.push(delivery, self.limit(state));
        self.charge(state, 1);
        dropped
    }

    /// Charges those of the last `count` messages that are beyond the length limit. Each message is charged once.
    pub(crate) fn charge(&self, state: &State, count: usize) {
        let surplus = state.queue.counts().0.saturating_sub(self.per_queue.messages);
        for message in state.queue.newest_first().take(count.min(surplus)).filter_map(|queued| queued.message.as_ref())
        {
            message.charge.get_or_init(|| {
                self.used.fetch_add(message.size(), Ordering::Relaxed);
                Charge { bytes: message.size(), used: self.used.clone() }
            });
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.used.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
