//! What a work queue knows of each member's results, and which members it therefore throttles.
//!
//! A member's record follows its Client Identifier if the connection ends with a failure, as after a crash or a timeout.

use std::collections::{BTreeMap, VecDeque};

use ciqadamq_core::FailureReason;
use serde::{Deserialize, Serialize};

use crate::{Millis, SessionId};

/// A member is *broken* once its first attempts in a row have failed with this weight. A member that fails a third of its
/// messages at random hardly ever reaches it.
const FAULTS_OF_BROKEN: u32 = 8;
const FAULTS_PER_RETURN: u32 = 2;
/// Each timeout has kept a user waiting for long.
const FAULTS_PER_TIMEOUT: u32 = 4;
/// After a failure, a member rests until the queue has assigned this many messages, or for [`REST_MAX`].
const REST_MESSAGES: u64 = 100;
const REST_MAX: Millis = 60_000;
/// A member that gets a new Client Identifier at each start leaves a record each time.
const DEPARTED_MAX: usize = 32;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Conducts {
    members: BTreeMap<SessionId, Conduct>,
    /// Oldest first.
    departed: VecDeque<Conduct>,
    /// The number of all attempts.
    assigned: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Conduct {
    client_id: Box<str>,
    succeeded_at: Millis,
    /// The failures since then that count against the member.
    streak: Option<Streak>,
    /// The value of [`Conducts::assigned`] and the time, of which the earlier ends its rest.
    rest: (u64, Millis),
    /// The retries that it may hold beyond the first.
    further_retries: usize,
    /// Whether its latest retry may crash it, so that no other may join that one.
    has_lone_retry: bool,
}

/// The failures of a member since its latest success. The retries of bad messages do not count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Streak {
    pub(crate) failures: u32,
    pub(crate) timeouts: u32,
    /// The reason of the latest.
    pub(crate) reason: FailureReason,
    pub(crate) first_at: Millis,
    pub(crate) last_at: Millis,
    faults: u32,
}

impl Conducts {
    /// A known member stays as it is.
    pub(super) fn arrive(&mut self, id: SessionId, client_id: &str) {
        self.members.entry(id).or_insert_with(|| {
            let earlier = self.departed.iter().position(|conduct| *conduct.client_id == *client_id);
            let earlier = earlier.and_then(|at| self.departed.remove(at));
            earlier.unwrap_or_else(|| Conduct { client_id: client_id.into(), ..Conduct::default() })
        });
    }

    /// A member that leaves without a failure may have been repaired, so it starts afresh.
    pub(super) fn depart(&mut self, id: SessionId, has_failed: bool) {
        let conduct = self.members.remove(&id);
        self.departed.extend(conduct.filter(|conduct| has_failed && conduct.streak.is_some()));
        if self.departed.len() > DEPARTED_MAX {
            self.departed.pop_front();
        }
    }

    pub(super) fn note_first_attempt(&mut self) {
        self.assigned += 1;
    }

    pub(super) fn note_retry(&mut self, id: SessionId, goes_alone: bool) {
        self.assigned += 1;
        if let Some(conduct) = self.members.get_mut(&id) {
            conduct.has_lone_retry = goes_alone;
        }
    }

    pub(super) fn note_success(&mut self, id: SessionId, is_retry: bool, now: Millis) {
        let Some(conduct) = self.members.get_mut(&id) else { return };
        conduct.succeeded_at = now;
        conduct.streak = None;
        conduct.rest = Default::default();
        conduct.further_retries = conduct.further_retries.saturating_add(is_retry.into());
    }

    /// Call it once for all the messages that return together.
    pub(super) fn note_failure(&mut self, id: SessionId, reason: FailureReason, is_retry: bool, now: Millis) {
        let has_substitute = self.has_substitute(id);
        // A bad message times out on each member in turn. With one member, nothing tells the two apart.
        let counts = !is_retry || reason == FailureReason::Timeout && self.members.len() == 1;
        let Some(conduct) = self.members.get_mut(&id) else { return };
        conduct.further_retries = 0;
        if has_substitute {
            conduct.rest = (self.assigned + REST_MESSAGES, now.saturating_add(REST_MAX));
        }
        if counts {
            conduct.streak = Some(Streak::after(conduct.streak, reason, now));
        }
    }

    /// Whether a member is broken while another is not. It then gets one message after each rest.
    pub(super) fn is_throttled(&self, id: SessionId) -> bool {
        self.members.get(&id).is_some_and(Conduct::is_broken) && self.has_substitute(id)
    }

    pub(super) fn has_rested(&self, id: SessionId, now: Millis) -> bool {
        self.members.get(&id).is_none_or(|conduct| {
            let (assigned, at) = conduct.rest;
            assigned <= self.assigned || at <= now
        })
    }

    /// Whether a member that holds so many retries may get another.
    pub(super) fn takes_retry(&self, id: SessionId, held: usize, goes_alone: bool) -> bool {
        let has_room = |conduct: &Conduct| !conduct.has_lone_retry && held <= conduct.further_retries;
        held == 0 || !goes_alone && self.members.get(&id).is_some_and(has_room)
    }

    /// The members with failures, connected or not. The flag says whether one is broken, and another has succeeded meanwhile.
    pub(super) fn streaks(&self) -> impl Iterator<Item = (&str, Streak, bool)> {
        self.members.values().chain(&self.departed).filter_map(|conduct| {
            let streak = conduct.streak?;
            let is_better = |other: &Conduct| other.streak.is_none() && other.succeeded_at >= streak.first_at;
            Some((&*conduct.client_id, streak, conduct.is_broken() && self.members.values().any(is_better)))
        })
    }

    fn has_substitute(&self, id: SessionId) -> bool {
        self.members.iter().any(|(other, conduct)| *other != id && !conduct.is_broken())
    }
}

impl Conduct {
    fn is_broken(&self) -> bool {
        self.streak.is_some_and(|streak| streak.faults >= FAULTS_OF_BROKEN)
    }
}

impl Streak {
    fn after(earlier: Option<Self>, reason: FailureReason, now: Millis) -> Self {
        let earlier =
            earlier.unwrap_or(Self { failures: 0, timeouts: 0, reason, first_at: now, last_at: now, faults: 0 });
        let weight = match reason {
            FailureReason::Timeout => FAULTS_PER_TIMEOUT,
            FailureReason::Disconnected => FAULTS_PER_RETURN,
            _ => 1,
        };
        Self {
            failures: earlier.failures.saturating_add(1),
            timeouts: earlier.timeouts.saturating_add((reason == FailureReason::Timeout).into()),
            reason,
            first_at: earlier.first_at,
            last_at: now,
            faults: earlier.faults.saturating_add(weight),
        }
    }
}
