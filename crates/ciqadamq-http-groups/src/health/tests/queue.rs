//! An ordered work queue with one reader: its lanes, waits, window and parking.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use ciqadamq_broker::Verdict;
use ciqadamq_core::WorkFailure;
use rand::Rng as _;
use rand::rngs::StdRng;

use super::message::{End, Message, Number};

const WINDOW: usize = 3200;
const WAIT_MAX_SECS: f64 = 30.0;
pub const PARK_AFTER: Duration = Duration::from_secs(3600);

#[derive(Default)]
pub struct Queue {
    lanes: BTreeMap<u64, Lane>,
    /// The lanes that wait for room in the window: first attempts, then retries.
    ready: [VecDeque<u64>; 2],
    held: [usize; 2],
}

#[derive(Default)]
struct Lane {
    messages: VecDeque<Number>,
    failures: i32,
    is_failing: bool,
    phase: Phase,
}

#[derive(Default, Clone, Copy, PartialEq)]
enum Phase {
    #[default]
    Idle,
    Ready,
    Held,
    WaitsUntil(Duration),
}

impl Queue {
    pub fn add(&mut self, lane: u64, number: Number) {
        self.lanes.entry(lane).or_default().messages.push_back(number);
        self.line_up(lane);
    }

    /// The next message for the reader, and whether it is a retry.
    pub fn assign(&mut self) -> Option<(Number, bool)> {
        if self.held[0] + self.held[1] == WINDOW {
            return None;
        }
        let is_retry = self.held[1] < WINDOW / 2 && !self.ready[1].is_empty();
        let id = self.ready[usize::from(is_retry)].pop_front()?;
        let lane = self.lanes.get_mut(&id).unwrap();
        lane.phase = Phase::Held;
        self.held[usize::from(is_retry)] += 1;
        Some((lane.messages[0], is_retry))
    }

    /// Returns the end of the lane's wait, if it has one now.
    pub fn finish(
        &mut self,
        message: &mut Message,
        verdict: Verdict,
        now: Duration,
        random: &mut StdRng,
    ) -> Option<Duration> {
        let lane = self.lanes.get_mut(&message.lane).unwrap();
        assert!(lane.phase == Phase::Held, "a message has two verdicts");
        self.held[usize::from(lane.is_failing)] -= 1;
        lane.phase = Phase::Idle;
        if verdict != Verdict::Returned {
            lane.is_failing = verdict != Verdict::Done;
            message.end = (verdict == Verdict::Done).then_some(End::Done);
        }
        if let Verdict::Failed(reason) = verdict {
            let last_at = now.as_millis() as i64;
            let (count, first_at) =
                message.failure.map_or((1, last_at), |earlier| (earlier.count + 1, earlier.first_at));
            message.failure = Some(WorkFailure { reason, count, first_at, last_at });
            if last_at - first_at < PARK_AFTER.as_millis() as i64 {
                let secs = 2_f64.powi(lane.failures).min(WAIT_MAX_SECS) * random.random_range(0.5..1.0);
                let end = now + Duration::from_secs_f64(secs);
                lane.failures += 1;
                lane.phase = Phase::WaitsUntil(end);
                return Some(end);
            }
            message.end = Some(End::Parked);
        }
        if message.end.is_some() {
            lane.messages.pop_front();
            lane.failures = 0;
        }
        self.line_up(message.lane);
        None
    }

    /// Ends a lane's wait if it lasts no longer than this.
    pub fn end_wait(&mut self, id: u64, until: Duration) {
        let lane = self.lanes.get_mut(&id).unwrap();
        if matches!(lane.phase, Phase::WaitsUntil(end) if end <= until) {
            lane.phase = Phase::Idle;
            self.line_up(id);
        }
    }

    /// Takes back all messages of a reader that has left.
    pub fn take_back(&mut self) {
        self.held = [0; 2];
        let held: Vec<_> = self.lanes.iter().filter(|(_, lane)| lane.phase == Phase::Held).map(|(id, _)| *id).collect();
        for id in held {
            self.lanes.get_mut(&id).unwrap().phase = Phase::Idle;
            self.line_up(id);
        }
    }

    fn line_up(&mut self, id: u64) {
        let lane = self.lanes.get_mut(&id).unwrap();
        if lane.phase == Phase::Idle && !lane.messages.is_empty() {
            lane.phase = Phase::Ready;
            self.ready[usize::from(lane.is_failing)].push_back(id);
        }
    }
}
