//! The scheduler's rules that need a [`Judgement`], which a queue has under `Rules::judges_members`.

use std::sync::Arc;

use ciqadamq_core::FailureReason;
use serde::{Deserialize, Serialize};

use super::conduct::{Conducts, Failure};
use super::members::Held;
use super::silences::Silences;
use super::trials::Trials;
use super::vacancies::Vacancies;
use super::{Attempt, LaneId, Place, Record, Scheduler};
use crate::types::after;
use crate::{Millis, SessionId};

/// A retry's success ends this many waits, so retries spread while they succeed, and die down when they fail.
const RESUMED_PER_RETRY: usize = 2;
/// The search for those looks at this many of the waits that end next.
const WAITS_SEARCHED: usize = 16;
const VACANT_RESUMED_PER_SUCCESS: usize = 64;
/// A little more than the longest wait after a return. The time for the attempt is added.
const SILENCE_OF_MEMBERS: Millis = 16 * 60_000;
/// A reader's messages do not return, so they wait for at most 30 s.
const SILENCE_OF_READER: Millis = 2 * 60_000;
/// See [`Scheduler::shorten_relief`]. A third is 20 s by default.
const RELIEFS_PER_ACK_WAIT: u32 = 3;

/// What a queue has learnt about its members and its outages.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Judgement {
    pub(super) conducts: Conducts,
    pub(super) vacancies: Vacancies,
    pub(super) silences: Silences,
    pub(super) trials: Trials,
}

impl Scheduler {
    /// Call [`Self::introduce`] for each member afterwards.
    pub(crate) fn begin_judging(&mut self) {
        self.judgement.get_or_insert_default();
    }

    /// Names a member that has joined.
    pub(crate) fn introduce(&mut self, member: SessionId, client_id: &str) {
        if let Some(judgement) = self.judgement.as_mut().filter(|_| self.members.contains(member)) {
            judgement.conducts.arrive(member, client_id);
        }
    }

    /// Call it when a member has got a message. If the member only relieves the working ones, its time is shortened.
    ///
    /// Such a member may hang, and the message's sender would then wait long after the others have drained the queue.
    /// A member that has timed out may just be slow, so it has the whole time again.
    pub(crate) fn shorten_relief(&mut self, member: SessionId) {
        let Some(held) = self.members.unproven_attempt(member) else { return };
        let is_relief = if held.is_retry { self.is_trial(held.place) } else { self.lanes.is_catching_up(held.lane) };
        if is_relief && self.conducts().is_some_and(|conducts| !conducts.has_timed_out(member)) {
            let secs = self.settings.ack_wait_secs.div_ceil(RELIEFS_PER_ACK_WAIT);
            self.members.shorten_time(member, secs, &self.settings);
        }
    }

    /// Call it before a message goes without a verdict, as at its expiry. `lane` is the one that it was added to.
    pub(crate) fn note_loss(&mut self, lane: LaneId, place: Place, sender: Option<&Arc<str>>) {
        let was_failing = self.failing.get(&place).is_some() && self.lanes.has_failures(lane);
        if let Some(judgement) = self.judgement.as_mut().filter(|_| was_failing) {
            judgement.vacancies.note_loss(lane, sender.cloned());
            judgement.vacancies.note_change(lane);
        }
    }

    /// Reviews one lane whose failing messages are gone, and returns whether there was one.
    ///
    /// The lane is resumed if its next message would outlast the wait. If that one is bad, it blocks its sender for as long.
    pub(crate) fn review_vacancy(&mut self, expiry_of: impl FnOnce(Place) -> Option<Millis>) -> bool {
        let Some(lane) = self.judgement.as_mut().and_then(|judgement| judgement.vacancies.take_changed()) else {
            return false;
        };
        let first = self.lanes.first_in(lane).filter(|first| self.failing.get(first).is_none());
        let wait_end = self.lanes.wait_end(lane).filter(|_| !self.lanes.keeps_failures(lane));
        if wait_end.is_some() && first.and_then(expiry_of) >= wait_end {
            self.resume(lane);
        }
        true
    }

    /// The conduct of the members, unless a reader takes the messages. A reader judges its backend by itself.
    pub(super) fn conducts(&self) -> Option<&Conducts> {
        self.judgement.as_ref().filter(|_| !self.is_for_reader()).map(|judgement| &judgement.conducts)
    }

    /// Only a message that has been refused, and has never returned, shares its member with other retries.
    pub(super) fn goes_alone(&self, lane: LaneId, place: Place) -> bool {
        self.failing.get(&place).is_none_or(|record| record.returns > 0) || self.lanes.has_abandoned(lane)
    }

    /// Whether the latest attempt of this message is a trial.
    pub(super) fn is_trial(&self, place: Place) -> bool {
        self.judgement.as_ref().is_some_and(|judgement| judgement.trials.contains(place))
    }

    pub(super) fn forget_trial(&mut self, place: Place) {
        if let Some(judgement) = &mut self.judgement {
            judgement.trials.forget(place);
        }
    }

    pub(super) fn judge_beginning(&mut self, member: SessionId, held: Held) {
        let goes_alone = held.is_retry && self.goes_alone(held.lane, held.place);
        let is_trial = self.conducts().is_some_and(|conducts| {
            if held.is_retry {
                self.members.is_outranked(member, conducts, self.lanes.failed_by(held.lane))
            } else {
                conducts.is_broken(member)
            }
        });
        let Some(judgement) = &mut self.judgement else { return };
        judgement.trials.note_attempt(held.place, is_trial);
        if held.is_retry {
            judgement.conducts.note_retry(member, goes_alone);
        } else {
            judgement.conducts.note_first_attempt();
        }
    }

    /// Call it after the member has released the message, and before the attempt takes effect. `failure` is its reason.
    pub(super) fn judge_end(
        &mut self,
        member: SessionId,
        held: Held,
        (attempt, failure): (Attempt, Option<FailureReason>),
        now: Millis,
    ) {
        let usual_silence = if self.is_for_reader() {
            SILENCE_OF_READER
        } else {
            after(SILENCE_OF_MEMBERS, self.settings.ack_wait_secs)
        };
        let has_left = !self.members.contains(member);
        let Some(Judgement { conducts, silences, .. }) = self.judgement.as_deref_mut() else { return };
        if attempt == Attempt::Succeeded {
            conducts.note_success(member, held.is_retry, now);
        }
        // The messages of a connection return newest first, and the oldest stands for all.
        if let Some(reason) = failure.filter(|_| attempt != Attempt::Returned || has_left) {
            let failure = Failure { reason, is_retry: held.is_retry, at: now };
            conducts.note_failure(member, failure, self.members.is_another_working(member));
        }
        if has_left {
            conducts.depart(member, attempt == Attempt::Returned);
        }
        if attempt == Attempt::Succeeded || failure.is_some() {
            silences.end(usual_silence, now);
            if failure.is_some() || self.failing.len() > 0 {
                silences.begin(now);
            }
        }
    }

    /// Call it before a message's first return makes its lane wait. The refusals before it must not lengthen that wait.
    pub(super) fn forget_refusals(&mut self, lane: LaneId, earlier: Option<Record>) {
        let was_only_refused = earlier.is_some_and(|record| record.returns == 0) && !self.lanes.has_abandoned(lane);
        if was_only_refused && self.conducts().is_some() {
            self.lanes.reset_failures(lane);
        }
    }

    /// Ends some waits, because an outage may be over. `record` has the earlier failures of the message that has succeeded.
    pub(super) fn spread_success(&mut self, lane: LaneId, record: Option<Record>, now: Millis) {
        self.forget_vacancy(lane);
        for _ in 0..VACANT_RESUMED_PER_SUCCESS {
            let vacant = self.judgement.as_mut().and_then(|judgement| judgement.vacancies.take_awaiting_success());
            let Some(vacant) = vacant else { break };
            self.resume(vacant);
        }
        // One failure before a success is usual with a broken member, or with one that is unlucky.
        if self.conducts().is_none() || record.is_none_or(|record| record.failure.count < 2) {
            return;
        }
        let is_refused = |lane: &LaneId| self.lanes.first_in(*lane).is_some_and(|first| !self.goes_alone(*lane, first));
        let refused: Vec<_> =
            self.lanes.next_waits(WAITS_SEARCHED).filter(is_refused).take(RESUMED_PER_RETRY).collect();
        for lane in refused {
            self.lanes.end_wait_early(lane, now);
            self.update(lane);
        }
    }

    /// Call it when the scheduler may have forgotten a lane's failures.
    pub(super) fn forget_vacancy(&mut self, lane: LaneId) {
        if let Some(judgement) = self.judgement.as_mut().filter(|_| !self.lanes.remembers(lane)) {
            judgement.vacancies.forget(lane);
        }
    }
}
