//! Frees memory by closing the connections that hold the most, in their queues of direct messages and in their buffers.
//!
//! Dropping only the messages would leave the buffers, and the queue would fill again at once. The queues are
//! measured only here, so a delivery does no accounting for this. Stalled connections go first, and a shared payload counts
//! in full for each of them, because any one keeps it in memory. The output of a slow client drains by itself. Only its
//! share of an unstored payload counts then, as a part of its queue.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tracing::warn;

use crate::base::close::Close;
use crate::base::env::Env;
use crate::base::mailbox::Mailbox;
use crate::base::mailbox::memory::Memory;
use crate::sessions::session::Session;

/// During the memory alarm, when all publishers wait, output counts after this time without progress.
const SILENCE_IN_ALARM: Duration = Duration::from_secs(3);
/// Input and unstored payloads count after this time, by which a fast client has completed its packet.
const GRACE: Duration = Duration::from_secs(1);

/// The memory that is to be freed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    All,
    PrivateCopies,
}

struct Candidate<T> {
    owner: T,
    has_stalled: bool,
    /// How far the client is behind.
    queued_bytes: usize,
    memory_bytes: usize,
}

/// Closes connections to free memory. See [`crate::Connections::shed_queues`].
pub(crate) fn shed(
    env: &Env,
    sessions: impl Iterator<Item = Arc<Session>>,
    scope: Scope,
    excess_bytes: usize,
    kept_bytes: usize,
) -> usize {
    let now = Instant::now();
    let candidates = sessions.filter_map(|session| measure(env.memory(), &session.mailbox, scope, now));
    let chosen = choose(candidates.collect(), excess_bytes, kept_bytes);
    for Candidate { owner, queued_bytes, .. } in &chosen {
        owner.request_close(Close::shed());
        if let Some(suppressed) = env.log_budget().spend() {
            let client_id: &str = &owner.id.client_id;
            warn!(client_id, queued_bytes, suppressed, "memory is short; closing a connection that is behind");
        }
    }
    chosen.len()
}

/// Measures a connection's memory. Returns `None` if closing the connection would free nothing.
fn measure(memory: &Memory, mailbox: &Arc<Mailbox>, scope: Scope, now: Instant) -> Option<Candidate<Arc<Mailbox>>> {
    mailbox.with(|state| {
        let (progress, queue) = (&state.progress, &state.queue);
        let is_silent_in_alarm = memory.has_alarm() && progress.silence(now) >= SILENCE_IN_ALARM;
        let has_stalled = mailbox.holds_output() && (progress.has_stalled(now) || is_silent_in_alarm);
        let buffered = match scope {
            Scope::PrivateCopies if has_stalled => mailbox.private_bytes(),
            Scope::All if progress.age(now) < GRACE => 0,
            Scope::All if has_stalled || !mailbox.holds_output() => mailbox.held_bytes(),
            Scope::All => memory.payloads().unstored_share(mailbox, state),
            Scope::PrivateCopies => 0,
        };
        // A client is not behind by a message that its connection is about to write.
        let next_bytes = queue.front().filter(|_| !state.is_blocked).map_or(0, |next| next.size as usize);
        let (in_queue, of_queue) = match scope {
            Scope::All => (queue.bytes() - next_bytes, queue.memory_bytes().saturating_sub(next_bytes)),
            Scope::PrivateCopies => (0, 0),
        };
        let (queued_bytes, memory_bytes) = (buffered + in_queue, buffered + of_queue);
        let counts = queued_bytes > 0 && state.close.is_none() && !state.has_ended;
        counts.then(|| Candidate { owner: mailbox.clone(), has_stalled, queued_bytes, memory_bytes })
    })
}

fn choose<T>(mut candidates: Vec<Candidate<T>>, excess_bytes: usize, kept_bytes: usize) -> Vec<Candidate<T>> {
    let total: usize = candidates.iter().map(|candidate| candidate.memory_bytes).sum();
    let mut wanted = excess_bytes.min(total.saturating_sub(kept_bytes));
    candidates.sort_unstable_by_key(|candidate| Reverse((candidate.has_stalled, candidate.queued_bytes)));
    candidates.retain(|candidate| {
        let is_needed = wanted > 0;
        wanted = wanted.saturating_sub(candidate.memory_bytes);
        is_needed
    });
    candidates
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stalled_and_then_the_largest_queues_are_shed_until_the_excess_is_freed_or_kept_bytes_remain() {
        for (excess, kept, expected) in [(55, 0, "db"), (56, 0, "dbc"), (999, 10, "dbc"), (999, 95, "")] {
            let queues = [('a', 10), ('b', 50), ('c', 30), ('d', 5)];
            let all = queues.map(|(owner, bytes)| Candidate {
                owner,
                has_stalled: owner == 'd',
                queued_bytes: bytes,
                memory_bytes: bytes,
            });
            let chosen: String = choose(all.into(), excess, kept).iter().map(|one| one.owner).collect();
            assert_eq!(chosen, expected);
        }
    }
}
