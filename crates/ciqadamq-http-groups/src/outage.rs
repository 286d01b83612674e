//! Times a reader's attempts while its backend takes no connection.

use std::time::Duration;

use tokio::time::Instant;

use crate::backend::CONNECT_TIMEOUT_MAX;

const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// The restart of a backend is no problem for the operator.
const REPORT_AFTER: Duration = Duration::from_secs(2);
/// A reader that still tries fails again within this time, even across a handover.
const FORGET_AFTER: Duration = CONNECT_TIMEOUT_MAX.saturating_mul(2);

/// A series of failed connections.
pub(crate) struct Outage {
    /// The latest error.
    pub(crate) error: String,
    first: Instant,
    latest: Instant,
    /// When an attempt last began or failed.
    paused_at: Instant,
}

impl Outage {
    /// Begins or continues an outage.
    pub(crate) fn after(earlier: Option<Self>, error: String) -> Self {
        let latest = Instant::now();
        Self { error, first: earlier.map_or(latest, |earlier| earlier.first), latest, paused_at: latest }
    }

    /// Whether the pause between two attempts is over. It grows with the outage.
    pub(crate) fn is_attempt_due(&self) -> bool {
        self.paused_at.elapsed() >= (self.duration() / 2).clamp(PAUSE_MIN, PAUSE_MAX)
    }

    /// The next attempt does not wait for this one's end, because the backend may be up again and hang on this message.
    pub(crate) fn note_attempt(&mut self) {
        self.paused_at = Instant::now();
    }

    pub(crate) fn has_failed_since(&self, time: Instant) -> bool {
        self.latest >= time
    }

    pub(crate) fn is_lasting(&self) -> bool {
        self.duration() >= REPORT_AFTER
    }

    /// Whether this node has stopped trying, because another has the queue or its messages are gone.
    pub(crate) fn is_stale(&self) -> bool {
        self.latest.elapsed() >= FORGET_AFTER
    }

    fn duration(&self) -> Duration {
        self.latest - self.first
    }
}
