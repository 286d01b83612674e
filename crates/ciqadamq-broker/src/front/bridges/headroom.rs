//! Tells whether the log may refuse a message.
//!
//! The log accepts or refuses each message separately. If it refused one message and accepted the next, the retry of
//! the first would be out of order. A bridge therefore waits for the outcome of a message that may be refused before it
//! proposes another.

use ciqadamq_core::{PolicyValue, QueueStatus};
use ciqadamq_session_state::{MemoryLimit, Overflow, State, Usage};

use crate::replica::Replica;

/// The backend's queues refuse messages once they hold half of a store that is three quarters full. These two
/// percentages are lower, to leave a margin for the messages of other publishers. The limit of the store itself needs
/// no margin, because the store takes a tenth more from a plugin.
const BACKEND_PERCENT: u64 = 45;
const STORE_PERCENT: u64 = 70;

/// The amount that the store is expected to accept.
#[derive(Default)]
pub(super) struct Headroom(Usage);

impl Headroom {
    pub(super) fn of(replica: &Replica) -> Self {
        replica.read(|state| {
            let limits = replica.log.limits_in(state);
            let (store, backend) = (state.charged(), state.backend_load());
            let refuses = state.settings().overflow == Overflow::Refuse;
            Self(Usage {
                messages: left(limits.store_messages, store.messages, backend.messages, refuses),
                bytes: left(limits.store_bytes, store.bytes, backend.bytes, refuses),
                memory: match limits.store_memory {
                    MemoryLimit::Derived(limit) => limit.saturating_sub(store.memory),
                    limit => {
                        // The backend's share is a part of what the sessions and the keys leave.
                        let taken = limit.bytes() - state.limits_of_queues(&limits).store_memory.bytes();
                        left(limit.bytes(), store.memory, backend.memory + taken * BACKEND_PERCENT / 100, refuses)
                    }
                },
            })
        })
    }

    /// Subtracts a message of this size, and returns whether there was room for it.
    pub(super) fn spend(&mut self, bytes: usize) -> bool {
        let (left, message) = (self.0, Usage::new(1, bytes as u64));
        let has_room =
            left.messages >= message.messages && left.bytes >= message.bytes && left.memory >= message.memory;
        self.0 = if has_room { left - message } else { Usage::default() };
        has_room
    }
}

/// Whether a named queue that receives the topic is close to a limit at which it rejects messages. `ahead` is what the
/// bridge has already proposed, which may reach the queue first.
pub(super) fn has_nearly_full_queue(replica: &Replica, topic: &str, ahead: Usage) -> bool {
    let find = |state: &State| {
        let matches = state.matches(topic, "");
        let mut queues = matches.queues.iter().filter_map(|id| state.queue(&state.group(*id)?.0.filter));
        queues.any(|queue| is_nearly_full(&queue, ahead))
    };
    // The estimate needs no lock. It is `None` only if a stream or a named queue may match, and only then is the state
    // read.
    replica.log.estimate(topic).is_none() && replica.read(find)
}

/// Whether a queue that may reject messages is at least half full. The other half is the margin for other publishers.
fn is_nearly_full(queue: &QueueStatus, ahead: Usage) -> bool {
    let policy = |key: &str| queue.policies.definition.get(key);
    let is_half_full = |own: Option<u64>, key: &str, used: u64| {
        let by_policy = if let Some(PolicyValue::Number(max)) = policy(key) { u64::try_from(*max).ok() } else { None };
        own.into_iter().chain(by_policy).any(|max| used >= max / 2)
    };
    let may_reject = queue.settings.rejects_publish || policy("overflow").is_some();
    let is_long = is_half_full(queue.settings.messages_max, "max-length", queue.ready + queue.held + ahead.messages);
    let is_heavy = is_half_full(queue.settings.bytes_max, "max-length-bytes", queue.ready_bytes + ahead.bytes);
    may_reject && (is_long || is_heavy)
}

fn left(limit: u64, store: u64, backend: u64, refuses_when_full: bool) -> u64 {
    if limit == 0 {
        return u64::MAX;
    }
    let below = |percent: u64, used: u64| (limit.saturating_mul(percent) / 100).saturating_sub(used);
    let until_closed = below(BACKEND_PERCENT, backend).max(below(STORE_PERCENT, store));
    if refuses_when_full { until_closed.min(below(100, store)) } else { until_closed }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_headroom_ends_before_the_backends_share_and_at_a_store_that_refuses() {
        assert_eq!(left(0, 5000, 5000, true), u64::MAX);
        assert_eq!(left(1000, 0, 0, true), 700);
        assert_eq!(left(1000, 700, 450, true), 0);
        assert_eq!(left(1000, 900, 0, true), 100);
        assert_eq!(left(1000, 1000, 0, true), 0);
        assert_eq!(left(1000, 1000, 0, false), 450);
    }
}
