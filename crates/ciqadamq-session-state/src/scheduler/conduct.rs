//! What a work queue knows of each member's results, and which members it therefore throttles.
//!
//! Failures alone prove nothing, because they may be those of an outage. A member is *broken* only if it fails again and
//! again while a *witness* works: another member that has succeeded since those failures began, and has hardly failed since.

use std::collections::{BTreeMap, VecDeque};

use ciqadamq_core::FailureReason;
use serde::{Deserialize, Serialize};

use crate::{Millis, SessionId};

/// The weight of the failed first attempts in a row. A member that fails a third of them at random hardly ever reaches it.
const FAULTS_OF_BROKEN: u32 = 8;
/// A witness may meet a bad message or two.
const FAULTS_OF_WITNESS_MAX: u32 = 2;
const FAULTS_PER_RETURN: u32 = 2;
/// Each timeout has kept a user waiting for long.
const FAULTS_PER_TIMEOUT: u32 = 4;
/// A rest ends when the queue has assigned this many messages, or after half the time for which the member has been failing.
const REST_MESSAGES: u64 = 100;
const REST_MIN: Millis = 1000;
const REST_MAX: Millis = 60_000;
const DEPARTED_MAX: usize = 32;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Conducts {
    members: BTreeMap<SessionId, Conduct>,
    /// The members whose connections have ended with a failure, oldest first.
    departed: VecDeque<Conduct>,
    /// The number of all attempts.
    assigned: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Conduct {
    client_id: Box<str>,
    /// `None` if it has never succeeded.
    succeeded_at: Option<Millis>,
    /// Whether that was its latest verdict.
    is_working: bool,
    streak: Option<Streak>,
    /// Whether it was broken at its latest failure.
    was_broken: bool,
    rest: Option<Rest>,
    /// The retries that it may hold beyond the first.
    further_retries: usize,
    /// Whether its latest retry may crash it, so that no other may join that one.
    has_lone_retry: bool,
}

/// The pause of a member that has failed while another works. The earlier of the two ends it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Rest {
    /// A value of [`Conducts::assigned`].
    assigned: u64,
    at: Millis,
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
    ///
    /// Many workers get a new Client Identifier at each start. So a new one takes over the record of one that has never
    /// succeeded. If that guess is wrong, its first success clears the record.
    pub(super) fn arrive(&mut self, id: SessionId, client_id: &str) {
        self.members.entry(id).or_insert_with(|| {
            let own = self.departed.iter().position(|conduct| *conduct.client_id == *client_id);
            let earlier = own.or_else(|| self.departed.iter().rposition(|conduct| conduct.succeeded_at.is_none()));
            let earlier = earlier.and_then(|at| self.departed.remove(at));
            Conduct { client_id: client_id.into(), ..earlier.unwrap_or_default() }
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
        conduct.succeeded_at = Some(now);
        conduct.is_working = true;
        conduct.streak = None;
        conduct.was_broken = false;
        conduct.rest = None;
        conduct.further_retries = conduct.further_retries.saturating_add(is_retry.into());
    }

    /// Call it once for all the messages that return together.
    pub(super) fn note_failure(&mut self, id: SessionId, reason: FailureReason, is_retry: bool, now: Millis) {
        let Some(earlier) = self.members.get(&id).map(|conduct| conduct.streak) else { return };
        // A retry may be of a bad message. A sole member's timeouts are reported all the same, but are no faults.
        let counts = !is_retry || reason == FailureReason::Timeout && self.members.len() == 1;
        let streak = if counts { Some(Streak::after(earlier, reason, is_retry, now)) } else { earlier };
        let is_broken = streak.is_some_and(|streak| streak.faults >= FAULTS_OF_BROKEN && self.has_witness(streak));
        let must_rest = is_broken || self.members.iter().any(|(other, conduct)| *other != id && conduct.is_working);
        let failing_for = streak.map_or(0, |streak| now - streak.first_at);
        let rest_end = now.saturating_add((failing_for / 2).clamp(REST_MIN, REST_MAX));
        let rest = Rest { assigned: self.assigned + REST_MESSAGES, at: rest_end };

        let Some(conduct) = self.members.get_mut(&id) else { return };
        conduct.is_working = false;
        conduct.streak = streak;
        conduct.was_broken = is_broken;
        conduct.rest = must_rest.then_some(rest);
        conduct.further_retries = 0;
    }

    /// A broken member gets one message after each rest.
    pub(super) fn is_broken(&self, id: SessionId) -> bool {
        self.members.get(&id).is_some_and(|conduct| self.is_still_broken(conduct))
    }

    pub(super) fn has_rested(&self, id: SessionId, now: Millis) -> bool {
        let rest = self.members.get(&id).and_then(|conduct| conduct.rest);
        rest.is_none_or(|rest| rest.assigned <= self.assigned || rest.at <= now)
    }

    /// When the rest of a broken member ends. Messages may wait for that, if the other members are busy or hang.
    pub(super) fn deadline(&self) -> Millis {
        let rests = self.members.values().filter(|conduct| conduct.was_broken).filter_map(|conduct| conduct.rest);
        rests.map(|rest| rest.at).min().unwrap_or(Millis::MAX)
    }

    pub(super) fn end_rests(&mut self, now: Millis) {
        for conduct in self.members.values_mut() {
            conduct.rest.take_if(|rest| rest.at <= now);
        }
    }

    /// Whether a member that holds so many retries may get another.
    pub(super) fn takes_retry(&self, id: SessionId, held: usize, goes_alone: bool) -> bool {
        let has_room = |conduct: &Conduct| !conduct.has_lone_retry && held <= conduct.further_retries;
        held == 0 || !goes_alone && self.members.get(&id).is_some_and(has_room)
    }

    /// The members with failures, connected or not. The flag says whether one is broken.
    pub(super) fn streaks(&self) -> impl Iterator<Item = (&str, Streak, bool)> {
        let all = self.members.values().chain(&self.departed);
        all.filter_map(|conduct| Some((&*conduct.client_id, conduct.streak?, self.is_still_broken(conduct))))
    }

    fn is_still_broken(&self, conduct: &Conduct) -> bool {
        conduct.was_broken && conduct.streak.is_some_and(|streak| self.has_witness(streak))
    }

    /// No member is its own witness, because its success would have ended the streak.
    fn has_witness(&self, streak: Streak) -> bool {
        self.members.values().any(|other| {
            let faults = other.streak.map_or(0, |streak| streak.faults);
            other.succeeded_at > Some(streak.first_at) && faults <= FAULTS_OF_WITNESS_MAX
        })
    }
}

impl Streak {
    fn after(earlier: Option<Self>, reason: FailureReason, is_retry: bool, now: Millis) -> Self {
        let earlier =
            earlier.unwrap_or(Self { failures: 0, timeouts: 0, reason, first_at: now, last_at: now, faults: 0 });
        let weight = match reason {
            _ if is_retry => 0,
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
