//! The database of fast verifiers.
//!
//! Losing it only slows logins down. sled is unusable after an error, so the database is then closed and reopened
//! later.

use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ciqadamq_core::{LogBudget, Revision, Secret, watched_thread};
use parking_lot::Mutex;
use tracing::{info, warn};

/// The size of sled's page cache.
const CACHE_BYTES: u64 = 8 << 20;
/// Writes need no fsync, because a lost verifier costs only one Argon2 hash.
const FLUSH_EVERY: Duration = Duration::from_secs(2);
/// How long it stays closed after an error.
const CLOSED_FOR: Duration = Duration::from_secs(10);

/// Tells which pepper the database was made with.
const PEPPER_ID_FILE: &str = "pepper-id";
/// Exists while sled's files may have the name of a deleted user. It is as old as the first such deletion.
const REMOVED_FILE: &str = "removed";

/// The size of an entry up to version 2.1: the user's `valid_from`, and the tag of the login.
pub(crate) const UNSEALED_BYTES: usize = 40;

/// A user's entry: [`UNSEALED_BYTES`], and a seal that ties them to the pepper and the user's record.
pub(crate) type Entry = [u8; UNSEALED_BYTES + 8];

pub(crate) struct Verifiers {
    pub(crate) pepper: Secret,
    pepper_id: Vec<u8>,
    path: PathBuf,
    db: Mutex<Db>,
    log: LogBudget,
}

enum Db {
    Open(sled::Db),
    Closed { since: Instant },
}

impl Verifiers {
    /// Opens the database; if that fails, it is tried again later. A database with another `pepper_id` is deleted.
    pub(crate) fn open(pepper: Secret, pepper_id: Vec<u8>, path: &Path) -> Arc<Self> {
        let log = LogBudget::new(1, Duration::from_secs(60));
        let db = open(path, &pepper_id).map_or_else(
            |error| {
                warn!(%error, path = %path.display(), "fast verifiers are off: cannot open their database");
                Db::Closed { since: Instant::now() }
            },
            Db::Open,
        );
        Arc::new(Self { pepper, pepper_id, path: path.into(), db: Mutex::new(db), log })
    }

    /// A user's stored entry.
    pub(crate) fn get(self: &Arc<Self>, username: &str) -> Option<sled::IVec> {
        self.with(|db| db.get(username)).flatten()
    }

    /// Stores a user's entry. Returns `false` if the database is unavailable.
    pub(crate) fn put(self: &Arc<Self>, username: &str, entry: &Entry) -> bool {
        self.with(|db| db.insert(username, &entry[..])).is_some()
    }

    /// Removes a user's entry, unless it was made for this `valid_from`.
    pub(crate) fn forget(self: &Arc<Self>, username: &str, valid_from: Option<Revision>) {
        let holds = |stored: &[u8]| valid_from.is_some_and(|v| stored.starts_with(&v.0.to_be_bytes()));
        self.with(|db| db.fetch_and_update(username, |stored| stored.filter(|s| holds(s)).map(<[u8]>::to_vec)));
        if valid_from.is_none() {
            self.note_removal();
        }
    }

    /// Up to `limit` entries whose names sort after `after`. `None` if the database is unavailable.
    pub(crate) fn page(self: &Arc<Self>, after: &[u8], limit: usize) -> Option<Vec<(sled::IVec, sled::IVec)>> {
        self.with(|db| db.range::<&[u8], _>((Bound::Excluded(after), Bound::Unbounded)).take(limit).collect())
    }

    /// Removes an entry, unless it has been replaced since it was read.
    pub(crate) fn remove(self: &Arc<Self>, username: &[u8], entry: &[u8]) {
        self.with(|db| db.compare_and_swap(username, Some(entry), None::<&[u8]>));
        self.note_removal();
    }

    /// Whether the files may have had a removed name for this long. A clock that has gone back counts as yes.
    pub(crate) fn has_removal_older_than(&self, age: Duration) -> bool {
        let noted = std::fs::metadata(self.path.join(REMOVED_FILE)).and_then(|file| file.modified());
        noted.is_ok_and(|noted| !noted.elapsed().is_ok_and(|elapsed| elapsed < age))
    }

    /// Copies the entries into new files and deletes the old ones, in which sled leaves removed names. Blocks.
    ///
    /// Logins use the old database meanwhile. A crash, or a verifier that is added meanwhile, costs only Argon2 hashes.
    pub(crate) fn rewrite(self: &Arc<Self>) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        let old = self.with(|db| Ok(db.clone())).ok_or("the database is closed")?;
        let retired = retired_path(&self.path);
        std::fs::rename(&self.path, &retired)?;
        let copied = open_files(&self.path, &self.pepper_id).and_then(|new| {
            for entry in old.iter() {
                let (name, stored) = entry?;
                new.insert(name, stored)?;
            }
            new.flush()?;
            Ok(new)
        });
        match copied {
            Ok(new) => *self.db.lock() = Db::Open(new),
            Err(error) => {
                // The old database is still open, and its directory still notes the removal.
                drop(std::fs::remove_dir_all(&self.path));
                std::fs::rename(retired, &self.path)?;
                return Err(error);
            }
        }
        Ok(std::fs::remove_dir_all(retired)?)
    }

    fn note_removal(&self) {
        // This fails if the file exists, which is intended, or if the disk fails. The next removal then tries again.
        drop(std::fs::File::create_new(self.path.join(REMOVED_FILE)));
    }

    /// Writes what is only in memory to disk.
    pub(crate) fn flush(self: &Arc<Self>) {
        self.with(|db| db.flush());
    }

    #[cfg(test)]
    pub(crate) fn is_open(&self) -> bool {
        matches!(&*self.db.lock(), Db::Open(_))
    }

    fn with<T>(self: &Arc<Self>, work: impl FnOnce(&sled::Db) -> sled::Result<T>) -> Option<T> {
        let db = match &mut *self.db.lock() {
            Db::Open(db) => db.clone(),
            Db::Closed { since } => {
                if since.elapsed() >= CLOSED_FOR {
                    *since = Instant::now();
                    self.clone().reopen();
                }
                return None;
            }
        };
        work(&db)
            .inspect_err(|error| {
                if let Some(suppressed) = self.log.spend() {
                    let path = self.path.display();
                    warn!(%error, %path, suppressed, "fast verifiers are temporarily off: their database failed");
                }
                *self.db.lock() = Db::Closed { since: Instant::now() };
            })
            .ok()
    }

    /// Reopens the database on its own thread, because that reads the disk. After a failure, a later call tries again.
    fn reopen(self: Arc<Self>) {
        let reopen = move || {
            if let Ok(db) = open(&self.path, &self.pepper_id) {
                info!(path = %self.path.display(), "fast verifiers are on again");
                *self.db.lock() = Db::Open(db);
            }
        };
        // If the thread cannot start, a later call tries again.
        drop(
            std::thread::Builder::new().name("verifiers".into()).spawn(watched_thread("the file of verifiers", reopen)),
        );
    }
}

/// Where the old files are during a rewrite.
fn retired_path(path: &Path) -> PathBuf {
    path.with_extension("retired")
}

/// Also deletes the files that an interrupted rewrite has left.
fn open(path: &Path, pepper_id: &[u8]) -> Result<sled::Db, Box<dyn std::error::Error + Send + Sync>> {
    if retired_path(path).exists() {
        std::fs::remove_dir_all(retired_path(path))?;
    }
    open_files(path, pepper_id)
}

fn open_files(path: &Path, pepper_id: &[u8]) -> Result<sled::Db, Box<dyn std::error::Error + Send + Sync>> {
    let id_file = path.join(PEPPER_ID_FILE);
    let stored_id = std::fs::read(&id_file).ok();
    if stored_id.as_ref().is_some_and(|stored| stored != pepper_id) {
        // The old pepper may have leaked. Removing the entries one by one would leave them in sled's files.
        std::fs::remove_dir_all(path)?;
        info!(path = %path.display(), "the pepper has changed; fast verifiers deleted");
    }
    private_directory(path)?;
    if stored_id.as_deref() != Some(pepper_id) {
        std::fs::write(id_file, pepper_id)?;
    }
    let config = sled::Config::new().path(path).cache_capacity(CACHE_BYTES);
    Ok(config.flush_every_ms(Some(FLUSH_EVERY.as_millis() as u64)).open()?)
}

/// Only the owner may read the directory: with the pepper, its contents would allow fast password guessing.
fn private_directory(path: &Path) -> std::io::Result<()> {
    let mut builder = std::fs::DirBuilder::new();
    builder.recursive(true);
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.create(path)
}
