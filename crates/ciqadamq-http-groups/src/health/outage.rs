//! A series of failures without a success, and the times that follow from it.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;

use super::Item;
use crate::response::RequestError;

const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(2);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(60);
/// Without batches, the first attempts of this many lanes show that no message is at fault.
const LANES_OF_OUTAGE: usize = 3;
/// Empty probes that fail for this long are a problem for the operator.
const REPORT_PROBES_AFTER: Duration = Duration::from_secs(1);
/// The same for messages, which prove less.
const REPORT_MESSAGES_AFTER: Duration = Duration::from_secs(2);
/// A node that has failed for this long offers the queue to the others.
const TURN: Duration = Duration::from_secs(10);
/// The next node of a handover reports a lasting outage within this time and that of one request.
const FORGET_AFTER: Duration = Duration::from_secs(10);

pub(super) struct Outage {
    error: RequestError,
    first: Instant,
    /// The latest failure, or the end of the wait that the backend has asked for.
    known_until: Instant,
    /// The duration of the latest request.
    took: Duration,
    next_probe: Instant,
    /// The backend has asked for no request before this time.
    quiet_until: Instant,
    /// The first and the latest failure since this node took the queue.
    turn: Option<(Instant, Instant)>,
    lanes: BTreeSet<u64>,
}

impl Outage {
    /// The first probe is due at once.
    pub(super) fn begin(error: RequestError, now: Instant) -> Self {
        Self {
            error,
            first: now,
            known_until: now,
            took: Duration::ZERO,
            next_probe: now,
            quiet_until: now,
            turn: Some((now, now)),
            lanes: BTreeSet::new(),
        }
    }

    pub(super) fn error(&self) -> &RequestError {
        &self.error
    }

    pub(super) fn next_probe(&self) -> Instant {
        self.next_probe.max(self.quiet_until)
    }

    pub(super) fn note_failure(&mut self, error: RequestError, began: Instant, now: Instant) {
        self.error = error;
        self.known_until = self.known_until.max(now);
        self.took = now - began;
        self.turn = Some((self.turn.map_or(now, |(first, _)| first), now));
        self.pause(began);
    }

    /// A retry proves nothing, because its message may be bad.
    pub(super) fn note_lanes<T>(&mut self, failed: &[Item<T>]) {
        for item in failed {
            if !item.is_retry && self.lanes.len() < LANES_OF_OUTAGE {
                self.lanes.insert(item.lane);
            }
        }
    }

    /// Follows the header `Retry-After` of a probe's response.
    pub(super) fn obey(&mut self, retry_after: Option<Duration>, now: Instant) {
        self.quiet_until = now + retry_after.unwrap_or_default().min(RETRY_AFTER_MAX);
        self.known_until = self.known_until.max(self.quiet_until);
    }

    /// Delays the next probe after one that began at this time. The pause grows with the outage.
    pub(super) fn pause(&mut self, began: Instant) {
        let pause = (began.saturating_duration_since(self.first) / 2).clamp(PAUSE_MIN, PAUSE_MAX);
        self.next_probe = self.next_probe.max(began + pause);
    }

    pub(super) fn end_turn(&mut self) {
        self.turn = None;
    }

    pub(super) fn is_of_earlier_turn(&self) -> bool {
        self.turn.is_none()
    }

    /// Whether the failures cannot be those of single messages, although there is no empty probe.
    pub(super) fn affects_all_lanes(&self) -> bool {
        self.lanes.len() >= LANES_OF_OUTAGE || matches!(self.error, RequestError::NoConnection(_))
    }

    pub(super) fn is_lasting(&self, has_empty_probes: bool) -> bool {
        let limit = if has_empty_probes { REPORT_PROBES_AFTER } else { REPORT_MESSAGES_AFTER };
        self.known_until - self.first >= limit
    }

    /// The next node sends at once, so it must not get the queue while the backend asks for a wait.
    pub(super) fn has_had_its_turn(&self, now: Instant) -> bool {
        let Some((first, latest)) = self.turn else { return false };
        latest.max(self.quiet_until) >= first + TURN && now >= self.quiet_until
    }

    /// Whether this node has stopped trying, because another has the queue or the messages are gone.
    pub(super) fn is_stale(&self, now: Instant) -> bool {
        now >= self.known_until + self.took + FORGET_AFTER
    }
}
