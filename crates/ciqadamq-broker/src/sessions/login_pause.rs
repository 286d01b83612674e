//! Keeps clients and bridges away between the end of their sessions and the beginning of a restore, from which on the log
//! refuses them.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::replica::Replica;

/// A pause ends by itself, because the restore may fail or its node may stop.
const PAUSE: Duration = Duration::from_secs(10);

/// The end of the latest pause.
#[derive(Default)]
pub(crate) struct LoginPause(Mutex<Option<Instant>>);

impl LoginPause {
    /// Begins a pause, or prolongs the current one.
    pub(crate) fn begin(&self) {
        *self.0.lock() = Some(Instant::now() + PAUSE);
    }

    pub(crate) fn is_in_force(&self, replica: &Replica) -> bool {
        let end = *self.0.lock();
        end.is_some_and(|end| Instant::now() < end) && replica.read(|state| state.restore_progress().is_none())
    }
}
