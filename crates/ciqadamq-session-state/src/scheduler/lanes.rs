//! The lanes of a work queue: their messages, their turns, and their waits after a failure.

use std::ops::Bound::{Excluded, Included, Unbounded};

use serde::{Deserialize, Serialize};

use super::{LaneId, Place};
use crate::collections::PagedMap;
use crate::types::mix;
use crate::{Millis, SessionId};

const FIRST_WAIT: Millis = 1000;
const WAIT_MAX: Millis = 30_000;
const FAILURES_PER_RETURN: u32 = 2;
/// A return may have cost a worker's process, so its retries are rarer. An empty lane remembers its failures for as long.
const WAIT_AFTER_RETURN_MAX: Millis = 15 * 60_000;

type Turn = u64;
/// A value of [`Lanes::generation`], and the time at which the timer is due within it.
type Timer = (u64, Millis);

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Lanes {
    waiting: PagedMap<(LaneId, Place), ()>,
    /// The lanes that have a message, waiting or held.
    active: PagedMap<LaneId, Lane>,
    /// The lanes with several waiting messages, longest first. See [`rank`].
    by_length: PagedMap<(u32, LaneId), ()>,
    /// The ready lanes without a failure.
    fresh: PagedMap<Turn, LaneId>,
    /// The other ready lanes.
    retries: PagedMap<Turn, LaneId>,
    last_turn: Turn,
    backoffs: PagedMap<LaneId, Backoff>,
    /// One for each backoff.
    timers: PagedMap<(Timer, LaneId), ()>,
    /// The timers of earlier generations are due at once.
    generation: u64,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Lane {
    turn: Turn,
    line: Line,
    waiting: usize,
    in_flight: u32,
    /// Whether it has recovered from a failure, and has not been empty since.
    is_catching_up: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
enum Line {
    #[default]
    NotReady,
    Fresh,
    Retries,
}

/// The recent failures of a lane.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Backoff {
    failures: u32,
    failed_by: SessionId,
    phase: Phase,
    /// Whether a message has returned and then gone without a verdict, since the last success.
    has_abandoned: bool,
    /// The failures that outlast a success: one return for each success that followed such a message. A sender could
    /// otherwise crash workers without end, by alternating good messages with bad ones that expire at once.
    kept_failures: u32,
    /// It ends the pause. Otherwise it forgets the failures, if the lane is empty or has recovered.
    timer: Timer,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
enum Phase {
    #[default]
    Paused,
    Retrying,
    /// The lane is an ordinary one until its next failure.
    Recovered,
}

impl Lanes {
    pub(super) fn insert(&mut self, lane: LaneId, place: Place) {
        self.waiting.insert((lane, place), ());
        self.change_len(lane, |len| len + 1);
    }

    pub(super) fn remove(&mut self, lane: LaneId, place: Place) {
        if self.waiting.remove(&(lane, place)).is_some() {
            self.change_len(lane, |len| len - 1);
        }
    }

    pub(super) fn is_active(&self, id: LaneId) -> bool {
        self.active.get(&id).is_some()
    }

    pub(super) fn has_active(&self) -> bool {
        self.active.len() > 0
    }

    pub(super) fn active_len(&self) -> usize {
        self.active.len()
    }

    /// Whether a message waits for a member, and for nothing else.
    pub(super) fn has_ready(&self) -> bool {
        self.fresh.len() + self.retries.len() > 0
    }

    /// Whether a lane's next message waits for the lane itself, and not for a member.
    pub(super) fn has_blocked_message(&self, id: LaneId) -> bool {
        self.active.get(&id).is_some_and(|lane| lane.waiting > 0 && lane.line == Line::NotReady)
    }

    /// The number of waiting messages in all lanes that have failures.
    pub(super) fn waiting_after_failures(&self) -> usize {
        let failing = self.backoffs.iter().filter(|(_, backoff)| backoff.phase != Phase::Recovered);
        failing.map(|(id, _)| self.len_of(*id)).sum()
    }

    pub(super) fn len_of(&self, id: LaneId) -> usize {
        self.active.get(&id).map_or(0, |lane| lane.waiting)
    }

    /// No lane is twice as long as this one.
    pub(super) fn longest(&self) -> Option<LaneId> {
        self.by_length.iter().next().map(|((_, lane), ())| *lane)
    }

    pub(super) fn first_in(&self, lane: LaneId) -> Option<Place> {
        let (&(found, place), ()) = self.waiting.range_from(Included(&(lane, 0))).next()?;
        (found == lane).then_some(place)
    }

    pub(super) fn places(&self) -> impl Iterator<Item = Place> {
        self.waiting.iter().map(|((_, place), ())| *place)
    }

    pub(super) fn places_in(&self, lane: LaneId, from: Place) -> impl Iterator<Item = Place> {
        let later = self.waiting.range_from(Included(&(lane, from)));
        later.map_while(move |((found, place), ())| (*found == lane).then_some(*place))
    }

    pub(super) fn fresh(&self) -> impl Iterator<Item = LaneId> {
        self.fresh.values().copied()
    }

    pub(super) fn next_fresh(&self) -> Option<(Turn, LaneId)> {
        self.fresh.iter().next().map(|(turn, lane)| (*turn, *lane))
    }

    pub(super) fn retries(&self) -> impl Iterator<Item = (Turn, LaneId)> {
        self.retries.iter().map(|(turn, lane)| (*turn, *lane))
    }

    /// Uses up the lane's turn.
    pub(super) fn begin_attempt(&mut self, id: LaneId) {
        let lane = self.active.get(&id).copied().unwrap_or_default();
        self.leave_line(lane);
        self.active.insert(id, Lane { in_flight: lane.in_flight + 1, line: Line::NotReady, ..lane });
    }

    pub(super) fn end_attempt(&mut self, id: LaneId) {
        if let Some(lane) = self.active.get_mut(&id) {
            lane.in_flight -= 1;
        }
    }

    /// Puts a lane into the line that its state calls for.
    pub(super) fn line_up(&mut self, id: LaneId, is_failing: bool, is_ordered: bool) {
        let Some(&lane) = self.active.get(&id) else { return };
        let is_idle = lane.in_flight == 0;
        let is_paused = || self.backoffs.get(&id).is_some_and(|backoff| backoff.phase == Phase::Paused);
        let line = match is_failing {
            _ if lane.waiting == 0 => Line::NotReady,
            false if is_idle || !is_ordered => Line::Fresh,
            true if is_idle && !is_paused() => Line::Retries,
            _ => Line::NotReady,
        };
        if lane.waiting == 0 && is_idle {
            self.leave_line(lane);
            self.active.remove(&id);
        } else if line != lane.line {
            self.leave_line(lane);
            self.last_turn += 1;
            let turn = self.last_turn;
            self.active.insert(id, Lane { turn, line, ..lane });
            if let Some(line) = self.line(line) {
                line.insert(turn, id);
            }
        }
    }

    pub(super) fn has_failures(&self, lane: LaneId) -> bool {
        self.backoffs.get(&lane).is_some_and(|backoff| backoff.phase != Phase::Recovered)
    }

    /// Whether any failure of the lane is on record, also from before a success.
    pub(super) fn remembers(&self, lane: LaneId) -> bool {
        self.backoffs.get(&lane).is_some()
    }

    pub(super) fn has_abandoned(&self, lane: LaneId) -> bool {
        self.backoffs.get(&lane).is_some_and(|backoff| backoff.has_abandoned)
    }

    pub(super) fn keeps_failures(&self, lane: LaneId) -> bool {
        self.backoffs.get(&lane).is_some_and(|backoff| backoff.kept_failures > 0)
    }

    /// `None` unless the lane waits.
    pub(super) fn wait_end(&self, lane: LaneId) -> Option<Millis> {
        let Backoff { timer: (generation, at), .. } =
            *self.backoffs.get(&lane).filter(|backoff| backoff.phase == Phase::Paused)?;
        Some(if generation < self.generation { 0 } else { at })
    }

    /// The lanes that wait, among those whose timers are due next.
    pub(super) fn next_waits(&self, timers: usize) -> impl Iterator<Item = LaneId> {
        self.timers.iter().take(timers).map(|((_, lane), ())| *lane).filter(|lane| self.wait_end(*lane).is_some())
    }

    /// The lanes after this one that wait or are being retried.
    pub(super) fn delayed_after(&self, after: Option<LaneId>) -> impl Iterator<Item = LaneId> {
        let later = self.backoffs.range_from(after.as_ref().map_or(Unbounded, Excluded));
        let is_delayed = |(lane, backoff): &(&LaneId, &Backoff)| {
            backoff.phase == Phase::Paused || backoff.phase == Phase::Retrying && self.is_active(**lane)
        };
        later.filter(is_delayed).map(|(lane, _)| *lane)
    }

    /// The messages of a lane that members hold.
    pub(super) fn in_flight(&self, id: LaneId) -> usize {
        self.active.get(&id).map_or(0, |lane| lane.in_flight as usize)
    }

    pub(super) fn failed_by(&self, lane: LaneId) -> Option<SessionId> {
        Some(self.backoffs.get(&lane)?.failed_by)
    }

    /// Counts a failure, and makes the lane wait. The jitter takes off up to half of the time.
    pub(super) fn pause(&mut self, lane: LaneId, failed_by: SessionId, is_return: bool, now: Millis) {
        let (weight, wait_max) = if is_return { (FAILURES_PER_RETURN, WAIT_AFTER_RETURN_MAX) } else { (1, WAIT_MAX) };
        let earlier = self.take_backoff(lane).unwrap_or_default();
        let failures = earlier.failures.saturating_add(weight);
        let wait = FIRST_WAIT.saturating_mul(Millis::saturating_pow(2, failures - 1)).min(wait_max);
        let jitter = mix(mix(lane) ^ now.cast_unsigned()).cast_signed().rem_euclid(wait / 2);
        let timer = (self.generation, now.saturating_add(wait - jitter));
        self.put_backoff(lane, Backoff { failures, failed_by, phase: Phase::Paused, timer, ..earlier });
    }

    pub(super) fn copy_failures(&mut self, from: LaneId, to: LaneId) {
        if let Some(&backoff) = self.backoffs.get(&from) {
            self.take_backoff(to);
            self.put_backoff(to, backoff);
        }
    }

    /// Ends the lane's wait, and keeps the number of its failures.
    pub(super) fn resume(&mut self, lane: LaneId) {
        if let Some(backoff) = self.backoffs.get_mut(&lane).filter(|backoff| backoff.phase == Phase::Paused) {
            backoff.phase = Phase::Retrying;
        }
    }

    /// Like [`Self::resume`], but also takes the lane out of [`Self::next_waits`].
    pub(super) fn end_wait_early(&mut self, lane: LaneId, now: Millis) {
        if let Some(backoff) = self.take_backoff(lane) {
            self.remember(lane, Backoff { phase: Phase::Retrying, ..backoff }, now);
        }
    }

    pub(super) fn reset_failures(&mut self, lane: LaneId) {
        if let Some(backoff) = self.backoffs.get_mut(&lane) {
            backoff.failures = backoff.kept_failures;
        }
    }

    /// Ends the wait of a lane whose failing message is out of the way. Its next message starts with short waits.
    pub(super) fn restart(&mut self, lane: LaneId) {
        self.resume(lane);
        if let Some(backoff) = self.backoffs.get_mut(&lane) {
            backoff.failures = 0;
        }
    }

    pub(super) fn note_abandoned(&mut self, lane: LaneId) {
        if let Some(backoff) = self.backoffs.get_mut(&lane) {
            backoff.has_abandoned = true;
        }
    }

    pub(super) fn forget_failures(&mut self, id: LaneId, now: Millis) {
        let Some(backoff) = self.has_failures(id).then(|| self.take_backoff(id)).flatten() else { return };
        if let Some(lane) = self.active.get_mut(&id) {
            lane.is_catching_up = true;
        }
        let kept_failures =
            backoff.kept_failures.saturating_add(FAILURES_PER_RETURN * u32::from(backoff.has_abandoned));
        if kept_failures > 0 {
            let kept = Backoff { failures: kept_failures, kept_failures, has_abandoned: false, ..backoff };
            self.remember(id, Backoff { phase: Phase::Recovered, ..kept }, now);
        }
    }

    pub(super) fn is_catching_up(&self, id: LaneId) -> bool {
        self.active.get(&id).is_some_and(|lane| lane.is_catching_up)
    }

    pub(super) fn end_all_waits(&mut self) {
        self.generation += 1;
    }

    pub(super) fn deadline(&self) -> Millis {
        let Some((&((generation, at), _), ())) = self.timers.iter().next() else { return Millis::MAX };
        if generation < self.generation { 0 } else { at }
    }

    /// Handles the first timer if it is due, and returns its lane.
    pub(super) fn end_wait(&mut self, now: Millis) -> Option<LaneId> {
        let (&(_, lane), ()) = self.timers.iter().next().filter(|_| self.deadline() <= now)?;
        let backoff = self.take_backoff(lane)?;
        let is_retrying = backoff.phase == Phase::Retrying && self.active.get(&lane).is_some();
        if backoff.phase == Phase::Paused || is_retrying {
            self.remember(lane, Backoff { phase: Phase::Retrying, ..backoff }, now);
        }
        Some(lane)
    }

    fn remember(&mut self, lane: LaneId, backoff: Backoff, now: Millis) {
        let timer = (self.generation, now.saturating_add(WAIT_AFTER_RETURN_MAX));
        self.put_backoff(lane, Backoff { timer, ..backoff });
    }

    fn change_len(&mut self, id: LaneId, change: impl Fn(usize) -> usize) {
        let Some(lane) = self.active.get_mut(&id) else {
            return self.active.insert(id, Lane { waiting: change(0), ..Lane::default() });
        };
        let before = rank(lane.waiting);
        lane.waiting = change(lane.waiting);
        let after = rank(lane.waiting);
        if before != after {
            before.and_then(|rank| self.by_length.remove(&(rank, id)));
            after.inspect(|rank| self.by_length.insert((*rank, id), ()));
        }
    }

    fn take_backoff(&mut self, lane: LaneId) -> Option<Backoff> {
        let backoff = self.backoffs.remove(&lane)?;
        self.timers.remove(&(backoff.timer, lane));
        Some(backoff)
    }

    fn put_backoff(&mut self, lane: LaneId, backoff: Backoff) {
        self.timers.insert((backoff.timer, lane), ());
        self.backoffs.insert(lane, backoff);
    }

    fn leave_line(&mut self, lane: Lane) {
        if let Some(line) = self.line(lane.line) {
            line.remove(&lane.turn);
        }
    }

    fn line(&mut self, line: Line) -> Option<&mut PagedMap<Turn, LaneId>> {
        match line {
            Line::NotReady => None,
            Line::Fresh => Some(&mut self.fresh),
            Line::Retries => Some(&mut self.retries),
        }
    }
}

/// A lane's rank changes only when its length doubles or halves, so most messages leave the index alone.
fn rank(len: usize) -> Option<u32> {
    (len > 1).then(|| (len as u64).leading_zeros())
}
