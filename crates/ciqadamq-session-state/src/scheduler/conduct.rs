//! What a work queue knows of each member's results, and which members it therefore throttles.
//!
//! Failures alone prove nothing, because they may be those of an outage. A member is *broken* only if it fails again and
//! again while a *witness* works: another member that has succeeded since those failures began, and has hardly failed since.
//!
//! That verdict may be wrong or outdated. So it costs next to nothing: a broken member gets a *trial* within seconds
//! whenever no other member is idle or works, and one success ends the verdict. Any message may serve for that.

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
/// A rest ends when the queue has assigned this many messages, or after a time.
const REST_MESSAGES: u64 = 100;
const REST: Millis = 2000;
/// The time before a trial that no message needs, because another member is idle.
const REST_BESIDE_IDLE: Millis = 20_000;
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
    /// The Client Identifier under which it has failed last, if the member has taken the record over since.
    failed_as: Option<Box<str>>,
    /// `None` if it has never succeeded.
    succeeded_at: Option<Millis>,
    streak: Option<Streak>,
    /// Whether any attempt has timed out since its latest success.
    has_timed_out: bool,
    /// Whether it was broken at its latest failure.
    was_broken: bool,
    /// No retry is its trial during this rest, which follows any failure. The [`Streak`] decides on first attempts.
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
    pub(crate) last_at: Millis,
    /// The value of [`Conducts::assigned`] at the latest.
    last_assigned: u64,
    first_at: Millis,
    faults: u32,
}

/// The end of one attempt.
#[derive(Clone, Copy)]
pub(super) struct Failure {
    pub(super) reason: FailureReason,
    pub(super) is_retry: bool,
    pub(super) at: Millis,
}

/// A member with failures since its latest success.
pub(crate) struct Failing<'a> {
    pub(crate) client_id: &'a str,
    pub(crate) streak: Streak,
    pub(crate) is_broken: bool,
    pub(crate) is_connected: bool,
}

impl Conducts {
    /// A known member stays as it is.
    ///
    /// Many workers get a new Client Identifier at each start. So a new one takes over the record of one that has never
    /// succeeded. If that guess is wrong, its first success clears the record, or the owner returns and takes it back.
    pub(super) fn arrive(&mut self, id: SessionId, client_id: &str) {
        if self.members.contains_key(&id) {
            return;
        }
        let earlier = self.take_own(client_id).or_else(|| {
            let at = self.departed.iter().rposition(|conduct| conduct.succeeded_at.is_none())?;
            self.departed.remove(at)
        });
        let failed_as = earlier.as_ref().map(Conduct::name).filter(|name| *name != client_id).map(Box::from);
        self.members.insert(id, Conduct { client_id: client_id.into(), failed_as, ..earlier.unwrap_or_default() });
    }

    /// A member that leaves without a failure may have been repaired, so it starts afresh.
    pub(super) fn depart(&mut self, id: SessionId, has_failed: bool) {
        let conduct = self.members.remove(&id);
        let is_suspect = |conduct: &Conduct| conduct.streak.is_some() || conduct.has_timed_out;
        self.departed.extend(conduct.filter(|conduct| has_failed && is_suspect(conduct)));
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
        conduct.failed_as = None;
        conduct.streak = None;
        conduct.has_timed_out = false;
        conduct.was_broken = false;
        conduct.rest = None;
        conduct.further_retries = conduct.further_retries.saturating_add(is_retry.into());
    }

    /// Call it once for all the messages that return together. `is_beside_success` says that another member works.
    pub(super) fn note_failure(&mut self, id: SessionId, failure: Failure, is_beside_success: bool) {
        let Some(earlier) = self.members.get(&id).map(|conduct| conduct.streak) else { return };
        // A retry may be of a bad message. A sole member's timeouts are reported all the same, but are no faults.
        let counts = !failure.is_retry || failure.reason == FailureReason::Timeout && self.members.len() == 1;
        let streak = if counts { Some(Streak::after(earlier, failure, self.assigned)) } else { earlier };
        let is_broken = streak.is_some_and(|streak| streak.faults >= FAULTS_OF_BROKEN && self.has_witness(streak));
        let rest = Rest { assigned: self.assigned + REST_MESSAGES, at: failure.at.saturating_add(REST) };

        let Some(conduct) = self.members.get_mut(&id) else { return };
        conduct.failed_as.take_if(|_| counts);
        conduct.streak = streak;
        conduct.has_timed_out |= failure.reason == FailureReason::Timeout;
        conduct.was_broken = is_broken;
        conduct.rest = (is_broken || is_beside_success).then_some(rest);
        conduct.further_retries = 0;
    }

    pub(super) fn is_broken(&self, id: SessionId) -> bool {
        self.members.get(&id).is_some_and(|conduct| self.is_still_broken(conduct))
    }

    /// Whether a broken member may get a first attempt.
    pub(super) fn is_trial_due(&self, id: SessionId, is_another_idle: bool, now: Millis) -> bool {
        let rest = if is_another_idle { REST_BESIDE_IDLE } else { REST };
        let streak = self.members.get(&id).and_then(|conduct| conduct.streak);
        streak
            .is_none_or(|streak| streak.last_assigned + REST_MESSAGES <= self.assigned || now - streak.last_at >= rest)
    }

    pub(super) fn has_timed_out(&self, id: SessionId) -> bool {
        self.members.get(&id).is_some_and(|conduct| conduct.has_timed_out)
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

    pub(super) fn failing(&self) -> impl Iterator<Item = Failing<'_>> {
        let connected = self.members.values().map(|conduct| (conduct, true));
        let departed = self.departed.iter().map(|conduct| (conduct, false));
        connected.chain(departed).filter_map(|(conduct, is_connected)| {
            let is_broken = self.is_still_broken(conduct);
            Some(Failing { client_id: conduct.name(), streak: conduct.streak?, is_broken, is_connected })
        })
    }

    /// Takes the record of a Client Identifier from the departed, or from the member that has taken it over.
    fn take_own(&mut self, client_id: &str) -> Option<Conduct> {
        if let Some(at) = self.departed.iter().position(|conduct| conduct.name() == client_id) {
            return self.departed.remove(at);
        }
        let heir = self.members.values_mut().find(|conduct| conduct.failed_as.as_deref() == Some(client_id))?;
        let blank =
            Conduct { client_id: heir.client_id.clone(), has_lone_retry: heir.has_lone_retry, ..Conduct::default() };
        Some(std::mem::replace(heir, blank))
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

impl Conduct {
    fn name(&self) -> &str {
        self.failed_as.as_ref().unwrap_or(&self.client_id)
    }
}

impl Streak {
    fn after(earlier: Option<Self>, Failure { reason, is_retry, at }: Failure, assigned: u64) -> Self {
        let none =
            Self { failures: 0, timeouts: 0, reason, last_at: at, last_assigned: assigned, first_at: at, faults: 0 };
        let earlier = earlier.unwrap_or(none);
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
            last_at: at,
            last_assigned: assigned,
            first_at: earlier.first_at,
            faults: earlier.faults.saturating_add(weight),
        }
    }
}
