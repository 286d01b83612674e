//! Chooses the next message of a work queue, and the member that gets it. It knows only numbers, and reads no clock.
//!
//! Each message has a *place*, which orders it, and belongs to a *lane*. It waits, is held by a member, or is parked. The
//! order of the fields in this folder is part of the format, and every constant decides the result of an entry.

mod conduct;
mod judgement;
mod lanes;
mod members;
mod queries;
mod silences;
#[cfg(test)]
mod tests;
mod trials;
mod vacancies;
mod window;

use std::ops::Bound::Excluded;

use ciqadamq_core::{FailedState, FailureReason, WorkFailure, WorkSettings, WorkStatus};
use serde::{Deserialize, Serialize};

pub(crate) use self::judgement::Judgement;
use self::lanes::Lanes;
use self::members::{Candidates, Held, Members, Retry};
use crate::collections::PagedMap;
use crate::types::after;
use crate::{Millis, SessionId};

pub(crate) type Place = u64;
/// A hash of a userid or a topic. A message that has a lane of its own uses its place.
pub(crate) type LaneId = u64;

/// A message that succeeds after this many returns shows that an outage has ended.
const RETURNS_OF_OUTAGE: u32 = 3;
/// The search for a retry whose member has room looks at this many lanes.
const RETRIES_SEARCHED: usize = 16;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Scheduler {
    settings: WorkSettings,
    lanes: Lanes,
    members: Members,
    /// These messages wait in their lanes, or are held.
    failing: PagedMap<Place, Record>,
    parked: PagedMap<Place, Record>,
    /// The retries that have returned since the last success.
    returned_retries: u32,
    /// The lane of the latest among them whose success would end all waits.
    probe: Option<LaneId>,
    /// Version 9 encodes it apart from the other fields.
    #[serde(skip)]
    pub(crate) judgement: Option<Box<Judgement>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Record {
    lane: LaneId,
    failure: WorkFailure,
    returns: u32,
}

/// How an attempt has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Attempt {
    Succeeded,
    Failed(FailureReason),
    /// The member's connection has ended.
    Returned,
    /// The message comes back for a reason that says nothing about it, such as a lost node.
    Excused,
    /// The message is gone without a verdict, as after its expiry.
    Discarded,
}

impl Scheduler {
    pub(crate) fn status(&self) -> WorkStatus {
        WorkStatus { settings: self.settings, failing: self.failing.len(), parked: self.parked.len() }
    }

    pub(crate) fn configure(&mut self, settings: WorkSettings) {
        self.settings = settings;
        self.members.lanes().into_iter().for_each(|lane| self.update(lane));
    }

    /// A member that has joined already stays as it is.
    pub(crate) fn join(&mut self, member: SessionId) {
        self.members.join(member);
    }

    /// The member gets no more messages. It keeps those that it holds until their attempts end.
    pub(crate) fn leave(&mut self, member: SessionId) {
        self.members.leave(member);
        if let Some(judgement) = self.judgement.as_mut().filter(|_| !self.members.contains(member)) {
            judgement.conducts.depart(member, false);
        }
    }

    /// Restarts the time that a member has for its oldest message, because it has been busy with an older one of another queue.
    pub(crate) fn extend_time(&mut self, member: SessionId, now: Millis) {
        self.members.extend_time(member, now);
    }

    pub(crate) fn add(&mut self, lane: LaneId, place: Place) {
        self.lanes.insert(lane, place);
        self.update(lane);
        self.note_first_may_differ(lane);
    }

    pub(crate) fn add_parked(&mut self, lane: LaneId, place: Place, failure: WorkFailure) {
        self.parked.insert(place, Record { lane, failure, returns: 0 });
    }

    /// Notes that a member has a message from before the work queue. It is older than the others that the member holds.
    pub(crate) fn add_held(&mut self, member: SessionId, lane: LaneId, place: Place, now: Millis) {
        self.begin_attempt(member, lane, place, now);
        self.members.move_last_to_front(member);
    }

    /// Forgets a waiting or parked message.
    pub(crate) fn remove(&mut self, lane: LaneId, place: Place) {
        self.parked.remove(&place);
        let lane = self.failing.get(&place).map_or(lane, |record| record.lane);
        self.abandon(place);
        self.lanes.remove(lane, place);
        self.update(lane);
        self.note_first_may_differ(lane);
    }

    /// Forgets all waiting and parked messages.
    pub(crate) fn clear(&mut self) {
        let failing = std::mem::take(&mut self.failing);
        self.parked = PagedMap::default();
        self.lanes = Lanes::default();
        if let Some(judgement) = &mut self.judgement {
            judgement.vacancies = Default::default();
            judgement.trials = Default::default();
        }
        for (_, held) in self.members.held() {
            self.lanes.begin_attempt(held.lane);
            failing.get(&held.place).inspect(|record| self.failing.insert(held.place, **record));
        }
    }

    /// Assigns the next message. `has_room` gets a member and the number of messages that it holds.
    pub(crate) fn next(
        &mut self,
        now: Millis,
        allows_retry: bool,
        has_room: impl Fn(SessionId, usize) -> bool,
    ) -> Option<(SessionId, Place)> {
        let retry = if allows_retry { self.next_retry(now, &has_room) } else { None };
        let (lane, member) = retry.or_else(|| {
            let (_, lane) = self.lanes.next_fresh()?;
            let is_catching_up = self.lanes.is_catching_up(lane);
            let member = match self.candidates(now, &has_room) {
                Some(candidates) => candidates.for_fresh(is_catching_up),
                None => self.members.for_fresh(is_catching_up, &self.settings, &has_room),
            };
            Some((lane, member?))
        })?;
        let place = self.lanes.first_in(lane)?;
        self.lanes.remove(lane, place);
        self.begin_attempt(member, lane, place, now);
        Some((member, place))
    }

    /// The retry that [`Self::next`] chooses, if it may.
    pub(crate) fn next_retry(
        &self,
        now: Millis,
        has_room: &impl Fn(SessionId, usize) -> bool,
    ) -> Option<(LaneId, SessionId)> {
        let fresh = self.lanes.next_fresh();
        let older = self.lanes.retries().take_while(|retry| fresh.is_none_or(|fresh| *retry < fresh));
        older.take(RETRIES_SEARCHED).find_map(|(_, lane)| {
            let failed_by = self.lanes.failed_by(lane);
            let member = match self.candidates(now, has_room) {
                Some(candidates) => {
                    let place = self.lanes.first_in(lane)?;
                    let goes_alone = self.goes_alone(lane, place);
                    candidates.for_retry(Retry { failed_by, goes_alone, may_be_trial: !self.is_trial(place) })
                }
                None => self.members.for_retry(failed_by, &self.settings, has_room),
            };
            Some((lane, member?))
        })
    }

    /// Whether a reader inside the broker takes the messages.
    pub(crate) fn is_for_reader(&self) -> bool {
        self.settings.fixed_window.is_some()
    }

    /// Ends an attempt, and returns whether the queue keeps the message. `None` if the member does not hold it.
    pub(crate) fn finish(&mut self, member: SessionId, place: Place, attempt: Attempt, now: Millis) -> Option<bool> {
        let is_overdue = attempt == Attempt::Returned && self.members.is_overdue(member, place, &self.settings, now);
        let held = self.members.release(member, place, attempt, now)?;
        self.lanes.end_attempt(held.lane);
        let return_reason = if is_overdue { FailureReason::Timeout } else { FailureReason::Disconnected };
        let failure = match attempt {
            Attempt::Failed(reason) => Some(reason),
            Attempt::Returned => Some(return_reason),
            Attempt::Succeeded | Attempt::Excused | Attempt::Discarded => None,
        };
        self.judge_end(member, held, (attempt, failure), now);
        let attempt = if held.is_deleted {
            Attempt::Discarded
        } else if failure.is_some() && held.is_retry && self.is_trial(place) {
            Attempt::Excused
        } else {
            attempt
        };
        match attempt {
            Attempt::Succeeded => self.succeed(held, now),
            Attempt::Failed(reason) => self.fail(member, held, reason, false, now),
            Attempt::Returned => self.fail(member, held, return_reason, true, now),
            Attempt::Excused => self.lanes.insert(held.lane, place),
            Attempt::Discarded => self.abandon(place),
        }
        self.update(held.lane);
        Some(!matches!(attempt, Attempt::Succeeded | Attempt::Discarded))
    }

    /// When a wait or a rest ends, or a member becomes overdue.
    pub(crate) fn deadline(&self) -> Millis {
        let rest_end = self.judgement.as_ref().map_or(Millis::MAX, |judgement| judgement.conducts.deadline());
        self.lanes.deadline().min(self.members.deadline(&self.settings)).min(rest_end)
    }

    /// Ends one wait that is due, and returns whether there was one. Otherwise it ends the rests that are over.
    pub(crate) fn end_wait(&mut self, now: Millis) -> bool {
        let Some(lane) = self.lanes.end_wait(now) else {
            self.judgement.iter_mut().for_each(|judgement| judgement.conducts.end_rests(now));
            return false;
        };
        self.update(lane);
        self.forget_vacancy(lane);
        true
    }

    /// Ends a lane's wait.
    pub(crate) fn resume(&mut self, lane: LaneId) {
        self.lanes.resume(lane);
        self.update(lane);
    }

    /// The members that must be disconnected.
    pub(crate) fn overdue(&mut self, now: Millis) -> Vec<SessionId> {
        self.members.overdue(&self.settings, now)
    }

    /// Returns whether the message was in that state. A parked message keeps the time of its first failure, so its next
    /// failure parks it again.
    pub(crate) fn retry(&mut self, state: FailedState, place: Place) -> bool {
        let Some(&record) = self.records(state).get(&place) else { return false };
        if self.parked.remove(&place).is_some() {
            self.failing.insert(place, record);
            self.lanes.insert(record.lane, place);
        }
        self.resume(record.lane);
        true
    }

    /// Returns whether the message was in that state. One that a member holds is discarded when that attempt ends.
    pub(crate) fn delete(&mut self, state: FailedState, place: Place) -> bool {
        let Some(&Record { lane, .. }) = self.records(state).get(&place) else { return false };
        if self.failing.remove(&place).is_some() {
            self.members.mark_deleted(place);
            self.lanes.restart(lane);
        }
        self.remove(lane, place);
        true
    }

    /// Deletes a message of a lane in any state, and ends the lane's wait.
    pub(crate) fn delete_from(&mut self, lane: LaneId, place: Place) {
        if !self.delete(FailedState::Failing, place) && !self.delete(FailedState::Parked, place) {
            self.members.mark_deleted(place);
            self.remove(lane, place);
        }
        self.lanes.restart(lane);
        self.update(lane);
    }

    /// The failed messages behind a place, oldest first.
    pub(crate) fn failed(&self, state: FailedState, after: Place) -> impl Iterator<Item = (Place, WorkFailure)> {
        self.records(state).range_from(Excluded(&after)).map(|(place, record)| (*place, record.failure))
    }

    pub(crate) fn failing(&self, place: Place) -> Option<WorkFailure> {
        Some(self.failing.get(&place)?.failure)
    }

    pub(crate) fn parked(&self, place: Place) -> Option<WorkFailure> {
        Some(self.parked.get(&place)?.failure)
    }

    /// Without order, the returned messages in a sender's lane are ordinary ones again after its next success.
    pub(crate) fn is_failing(&self, lane: LaneId, place: Place) -> bool {
        let goes_alone = self.settings.is_ordered || lane == place;
        self.lanes.has_failures(lane) || goes_alone && self.failing.get(&place).is_some()
    }

    pub(crate) fn held(&self) -> impl Iterator<Item = (SessionId, Place)> {
        self.members.held().map(|(member, held)| (member, held.place))
    }

    /// The waiting and the parked messages, in no order.
    pub(crate) fn kept(&self) -> impl Iterator<Item = Place> {
        self.lanes.places().chain(self.parked.iter().map(|(place, _)| *place))
    }

    /// The oldest of the messages that will leave next, or that a reader holds. It leaves out those that wait because of a failure.
    pub(crate) fn oldest_due(&self) -> Option<Place> {
        let busy = self.members.held().filter(|(_, held)| !held.is_retry).map(|(_, held)| held.lane);
        let ready = self.lanes.next_fresh().into_iter().chain(self.lanes.retries().next()).map(|(_, lane)| lane);
        let waiting = ready.chain(busy).filter_map(|lane| self.lanes.first_in(lane));
        waiting.chain(self.held_fresh().take_while(|_| self.is_for_reader())).min()
    }

    /// The message to drop for the queue's length: the oldest of the longest lane. The failed messages that have left their
    /// lanes count as one. `None` if no lane stands out.
    pub(crate) fn victim(&self) -> Option<Place> {
        let failing = if self.settings.is_ordered { 0 } else { self.failing.len() };
        if let Some(lane) = self.lanes.longest().filter(|lane| self.lanes.len_of(*lane) > self.parked.len() + failing) {
            return self.lanes.first_in(lane);
        }
        let parked = self.parked.iter().next().map(|(place, _)| *place);
        parked.or_else(|| self.failing.values().take(failing).find_map(|record| self.lanes.first_in(record.lane)))
    }

    fn begin_attempt(&mut self, member: SessionId, lane: LaneId, place: Place, now: Millis) {
        let is_retry = self.is_failing(lane, place);
        let held = Held { place, lane, is_retry, is_deleted: false };
        self.members.hold(member, held, now);
        self.judge_beginning(member, held);
        self.lanes.begin_attempt(lane);
        self.update(lane);
    }

    fn succeed(&mut self, Held { lane, place, .. }: Held, now: Millis) {
        self.lanes.forget_failures(lane, now);
        self.forget_trial(place);
        let record = self.failing.remove(&place);
        if record.is_some_and(|record| record.returns >= RETURNS_OF_OUTAGE) {
            self.lanes.end_all_waits();
        }
        // An outage may have ended, so one lane tries early. Its return alone causes no further such attempt.
        let returned_retries = std::mem::take(&mut self.returned_retries);
        if let Some(probe) = self.probe.take().filter(|_| returned_retries > 1) {
            self.resume(probe);
        }
        self.spread_success(lane, record, now);
    }

    /// Forgets a failing message that has no verdict. Its lane keeps its wait.
    fn abandon(&mut self, place: Place) {
        self.forget_trial(place);
        if let Some(record) = self.failing.remove(&place).filter(|record| record.returns > 0) {
            self.lanes.note_abandoned(record.lane);
        }
    }

    fn fail(&mut self, member: SessionId, held: Held, reason: FailureReason, is_return: bool, now: Millis) {
        let Held { place, .. } = held;
        let lane = self.lane_after_failure(member, held, is_return, now);
        let earlier = self.failing.remove(&place);
        let first = Record { lane, failure: WorkFailure { reason, count: 0, first_at: now, last_at: now }, returns: 0 };
        let Record { failure, returns, .. } = earlier.unwrap_or(first);
        let failure = WorkFailure { reason, count: failure.count.saturating_add(1), last_at: now, ..failure };
        let record = Record { lane, failure, returns: returns.saturating_add(is_return.into()) };

        if is_return {
            self.forget_refusals(lane, earlier);
        }
        self.pause(member, Held { lane, ..held }, is_return, now);
        if held.is_retry && is_return {
            self.returned_retries = self.returned_retries.saturating_add(1);
            self.probe = (record.returns >= RETURNS_OF_OUTAGE).then_some(lane).or(self.probe);
        }
        let excused = self.judgement.as_ref().map_or(0, |judgement| judgement.silences.time_since(failure.first_at));
        if now - excused < after(failure.first_at, self.settings.park_after_secs) {
            self.failing.insert(place, record);
            return self.add(lane, place);
        }
        self.parked.insert(place, record);
        // After a retry of many parked messages, each would otherwise crash a worker without a pause.
        if self.failing_first(lane).is_none() {
            self.lanes.restart(lane);
        }
    }

    /// Without order, a failed message moves to a lane of its own, so that the others go on.
    ///
    /// A return is different, because the sender's next messages may crash workers too. It always makes the sender's lane
    /// wait. A first return moves no message, because all messages of the member have returned with the cause.
    fn lane_after_failure(&mut self, member: SessionId, held: Held, is_return: bool, now: Millis) -> LaneId {
        let own = held.place;
        let is_suspect = held.is_retry || self.failing.get(&own).is_some();
        if self.settings.is_ordered || held.lane == own || is_return && !is_suspect {
            return held.lane;
        }
        if is_return && held.is_retry {
            self.lanes.copy_failures(held.lane, own);
        }
        if is_return {
            self.pause(member, held, is_return, now);
        }
        own
    }

    /// The messages of one lane that were in flight together count as one failure.
    fn pause(&mut self, member: SessionId, held: Held, is_return: bool, now: Millis) {
        if held.is_retry || !self.lanes.has_failures(held.lane) {
            self.lanes.pause(held.lane, member, is_return, now);
        }
        if let Some(judgement) = &mut self.judgement {
            judgement.vacancies.note_failure(held.lane);
        }
    }

    fn note_first_may_differ(&mut self, lane: LaneId) {
        if let Some(judgement) = &mut self.judgement {
            judgement.vacancies.note_change(lane);
        }
    }

    fn candidates<'a, R>(&'a self, now: Millis, has_room: &'a R) -> Option<Candidates<'a, R>> {
        Some(Candidates { members: &self.members, conducts: self.conducts()?, settings: &self.settings, has_room, now })
    }

    fn update(&mut self, lane: LaneId) {
        let is_failing =
            self.lanes.has_failures(lane) || self.failing_first(lane).is_some_and(|first| self.is_failing(lane, first));
        self.lanes.line_up(lane, is_failing, self.settings.is_ordered);
    }

    /// The first message of a lane, if that has failed.
    fn failing_first(&self, lane: LaneId) -> Option<Place> {
        let first = (self.failing.len() > 0).then(|| self.lanes.first_in(lane))?;
        first.filter(|first| self.failing.get(first).is_some())
    }

    fn records(&self, state: FailedState) -> &PagedMap<Place, Record> {
        match state {
            FailedState::Failing => &self.failing,
            FailedState::Parked => &self.parked,
        }
    }
}
