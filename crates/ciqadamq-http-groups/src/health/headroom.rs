//! How many requests a queue of events opens with batches, so that texts still find a worker.
//!
//! The time of a push varies too much to show whether its request has waited for a worker. That of an empty list does not.
//! So a queue that falls behind sends a probe beside its open requests, and opens another one if the probe is quick.

use std::time::Duration;

use tokio::time::Instant;

use super::limits::QUICK;
use super::lines::Line;

/// The probe must reach the backend after the open requests. It may also take this much longer than usual.
const JITTER: Duration = Duration::from_millis(20);
/// The pause after a probe that has opened no request.
const REST: Duration = Duration::from_secs(1);
/// After this time without a request, the provider may have begun to hang. A lane's next event comes sooner.
const LULL: Duration = Duration::from_millis(100);

pub(super) struct Headroom {
    requests: f64,
    requests_max: f64,
    fastest_probe: Duration,
    /// The time of the latest request that has done some work.
    work_time: Duration,
    worked_at: Option<Instant>,
    /// Its line, until a probe follows. Each further request needs a success, or requests that hang would take all workers.
    working: Option<Line>,
    /// When a probe is due, if messages of that line wait.
    probe_at: Option<Instant>,
    rests_until: Option<Instant>,
}

impl Headroom {
    pub(super) fn new(requests_max: u16) -> Self {
        Self {
            requests: 1.0,
            requests_max: requests_max.into(),
            fastest_probe: Duration::MAX,
            work_time: Duration::ZERO,
            worked_at: None,
            // The very first event may be one that hangs.
            working: Some(Line::Fresh),
            probe_at: None,
            rests_until: None,
        }
    }

    pub(super) fn requests(&self) -> usize {
        self.requests as usize
    }

    /// The line that may get another request, and the time of its probe.
    pub(super) fn next_probe(&self) -> Option<(Line, Instant)> {
        self.working.zip(self.probe_at.max(self.rests_until))
    }

    /// Longer lists cost the backend least. So only a full list calls for another request, or one that is slow.
    pub(super) fn note_start(&mut self, is_full: bool, is_first: bool, now: Instant) {
        if is_first && self.worked_at.is_some_and(|at| now > at + LULL) {
            self.requests = 1.0;
        }
        let soon = now + JITTER;
        let is_due = is_full && self.rests_until <= Some(now);
        let earlier = self.probe_at.filter(|at| (now..soon).contains(at));
        self.probe_at = Some(if is_due { earlier.unwrap_or(soon) } else { now + QUICK });
    }

    pub(super) fn note_work(&mut self, line: Line, is_full: bool, time: Duration, now: Instant) {
        self.working = Some(line);
        self.work_time = time;
        self.worked_at = Some(now);
        if !is_full {
            self.change(-0.5 / self.requests.floor());
        }
    }

    pub(super) fn note_failure(&mut self) {
        self.working = None;
        self.change(-1.0);
    }

    pub(super) fn note_probe(&mut self, time: Duration) {
        self.fastest_probe = self.fastest_probe.min(time);
    }

    /// Judges the probe that [`Self::next_probe`] has asked for.
    pub(super) fn judge_probe(&mut self, time: Duration, now: Instant) {
        let is_usual = time.saturating_sub(JITTER) / 2 <= self.fastest_probe;
        let has_free_worker = is_usual || time <= self.work_time.min(QUICK) / 4;
        self.note_probe(time);
        self.working = None;
        self.change(if has_free_worker { 1.0 } else { -1.0 });
        if !has_free_worker || self.requests == self.requests_max {
            self.rests_until = Some(now + REST);
        }
    }

    fn change(&mut self, step: f64) {
        self.requests = (self.requests + step).clamp(1.0, self.requests_max);
    }
}
