//! Times this node's writes, so that a slow or hung disk shows before a write ends.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

/// The two databases write independently, each one write at a time.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Database {
    Log,
    Users,
}

#[derive(Default)]
pub(crate) struct DiskWatch {
    writes: Mutex<[Writes; 2]>,
    /// Tests make each write this much slower.
    pub(crate) added_delay: Mutex<Duration>,
}

#[derive(Default)]
struct Writes {
    running_since: Option<Instant>,
    last: Duration,
}

impl DiskWatch {
    /// Runs a write, and times all of it.
    pub(crate) async fn time<T>(&self, database: Database, write: impl Future<Output = T>) -> T {
        let since = Instant::now();
        self.writes.lock()[database as usize].running_since = Some(since);
        let added_delay = *self.added_delay.lock();
        if !added_delay.is_zero() {
            sleep(added_delay).await;
        }
        let outcome = write.await;
        self.writes.lock()[database as usize] = Writes { running_since: None, last: since.elapsed() };
        outcome
    }

    pub(crate) fn is_busy(&self) -> bool {
        self.writes.lock().iter().any(|writes| writes.running_since.is_some())
    }

    /// The longest of the running writes and of each database's last one.
    pub(crate) fn delay(&self) -> Duration {
        let delay = |writes: &Writes| writes.running_since.map_or(writes.last, |at| at.elapsed().max(writes.last));
        self.writes.lock().iter().map(delay).max().unwrap_or_default()
    }
}
