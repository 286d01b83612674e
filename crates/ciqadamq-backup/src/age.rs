//! Remembers when the cluster's last backup was completed, and reports it once it is older than `backup_max_age_secs`.
//!
//! Any node may take a backup, and any node may be asked for the status. Each node therefore keeps the time in a file,
//! and the nodes exchange it. The times are log times, so one node's wrong clock neither hides nor causes a report.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use ciqadamq_core::{Condition, Health, InternalService, InternalServices, Lane, Peers, ServiceError, watched};
use ciqadamq_session_log::SessionLog;
use ciqadamq_session_state::Millis;
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tracing::warn;

/// The internal service that takes a node's [`Times`] as JSON, and responds with its own.
const SERVICE: &str = "last-backup";
const CONDITION: &str = "backup";
/// The file in the data directory.
const FILE: &str = "last-backup";
const FILE_BYTES_MAX: u64 = 1024;
const REVIEW_EVERY: Duration = Duration::from_secs(5);
const TIMEOUT: Duration = Duration::from_secs(2);
const MILLIS_PER_HOUR: f64 = 3_600_000.0;

/// The age of the cluster's last backup, as this node knows it.
pub struct BackupAge {
    path: PathBuf,
    log: Arc<SessionLog>,
    peers: Arc<dyn Peers>,
    health: Arc<Health>,
    /// 0 turns the report off.
    max_age_secs: AtomicU32,
    /// The lock is held while the file is written, so that an older time cannot replace a newer one there.
    record: Mutex<Record>,
}

struct Record {
    times: Times,
    /// The times in the file. A write that has failed, as on a full disk, is repeated at the next review.
    stored: Times,
}

/// The contents of the file, and of a call between nodes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Times {
    /// The end of the last backup or restore.
    backup_at: Option<Millis>,
    /// When `backup_max_age_secs` first applied. It stands in for the backup of a site that has never had one.
    expected_since: Option<Millis>,
}

impl BackupAge {
    /// Reads the file, and lets the other nodes ask. Without a readable file, the node knows of no backup until another
    /// node tells it of one.
    pub fn open(
        data_dir: &Path,
        log: Arc<SessionLog>,
        peers: Arc<dyn Peers>,
        health: Arc<Health>,
        services: &InternalServices,
    ) -> Arc<Self> {
        let path = data_dir.join(FILE);
        let times = read(&path).unwrap_or_else(|error| {
            if error.kind() != ErrorKind::NotFound {
                warn!(path = %path.display(), %error, "cannot read the time of the last backup");
            }
            Times::default()
        });
        let record = Mutex::new(Record { times, stored: times });
        let age = Arc::new(Self { path, log, peers, health, max_age_secs: AtomicU32::new(0), record });
        services.offer(SERVICE, age.clone());
        age
    }

    /// Starts the task that reports an old backup. Call it once the node has caught up, and so knows the log time.
    pub fn watch(self: &Arc<Self>, max_age_secs: u32) {
        self.set_max_age(max_age_secs);
        let weak = Arc::downgrade(self);
        tokio::spawn(watched("the age of the last backup", async move {
            while let Some(age) = weak.upgrade() {
                age.review().await;
                drop(age);
                sleep(REVIEW_EVERY).await;
            }
        }));
    }

    /// Applies a reloaded `backup_max_age_secs` at the next review.
    pub fn set_max_age(&self, secs: u32) {
        self.max_age_secs.store(secs, Ordering::Relaxed);
    }

    /// Records that a backup has the cluster's present state, and tells the other nodes.
    pub(crate) async fn note_backup(&self) {
        let backup = Times { backup_at: Some(self.log.now()), expected_since: None };
        self.change(|times| times.merge(backup)).await;
        self.exchange().await;
    }

    async fn review(&self) {
        // A node that awaits a restore refuses backups, and has nothing to lose.
        if self.max_age_secs.load(Ordering::Relaxed) == 0 || self.health.awaits_restore() {
            return self.health.remove(CONDITION);
        }
        // Asking comes first, because this node may have been down during the last backup.
        self.exchange().await;
        let now = self.log.now();
        self.change(|times| times.expected_at(now)).await;
        let record = self.record.lock().await;
        if let Some(text) = self.complaint(record.times) {
            self.health.set(CONDITION, Condition::Degraded(text));
        }
    }

    async fn exchange(&self) {
        let own = self.record.lock().await.times;
        let Ok(body) = serde_json::to_vec(&own) else { return };
        let ask = |node| self.peers.call(node, SERVICE, Lane::Common, body.clone(), TIMEOUT);
        // A node that is down asks at its start. A node of 2.8.0 has no such service.
        let responses = join_all(self.peers.others().into_iter().map(ask)).await.into_iter().flatten();
        let others = responses.filter_map(|response| serde_json::from_slice::<Times>(&response).ok());
        let merged = others.fold(own, Times::merge);
        self.change(|times| times.merge(merged)).await;
    }

    /// Changes and stores the times, and returns them. It may end the report, but only a review starts one.
    async fn change(&self, change: impl FnOnce(Times) -> Times) -> Times {
        let mut record = self.record.lock().await;
        let times = change(record.times);
        let is_new = std::mem::replace(&mut record.times, times) != times;
        if self.complaint(times).is_none() {
            self.health.remove(CONDITION);
        }
        if record.stored != times {
            let path = self.path.clone();
            match spawn_blocking(move || write(&path, times)).await.unwrap_or_else(|error| Err(error.into())) {
                Ok(()) => record.stored = times,
                Err(error) if is_new => {
                    warn!(path = %self.path.display(), %error, "cannot store the time of the last backup");
                }
                Err(_) => {}
            }
        }
        times
    }

    fn complaint(&self, times: Times) -> Option<String> {
        times.complaint(self.max_age_secs.load(Ordering::Relaxed), self.log.now())
    }
}

#[async_trait]
impl InternalService for BackupAge {
    async fn call(&self, body: Vec<u8>) -> Result<Vec<u8>, ServiceError> {
        let other = serde_json::from_slice(&body).map_err(|error| ServiceError::BadRequest(error.to_string()))?;
        let times = self.change(|times| times.merge(other)).await;
        serde_json::to_vec(&times).map_err(|error| ServiceError::Unavailable(error.to_string()))
    }
}

impl Times {
    /// The latest backup and the earliest expectation, so that a new node does not start the count again.
    fn merge(self, other: Self) -> Self {
        Self {
            backup_at: self.backup_at.max(other.backup_at),
            expected_since: self.expected_since.into_iter().chain(other.expected_since).min(),
        }
    }

    /// Notes that the key applies now. It also moves a time in the future to the present, because such a time would
    /// prevent every report. One remains if a store with a wrong log time was discarded.
    fn expected_at(self, now: Millis) -> Self {
        Self {
            backup_at: self.backup_at.map(|at| at.min(now)),
            expected_since: Some(self.expected_since.map_or(now, |since| since.min(now))),
        }
    }

    /// The text of the report, if one is due.
    fn complaint(self, max_age_secs: u32, now: Millis) -> Option<String> {
        let age = now.saturating_sub(self.backup_at.or(self.expected_since)?);
        if max_age_secs == 0 || age <= Millis::from(max_age_secs) * 1000 {
            return None;
        }
        let hours = age as f64 / MILLIS_PER_HOUR;
        Some(match self.backup_at {
            Some(_) => format!("the last backup is {hours:.1} h old, which exceeds backup_max_age_secs"),
            None => format!("no backup was completed in the {hours:.1} h since backup_max_age_secs was set"),
        })
    }
}

fn read(path: &Path) -> io::Result<Times> {
    Ok(serde_json::from_slice(&ciqadamq_os::files::read(path, FILE_BYTES_MAX)?)?)
}

/// Replaces the file in one step, so that a crash leaves the old times or the new ones.
fn write(path: &Path, times: Times) -> io::Result<()> {
    let temporary = path.with_extension("new");
    let mut file = File::create(&temporary)?;
    file.write_all(&serde_json::to_vec(&times)?)?;
    file.sync_all()?;
    fs::rename(&temporary, path)?;
    path.parent().filter(|_| cfg!(unix)).map_or(Ok(()), |dir| File::open(dir)?.sync_all())
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{Rng as _, SeedableRng as _};

    use super::*;

    const HOUR: Millis = 3_600_000;
    const MAX_AGE_SECS: u32 = 26 * 3600;

    #[test]
    fn a_time_in_the_future_counts_from_the_present() {
        let times = Times { backup_at: Some(1000 * HOUR), expected_since: None }.expected_at(HOUR);
        assert_eq!(times.complaint(MAX_AGE_SECS, 27 * HOUR), None);
        assert!(times.complaint(MAX_AGE_SECS, 28 * HOUR).is_some_and(|text| text.contains("27.0 h old")));
        assert_eq!(times.complaint(0, 28 * HOUR), None);
    }

    /// In each hour, one of three nodes is down, and may return with an empty disk.
    #[test]
    fn each_running_node_reports_exactly_while_the_clusters_last_backup_is_too_old() {
        for seed in 0..200 {
            let mut random = StdRng::seed_from_u64(seed);
            let mut nodes = [Times::default(); 3];
            let mut counted_from = 0;
            for hour in 0..200 {
                let now = hour * HOUR;
                let down = random.random_range(0..3);
                let running = [(down + 1) % 3, (down + 2) % 3];
                if random.random_ratio(1, 30) {
                    let backup = Times { backup_at: Some(now), expected_since: None };
                    nodes[running[0]] = nodes[running[0]].merge(backup);
                    counted_from = hour;
                }
                let merged = nodes[running[0]].merge(nodes[running[1]]);
                for node in running {
                    nodes[node] = merged.expected_at(now);
                    let is_reported = nodes[node].complaint(MAX_AGE_SECS, now).is_some();
                    assert_eq!(is_reported, hour - counted_from > 26, "seed {seed}, hour {hour}");
                }
                if random.random_ratio(1, 10) {
                    nodes[down] = Times::default();
                }
            }
        }
    }
}
