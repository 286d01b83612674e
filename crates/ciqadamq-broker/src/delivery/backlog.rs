//! The node's budget for direct messages that are queued beyond `max_mqueue_len`.
//!
//! A queue may grow only while it is smaller than what is left of the budget. The longest queues therefore stop first,
//! and clients that do not read cannot use up the memory that the others need.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::base::mailbox::queue::{Limit, Mark, Queue};
use crate::base::mailbox::retained::Cursor;
use crate::base::message::Delivery;
use crate::base::settings::Settings;

/// The size of the budget, in multiples of one queue's byte limit.
const QUEUES_MAX: usize = 6;

pub(crate) struct Backlog {
    per_queue: Limit,
    budget: usize,
    used: Arc<AtomicUsize>,
}

impl Backlog {
    pub(crate) fn new(settings: &Settings) -> Self {
        Self {
            per_queue: Limit { messages: settings.listener.max_mqueue_len, bytes: settings.queue_bytes_max },
            budget: settings.queue_bytes_max.saturating_mul(QUEUES_MAX),
            used: Arc::default(),
        }
    }

    /// Appends a message within the limit, and returns what was dropped.
    pub(crate) fn push(
        &self,
        queue: &mut Queue,
        delivery: Delivery,
        is_fanout: impl Fn(&str) -> bool,
    ) -> Vec<Delivery> {
        let dropped = queue.push(delivery, self.limit(), is_fanout);
        self.charge(queue, 1);
        dropped
    }

    /// Inserts all messages at a mark, or returns them if the queue is already full.
    pub(crate) fn insert(&self, queue: &mut Queue, mark: &mut Mark, deliveries: Vec<Delivery>) -> Vec<Delivery> {
        if queue.is_full(self.limit()) {
            return deliveries;
        }
        let count = deliveries.len();
        queue.insert(mark, deliveries);
        self.charge(queue, count);
        Vec::new()
    }

    /// Inserts a cursor at a mark, and returns whether there was room for it.
    pub(crate) fn insert_cursor(&self, queue: &mut Queue, mark: Mark, cursor: Cursor) -> bool {
        queue.insert_cursor(mark, cursor, self.per_queue)
    }

    fn limit(&self) -> Limit {
        let left = self.budget.saturating_sub(self.used.load(Ordering::Relaxed));
        Limit { bytes: self.per_queue.bytes.min(left), ..self.per_queue }
    }

    /// Charges the budget for the last `count` messages, as far as they exceed the length limit. A message is charged
    /// only once, however many queues hold it.
    fn charge(&self, queue: &Queue, count: usize) {
        let surplus = queue.counts().0.saturating_sub(self.per_queue.messages);
        for Delivery { message, .. } in queue.newest_first().take(count.min(surplus)) {
            message.charge_to(&self.used);
        }
    }
}
