//! Frees memory by closing the connections with the largest queues of direct messages.
//!
//! Dropping only the messages would leave those in flight, and the queue would fill again at once. The queues are
//! measured only here, so a delivery does no accounting for this.

use std::cmp::Reverse;
use std::sync::Arc;

use ciqadamq_protocol::code;
use rmqtt::types::Reason;
use tracing::warn;

use crate::env::Env;
use crate::sessions::close::Close;
use crate::sessions::session::Session;

struct Candidate<T> {
    owner: T,
    /// How far its client is behind.
    queued_bytes: usize,
    memory_bytes: usize,
}

/// See [`crate::Connections::shed_queues`].
pub(crate) fn shed(
    env: &Env,
    sessions: impl Iterator<Item = Arc<Session>>,
    excess_bytes: usize,
    kept_bytes: usize,
) -> usize {
    let candidates = sessions.filter_map(|owner| {
        owner.mailbox.with(|state| {
            let queued_bytes: usize = state.queue.bytes();
            let counts: bool = queued_bytes > 0 && state.close.is_none() && !state.has_ended;
            counts.then(|| Candidate { owner: owner.clone(), queued_bytes, memory_bytes: state.queue.memory_bytes() })
        })
    });
    let chosen: Vec<Candidate<Arc<Session>>> = choose(candidates.collect(), excess_bytes, kept_bytes);
    for Candidate { owner, queued_bytes, .. } in &chosen {
        owner.mailbox.request_close(Close::new(code::QUOTA_EXCEEDED, Reason::MessageQueueFull));
        if let Some(suppressed) = env.log_budget().spend() {
            let client_id: &str = &owner.mailbox.id.client_id;
            warn!(client_id, queued_bytes, suppressed, "memory is short; closing a connection with a large queue");
        }
    }
    chosen.len()
}

fn choose<T>(mut candidates: Vec<Candidate<T>>, excess_bytes: usize, kept_bytes: usize) -> Vec<Candidate<T>> {
    let total: usize = candidates.iter().map(|candidate| candidate.memory_bytes).sum();
    let mut wanted: usize = excess_bytes.min(total.saturating_sub(kept_bytes));
    candidates.sort_unstable_by_key(|candidate| Reverse(candidate.queued_bytes));
    candidates.retain(|candidate| {
        let is_needed: bool = wanted > 0;
        wanted = wanted.saturating_sub(candidate.memory_bytes);
        is_needed
    });
    candidates
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_queues_go_until_enough_is_free_or_little_is_left() {
        for (excess, kept, expected) in [(50, 0, "b"), (51, 0, "bc"), (999, 10, "bc"), (999, 90, "")] {
            let queues = [('a', 10), ('b', 50), ('c', 30)];
            let all = queues.map(|(owner, bytes)| Candidate { owner, queued_bytes: bytes, memory_bytes: bytes });
            let chosen: String = choose(all.into(), excess, kept).iter().map(|one| one.owner).collect();
            assert_eq!(chosen, expected);
        }
    }
}
