//! Frees memory by closing the connections that hold the most, in their queues of direct messages and in their buffers.
//!
//! Dropping only the messages would leave the buffers, and the queue would fill again at once. The queues are
//! measured only here, so a delivery does no accounting for this. Stalled connections go first, and a shared payload counts
//! in full for each of them, because any one keeps it in memory. The output of a slow client drains by itself. Only its
//! share of an unstored payload counts then, as a part of its queue.
//!
//! Two kinds of input go last, and keep a part of their own. A complete message that waits for the memory pool drains by
//! itself, unless such messages arrive faster than the disk takes them. The uploads of trusted logins go last of all,
//! because a worker that has filled the queues of slow phones would otherwise be closed with them.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ciqadamq_memory_pool::Claim;
use tracing::warn;

use crate::base::close::Close;
use crate::base::env::Env;
use crate::base::mailbox::Mailbox;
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

/// How much memory is to be freed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Goal {
    pub(crate) excess_bytes: usize,
    /// The connections may keep this much in any case.
    pub(crate) kept_bytes: usize,
    /// The complete messages that wait for the pool may keep this much more.
    pub(crate) kept_waiting_bytes: usize,
    /// The uploads of trusted logins may keep this much more.
    pub(crate) kept_trusted_bytes: usize,
}

struct Candidate<T> {
    owner: T,
    has_stalled: bool,
    /// It holds nothing but the input of a trusted login.
    is_trusted_upload: bool,
    /// The connection holds only input, and its first message is complete and waits for the pool.
    is_waiting: bool,
    /// How far the client is behind.
    queued_bytes: usize,
    memory_bytes: usize,
}

impl Goal {
    /// Frees this much, and spares nobody.
    pub(crate) fn free(excess_bytes: usize) -> Self {
        Self { excess_bytes, kept_bytes: 0, kept_waiting_bytes: 0, kept_trusted_bytes: 0 }
    }
}

/// Closes the connections that hold the most, with DISCONNECT 0x97 in MQTT 5, and returns their number.
///
/// Stored messages stay. Output counts only if its connection makes no progress, or if it is an unstored payload.
pub(crate) fn shed(env: &Env, sessions: impl Iterator<Item = Arc<Session>>, scope: Scope, goal: Goal) -> usize {
    let now = Instant::now();
    let candidates = sessions.filter_map(|session| measure(env, &session, scope, now));
    let chosen = choose(candidates, goal);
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
fn measure(env: &Env, session: &Session, scope: Scope, now: Instant) -> Option<Candidate<Arc<Mailbox>>> {
    let (memory, mailbox) = (env.memory(), &session.mailbox);
    let is_trusted = session.caller.is_trusted();
    mailbox.with(|state| {
        let (progress, queue) = (&state.progress, &state.queue);
        let is_silent_in_alarm = env.alarm().is_on() && progress.silence(now) >= SILENCE_IN_ALARM;
        let has_stalled = mailbox.holds_output() && (progress.has_stalled(now) || is_silent_in_alarm);
        let awaiting_bytes = state.awaiting_permit_bytes as usize;
        let drains = awaiting_bytes > 0 && env.pool().admits(Claim::complete(awaiting_bytes));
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
        let has_only_input = in_queue == 0 && !mailbox.holds_output();
        let (is_trusted_upload, is_waiting) = (is_trusted && has_only_input, drains && has_only_input);
        counts.then(|| Candidate {
            owner: mailbox.clone(),
            has_stalled,
            is_trusted_upload,
            is_waiting,
            queued_bytes,
            memory_bytes,
        })
    })
}

fn choose<T>(candidates: impl Iterator<Item = Candidate<T>>, goal: Goal) -> Vec<Candidate<T>> {
    let (waiting, others): (Vec<_>, Vec<_>) = candidates.partition(|candidate| candidate.is_waiting);
    let (trusted, others) = others.into_iter().partition(|candidate| candidate.is_trusted_upload);
    let mut chosen = Vec::<Candidate<T>>::new();
    for (kind, kept_bytes) in
        [(others, goal.kept_bytes), (waiting, goal.kept_waiting_bytes), (trusted, goal.kept_trusted_bytes)]
    {
        let freed: usize = chosen.iter().map(|candidate| candidate.memory_bytes).sum();
        chosen.extend(choose_among(kind, goal.excess_bytes.saturating_sub(freed), kept_bytes));
    }
    chosen
}

fn choose_among<T>(mut candidates: Vec<Candidate<T>>, excess_bytes: usize, kept_bytes: usize) -> Vec<Candidate<T>> {
    let total: usize = candidates.iter().map(|candidate| candidate.memory_bytes).sum();
    let mut wanted = excess_bytes.min(total.saturating_sub(kept_bytes));
    candidates.sort_unstable_by_key(|candidate| {
        Reverse((candidate.has_stalled, !candidate.is_trusted_upload, candidate.queued_bytes))
    });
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

    /// `d` has stalled, `p` and `q` wait for the pool, and capital letters are the uploads of trusted logins.
    fn chosen(connections: &[(char, usize)], goal: Goal) -> String {
        let all = connections.iter().map(|&(owner, bytes)| Candidate {
            owner,
            has_stalled: owner == 'd',
            is_trusted_upload: owner.is_uppercase(),
            is_waiting: "pqP".contains(owner),
            queued_bytes: bytes,
            memory_bytes: bytes,
        });
        choose(all, goal).iter().map(|one| one.owner).collect()
    }

    #[test]
    fn the_stalled_and_then_the_largest_queues_are_shed_until_the_excess_is_freed_or_kept_bytes_remain() {
        for (excess, kept_bytes, expected) in [(55, 0, "db"), (56, 0, "dbc"), (999, 10, "dbc"), (999, 95, "")] {
            let goal = Goal { kept_bytes, ..Goal::free(excess) };
            assert_eq!(chosen(&[('a', 10), ('b', 50), ('c', 30), ('d', 5)], goal), expected);
        }
    }

    #[test]
    fn the_messages_that_wait_for_the_pool_are_spared_only_up_to_their_own_part() {
        for (excess, kept_waiting_bytes, expected) in [(10, 0, "a"), (999, 100, "a"), (999, 99, "ap"), (999, 0, "apqP")]
        {
            let goal = Goal { kept_waiting_bytes, ..Goal::free(excess) };
            assert_eq!(chosen(&[('P', 50), ('p', 30), ('q', 20), ('a', 10)], goal), expected);
        }
    }

    #[test]
    fn the_uploads_of_trusted_logins_are_shed_last_and_keep_their_own_part() {
        for (excess, kept_trusted_bytes, expected) in [(10, 0, "a"), (11, 0, "aW"), (999, 70, "a"), (999, 69, "aW")] {
            let goal = Goal { kept_trusted_bytes, ..Goal::free(excess) };
            assert_eq!(chosen(&[('W', 50), ('X', 20), ('a', 10)], goal), expected);
        }
    }
}
