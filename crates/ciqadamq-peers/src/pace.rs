//! Decides when to open a further connection to a node. It has no I/O and no clock.
//!
//! A TLS handshake costs the node much CPU time, so a slow node gets one at a time, and a pause follows one that was in
//! vain. A TCP connection that is refused or ignored costs it nothing. Such attempts never pause, so that a node's end
//! and its return are noticed at once.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

/// The number of attempts at a time. Each quick one adds one, a slow one halves it, and a stalled one leaves one.
const WINDOW_START: usize = 4;
const WINDOW_MAX: usize = 16;
/// A handshake is slow if it takes this much longer than two round trips.
const SLOW_HANDSHAKE: Duration = Duration::from_millis(50);
/// After these times an attempt has stalled. It goes on, but another may start, because TCP repeats a lost packet late.
const CONNECT_STALLS: Duration = Duration::from_millis(200);
const HANDSHAKE_STALLS: Duration = Duration::from_secs(1);
/// The pause after a rejection. It doubles while the rejections go on.
const PAUSE_MIN: Duration = Duration::from_millis(25);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Numbers the attempts in the order of their start.
pub(crate) type AttemptId = u64;

pub(crate) struct Pace {
    attempts: BTreeMap<AttemptId, Attempt>,
    next_id: AttemptId,
    window: usize,
    pause: Option<Pause>,
}

struct Attempt {
    started: Instant,
    /// When TCP connected, and the handshake began.
    connected: Option<Instant>,
    has_stalled: bool,
}

struct Pause {
    end: Instant,
    length: Duration,
    reason: String,
}

impl Default for Pace {
    fn default() -> Self {
        Self { attempts: BTreeMap::new(), next_id: 0, window: WINDOW_START, pause: None }
    }
}

impl Pace {
    /// Starts an attempt if one is due, while this many calls wait for a connection.
    pub(crate) fn start(&mut self, waiting: usize, now: Instant) -> Option<AttemptId> {
        self.note_stalls(now);
        if self.rejection(now).is_some() || self.active().count() >= waiting.min(self.window) {
            return None;
        }
        let id = self.next_id;
        self.next_id += 1;
        self.attempts.insert(id, Attempt { started: now, connected: None, has_stalled: false });
        Some(id)
    }

    /// The id that the next attempt will have.
    pub(crate) fn next_id(&self) -> AttemptId {
        self.next_id
    }

    /// Notes that TCP has connected, and returns whether the handshake may begin. Stalled attempts can all connect at
    /// the same moment.
    pub(crate) fn connected(&mut self, id: AttemptId, now: Instant) -> bool {
        let has_room = self.active().filter(|attempt| attempt.connected.is_some()).count() < self.window;
        let Some(attempt) = self.attempts.get_mut(&id).filter(|_| has_room) else { return false };
        attempt.connected = Some(now);
        attempt.has_stalled = false;
        true
    }

    pub(crate) fn succeeded(&mut self, id: AttemptId, now: Instant) {
        let Some(Attempt { started, connected: Some(connected), .. }) = self.attempts.remove(&id) else { return };
        let is_slow = now - connected > 2 * (connected - started) + SLOW_HANDSHAKE;
        let window = if is_slow { self.window / 2 } else { self.window + 1 };
        self.window = window.clamp(1, WINDOW_MAX);
    }

    pub(crate) fn failed(&mut self, id: AttemptId) {
        self.attempts.remove(&id);
    }

    /// Notes that a handshake was in vain: one side has refused it, or it has led to another cluster.
    pub(crate) fn rejected(&mut self, reason: &str, now: Instant) {
        let length = match &self.pause {
            Some(last) if now < last.end => return,
            Some(last) if now < last.end + PAUSE_MAX => PAUSE_MAX.min(2 * last.length),
            _ => PAUSE_MIN,
        };
        self.pause = Some(Pause { end: now + length, length, reason: reason.to_owned() });
        self.window = 1;
    }

    /// The reason for the present pause.
    pub(crate) fn rejection(&self, now: Instant) -> Option<&str> {
        self.pause.as_ref().filter(|pause| now < pause.end).map(|pause| pause.reason.as_str())
    }

    /// Whether an attempt waits for its handshake.
    pub(crate) fn is_in_handshake(&self) -> bool {
        self.attempts.values().any(|attempt| attempt.connected.is_some())
    }

    fn note_stalls(&mut self, now: Instant) {
        for attempt in self.attempts.values_mut().filter(|attempt| !attempt.has_stalled) {
            let limit = attempt.connected.map_or(attempt.started + CONNECT_STALLS, |at| at + HANDSHAKE_STALLS);
            if now >= limit {
                attempt.has_stalled = true;
                self.window = 1;
            }
        }
    }

    fn active(&self) -> impl Iterator<Item = &Attempt> {
        self.attempts.values().filter(|attempt| !attempt.has_stalled)
    }
}

#[cfg(test)]
mod tests;
