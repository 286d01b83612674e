//! Consumer timeouts: a channel that keeps a message for too long is closed, which returns its messages to their queues.

use std::collections::BTreeMap;
use std::time::Duration;

use super::frames::MethodId;
use super::{Code, Connection};

/// How often to call [`Connection::check_timeouts`] while a delivery is unacknowledged.
pub(crate) const TIMEOUT_CHECK_PERIOD: Duration = Duration::from_secs(1);

impl Connection {
    pub(crate) fn has_unacknowledged(&self) -> bool {
        self.consumers.unacknowledged > 0
    }

    /// Closes each channel that has an overdue delivery. `timeout_of` gives a queue's timeout in milliseconds, and a
    /// consumer's own argument takes precedence.
    pub(crate) fn check_timeouts(&mut self, timeout_of: impl Fn(u64) -> Option<u64>) {
        let mut by_queue: BTreeMap<u64, Option<u64>> = BTreeMap::new();
        let mut overdue: Vec<(u16, u64)> = Vec::new();
        for (id, channel) in &mut self.channels {
            for delivery in channel.unacknowledged.values_mut() {
                // The first check may follow the delivery at once, so it counts no time.
                let waited = TIMEOUT_CHECK_PERIOD * delivery.checks;
                delivery.checks = delivery.checks.saturating_add(1);
                let of_queue = || *by_queue.entry(delivery.queue).or_insert_with(|| timeout_of(delivery.queue));
                let timeout = delivery.timeout_millis.or_else(of_queue);
                if let Some(millis) = timeout.filter(|millis| waited >= Duration::from_millis(*millis)) {
                    overdue.push((*id, millis));
                    break;
                }
            }
        }
        for (id, millis) in overdue {
            let reason = format!("delivery acknowledgement on channel {id} timed out after {millis} ms");
            self.raise(id, MethodId::default(), Code::PreconditionFailed.with(reason));
        }
    }
}
