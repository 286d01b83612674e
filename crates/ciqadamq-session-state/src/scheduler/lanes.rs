//! The lanes of a work queue: their messages, their turns, and their waits after a failure.

use std::ops::Bound::Included;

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

/// The failures of a lane since its last success.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Backoff {
    failures: u32,
    failed_by: SessionId,
    is_paused: bool,
    /// Whether the failures outlast a success, until the timer is due without a pause.
    is_kept: bool,
    /// It ends the pause. Without a pause, it forgets the failures if the lane is empty.
    timer: Timer,
}

impl Lanes {
    pub(super) fn insert(&mut self, lane: LaneId, place: Place) {
        self.waiting.insert((lane, place), ());
    }

    pub(super) fn remove(&mut self, lane: LaneId, place: Place) {
        self.waiting.remove(&(lane, place));
    }

    pub(super) fn first_in(&self, lane: LaneId) -> Option<Place> {
        let (&(found, place), ()) = self.waiting.range_from(Included(&(lane, 0))).next()?;
        (found == lane).then_some(place)
    }

    pub(super) fn places(&self) -> impl Iterator<Item = Place> {
        self.waiting.iter().map(|((_, place), ())| *place)
    }

    pub(super) fn next_fresh(&self) -> Option<(Turn, LaneId)> {
        self.fresh.iter().next().map(|(turn, lane)| (*turn, *lane))
    }

    pub(super) fn if_fresh(&self, id: LaneId) -> Option<(Turn, LaneId)> {
        self.active.get(&id).filter(|lane| lane.line == Line::Fresh).map(|lane| (lane.turn, id))
    }

    /// Whether a lane has messages, and no more failures than the restart of a worker causes.
    pub(super) fn is_moving(&self, id: LaneId) -> bool {
        self.active.get(&id).is_some()
            && self.backoffs.get(&id).is_none_or(|backoff| backoff.failures <= FAILURES_PER_RETURN)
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

    /// Puts a lane into the line that its state calls for. `is_failing` is `None` if no message waits in it.
    pub(super) fn line_up(&mut self, id: LaneId, is_failing: Option<bool>, is_ordered: bool) {
        let known = self.active.get(&id).copied();
        let lane = known.unwrap_or_default();
        let is_idle = lane.in_flight == 0;
        let line = match is_failing {
            Some(false) if is_idle || !is_ordered => Line::Fresh,
            Some(true) if is_idle && self.backoffs.get(&id).is_none_or(|backoff| !backoff.is_paused) => Line::Retries,
            _ => Line::NotReady,
        };
        if is_failing.is_none() && is_idle {
            self.leave_line(lane);
            self.active.remove(&id);
        } else if line != lane.line || known.is_none() {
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
        self.backoffs.get(&lane).is_some()
    }

    pub(super) fn failed_by(&self, lane: LaneId) -> Option<SessionId> {
        Some(self.backoffs.get(&lane)?.failed_by)
    }

    /// Counts a failure, and makes the lane wait. The jitter takes off up to half of the time.
    pub(super) fn pause(&mut self, lane: LaneId, failed_by: SessionId, is_return: bool, now: Millis) {
        let (weight, wait_max) = if is_return { (FAILURES_PER_RETURN, WAIT_AFTER_RETURN_MAX) } else { (1, WAIT_MAX) };
        let failures = self.take_backoff(lane).map_or(0, |backoff| backoff.failures).saturating_add(weight);
        let wait = FIRST_WAIT.saturating_mul(Millis::saturating_pow(2, failures - 1)).min(wait_max);
        let jitter = mix(mix(lane) ^ now.cast_unsigned()).cast_signed().rem_euclid(wait / 2);
        let timer = (self.generation, now.saturating_add(wait - jitter));
        self.put_backoff(lane, Backoff { failures, failed_by, is_paused: true, is_kept: false, timer });
    }

    /// Ends the lane's wait, and keeps the number of its failures.
    pub(super) fn resume(&mut self, lane: LaneId) {
        if let Some(backoff) = self.backoffs.get_mut(&lane) {
            backoff.is_paused = false;
        }
    }

    /// Ends the wait of a lane whose failing message is out of the way. Its next message starts with short waits.
    pub(super) fn restart(&mut self, lane: LaneId) {
        if let Some(backoff) = self.backoffs.get_mut(&lane) {
            backoff.is_paused = false;
            backoff.failures = 0;
        }
    }

    pub(super) fn keep_failures(&mut self, lane: LaneId) {
        if let Some(backoff) = self.backoffs.get_mut(&lane) {
            backoff.is_kept = true;
        }
    }

    pub(super) fn forget_failures(&mut self, id: LaneId) {
        if self.backoffs.get(&id).is_some_and(|backoff| !backoff.is_kept)
            && self.take_backoff(id).is_some()
            && let Some(lane) = self.active.get_mut(&id)
        {
            lane.is_catching_up = true;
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
        if backoff.is_paused || self.active.get(&lane).is_some() {
            let timer = (self.generation, now.saturating_add(WAIT_AFTER_RETURN_MAX));
            let is_kept = backoff.is_kept && backoff.is_paused;
            self.put_backoff(lane, Backoff { is_paused: false, is_kept, timer, ..backoff });
        }
        Some(lane)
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
