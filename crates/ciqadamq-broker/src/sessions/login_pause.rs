//! Keeps clients and bridges away until the beginning of a restore, from which on the log refuses them. A restore asks for
//! that when it ends their sessions, and `await_restore` from the node's start.

use std::sync::Arc;
use std::time::Duration;

use ciqadamq_core::Health;
use ciqadamq_session_state::State;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::replica::Replica;

/// A pause ends by itself, because the restore may fail or its node may stop.
const PAUSE: Duration = Duration::from_secs(10);

pub(crate) struct LoginPause {
    /// The end of the latest pause.
    end: Mutex<Option<Instant>>,
    health: Arc<Health>,
}

impl LoginPause {
    pub(crate) fn new(health: Arc<Health>) -> Self {
        Self { end: Mutex::default(), health }
    }

    /// Begins a pause, or prolongs the current one.
    pub(crate) fn begin(&self) {
        *self.end.lock() = Some(Instant::now() + PAUSE);
    }

    pub(crate) fn is_in_force(&self, replica: &Replica) -> bool {
        let end = *self.end.lock();
        let is_due = end.is_some_and(|end| Instant::now() < end) || self.health.awaits_restore();
        is_due && replica.read(|state| state.restore_progress().is_none())
    }

    /// Whether a restore is awaited or running, so that users, bans and sessions may be missing.
    pub(crate) fn lacks_data(&self, replica: &Replica) -> bool {
        self.health.awaits_restore() || replica.read(State::is_restoring)
    }
}
