//! Opens and checks the sled database, and commits batches to it.
//!
//! sled recovers what it can from a damaged log, and may silently lose some or all data. The store therefore keeps the
//! last acknowledged revision, its *watermark*, in a separate file (see [`Disk`]). It refuses a database that is older.

use std::fs::{self, OpenOptions};
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use ciqadamq_core::{Account, Revision};
use sled::{Batch, Db, Tree};

use crate::codec::RecordError;
use crate::disk::{self, Disk};
use crate::error::WriteError;
use crate::records::Users;
use crate::rewrite::{self, Rewrite, Sealed};
use crate::{OpenError, StoreConfig, codec};

/// Version of the layout of trees and keys.
const FORMAT: u32 = 2;

/// The format of a store that has never been replicated. It becomes [`FORMAT`] when raft state is first written.
const FORMAT_UNREPLICATED: u32 = 1;

/// Keys of sled's default tree: the format, and which tree holds the users.
const FORMAT_KEY: &[u8] = b"format";
const GENERATION_KEY: &[u8] = b"generation";

/// How long to wait for the lock, which the previous process may still hold during a restart.
const LOCK_WAIT: Duration = Duration::from_secs(1);

/// An open database.
pub(crate) struct Database {
    db: Db,
    tree: Tree,
    disk: Disk,
    /// Identifies the tree that holds the users. Installing a snapshot starts a new generation.
    generation: u64,
    replicated: bool,
    /// The copy that is being made. It gets every commit too.
    rewrite: Option<Rewrite>,
}

/// What an opened database holds.
pub(crate) struct Contents {
    pub(crate) users: Users,
    /// The last applied revision.
    pub(crate) last: Revision,
    /// The state of the replicated log, if there is one.
    pub(crate) raft: Option<Vec<u8>>,
}

impl Database {
    /// Opens or makes the database, and reads all of it.
    pub(crate) fn open(config: &StoreConfig) -> Result<(Self, Contents), OpenError> {
        let path = config.path.as_path();
        let directory = |source| OpenError::Directory { path: path.to_owned(), source };
        let disk_error = |e: &dyn std::fmt::Display| OpenError::Disk { path: path.to_owned(), reason: e.to_string() };
        let corrupt = |reason: String| OpenError::Corrupt { path: path.to_owned(), reason };

        disk::prepare_directory(path).map_err(directory)?;
        let used_before = Disk::has_watermark(path);
        if used_before && fs::metadata(path.join("db")).map_or(true, |file| file.len() == 0) {
            // sled would silently create an empty database.
            return Err(corrupt("its file `db` is missing or empty".into()));
        }
        let db = open_sled(path, config.cache_bytes)?;
        match db.get(FORMAT_KEY).map_err(|e| corrupt(e.to_string()))?.as_deref() {
            Some(bytes) => check_format(path, bytes)?,
            None if used_before => return Err(corrupt("it is empty, although it was in use before".into())),
            None if !db.is_empty() || db.tree_names().len() > 1 => {
                return Err(OpenError::Foreign { path: path.to_owned() });
            }
            None => initialise(&db, path).map_err(|e| disk_error(&e))?,
        }
        let generation = match db.get(GENERATION_KEY).map_err(|e| corrupt(e.to_string()))?.as_deref() {
            Some(bytes) => u64::from_be_bytes(bytes.try_into().map_err(|_| corrupt("key `generation`".into()))?),
            None => return Err(corrupt("it does not record which tree holds the users".into())),
        };
        let tree = db.open_tree(tree_name(generation)).map_err(|e| disk_error(&e))?;
        let contents = read_all(&tree, path)?;
        let (users, last) = (&contents.users, contents.last);

        let (mut disk, acknowledged) = Disk::open(path).map_err(directory)?;
        match acknowledged {
            Some(acknowledged) if acknowledged > last => {
                return Err(corrupt(format!("it ends at revision {last}, but {acknowledged} was acknowledged")));
            }
            None if used_before => {
                tracing::warn!(path = %path.display(), "recreating the user store's unreadable `last-revision`");
            }
            _ => {}
        }
        // Drop the trees that an interrupted snapshot install has left.
        for other in db.tree_names() {
            if other.starts_with(b"users.") && *other != *tree.name() {
                db.drop_tree(&other).map_err(|e| disk_error(&e))?;
            }
        }
        db.flush().map_err(|e| disk_error(&e))?;
        disk.sync_everything(last).map_err(|e| disk_error(&e))?;
        tracing::info!(path = %path.display(), users = users.len(), revision = last.0, "user store open");
        let replicated = contents.raft.is_some();
        Ok((Self { db, tree, disk, generation, replicated, rewrite: None }, contents))
    }

    /// Raises the format before raft state is first written, so that a version without replication cannot open the
    /// store and change users outside the log.
    pub(crate) fn begin_replication(&mut self) -> Result<(), WriteError> {
        if !self.replicated {
            self.db.insert(FORMAT_KEY, &FORMAT.to_be_bytes())?;
            self.sync()?;
            self.replicated = true;
        }
        Ok(())
    }

    /// Applies a batch atomically and makes it durable.
    pub(crate) fn commit(&mut self, batch: Batch, last: Revision) -> Result<(), WriteError> {
        // A copy that misses a change is worthless. The next step begins a new one.
        self.rewrite.take_if(|rewrite| rewrite.apply(batch.clone()).is_err());
        self.tree.apply_batch(batch)?;
        self.sync()?;
        self.note(last);
        Ok(())
    }

    /// Begins or continues a copy of the database in `path`, and returns it when it is complete. An error abandons it.
    pub(crate) fn continue_rewrite(&mut self, path: &Path) -> io::Result<Option<Sealed>> {
        let mut rewrite = self.rewrite.take().map_or_else(|| Rewrite::begin(path, &self.tree), Ok)?;
        if rewrite.step(&self.tree)? {
            return rewrite.seal(&self.db).map(Some);
        }
        self.rewrite = Some(rewrite);
        Ok(None)
    }

    /// Continues on the files of a complete copy.
    pub(crate) fn replace_files(self, copy: Sealed, config: &StoreConfig, last: Revision) -> io::Result<Self> {
        let Self { db, tree, disk, generation, replicated, .. } = self;
        copy.commit()?;
        drop((tree, db, disk));
        let (db, disk) = reopen_sled(&config.path, config.cache_bytes, last)?;
        Ok(Self { tree: db.open_tree(tree_name(generation))?, db, disk, generation, replicated, rewrite: None })
    }

    /// Makes all writes durable.
    pub(crate) fn sync(&mut self) -> Result<(), WriteError> {
        self.disk.sync(&self.db)
    }

    /// Durably lowers the watermark, so that the database may go back to this revision without counting as damaged.
    pub(crate) fn lower_watermark(&mut self, last: Revision) -> Result<(), WriteError> {
        self.disk.sync_everything(last).map_err(WriteError::Fsync)
    }

    /// An empty tree for the users of the next generation.
    pub(crate) fn begin_generation(&mut self) -> Result<Tree, WriteError> {
        self.rewrite = None;
        let name = tree_name(self.generation + 1);
        // An interrupted attempt may have left this tree.
        self.db.drop_tree(&name)?;
        Ok(self.db.open_tree(&name)?)
    }

    /// Makes the filled tree of the next generation the current one, durably, and drops the old one.
    pub(crate) fn finish_generation(&mut self, tree: Tree, last: Revision) -> Result<(), WriteError> {
        // The new tree must be durable before the key that points to it.
        self.sync()?;
        self.db.insert(GENERATION_KEY, &(self.generation + 1).to_be_bytes())?;
        self.sync()?;
        self.note(last);
        self.generation += 1;
        let old = std::mem::replace(&mut self.tree, tree);
        // If this is interrupted, the next start drops the old tree.
        self.db.drop_tree(old.name())?;
        Ok(())
    }

    fn note(&mut self, last: Revision) {
        // This is not fatal: an old watermark only weakens the next check for lost data.
        if let Err(error) = self.disk.acknowledge(last) {
            tracing::warn!(%error, "could not update the user store's `last-revision` file");
        }
    }
}

fn tree_name(generation: u64) -> String {
    format!("users.{generation}")
}

/// Installs and opens the copy of a database that this process has just closed. `watermark` is its present one.
pub(crate) fn reopen_sled(path: &Path, cache_bytes: u64, watermark: Revision) -> io::Result<(Db, Disk)> {
    rewrite::install(path)?;
    let db = open_sled(path, cache_bytes).map_err(io::Error::other)?;
    let (mut disk, _) = Disk::open(path)?;
    disk.sync_everything(watermark)?;
    Ok((db, disk))
}

/// Opens sled's files, after it has cleaned up an interrupted rewrite. Waits up to [`LOCK_WAIT`] if another process holds the lock.
pub(crate) fn open_sled(path: &Path, cache_bytes: u64) -> Result<Db, OpenError> {
    let disk_error = |error: io::Error| OpenError::Disk { path: path.to_owned(), reason: error.to_string() };
    rewrite::recover(path).map_err(disk_error)?;
    // Periodic flushes are not needed: each commit is flushed before it is acknowledged, and sled cleans up as it
    // writes.
    let settings = sled::Config::default().path(path).cache_capacity(cache_bytes).flush_every_ms(None);
    let began = Instant::now();
    loop {
        // sled can panic on damaged files.
        let error = match catch_unwind(AssertUnwindSafe(|| settings.open())) {
            Ok(Ok(db)) => return rewrite::remove_partial(path).map(|()| db).map_err(disk_error),
            Ok(Err(error)) => error,
            Err(_) => {
                let reason = "the database panicked while it was reading its files, see the log".into();
                return Err(OpenError::Corrupt { path: path.to_owned(), reason });
            }
        };
        return Err(match error {
            sled::Error::Io(e) if e.to_string().contains("could not acquire lock") => {
                if began.elapsed() < LOCK_WAIT {
                    thread::sleep(Duration::from_millis(20));
                    continue;
                }
                OpenError::Locked { path: path.to_owned() }
            }
            sled::Error::Io(e) if e.kind() == io::ErrorKind::PermissionDenied => {
                OpenError::Directory { path: path.to_owned(), source: e }
            }
            sled::Error::Io(e) if !matches!(e.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::InvalidData) => {
                OpenError::Disk { path: path.to_owned(), reason: e.to_string() }
            }
            other => OpenError::Corrupt { path: path.to_owned(), reason: other.to_string() },
        });
    }
}

fn check_format(path: &Path, bytes: &[u8]) -> Result<(), OpenError> {
    match bytes.try_into().map(u32::from_be_bytes) {
        Ok(FORMAT | FORMAT_UNREPLICATED) => Ok(()),
        Ok(found) => Err(OpenError::Version { path: path.to_owned(), found, supported: FORMAT }),
        Err(_) => Err(OpenError::Foreign { path: path.to_owned() }),
    }
}

fn initialise(db: &Db, path: &Path) -> sled::Result<()> {
    let mut batch = Batch::default();
    batch.insert(FORMAT_KEY, &FORMAT_UNREPLICATED.to_be_bytes());
    batch.insert(GENERATION_KEY, &0u64.to_be_bytes());
    db.apply_batch(batch)?;
    db.flush()?;
    // The format must be durable before the watermark is created. With a watermark, a database without a format counts
    // as damaged.
    OpenOptions::new().write(true).open(path.join("db"))?.sync_all()?;
    Ok(())
}

fn read_all(tree: &Tree, path: &Path) -> Result<Contents, OpenError> {
    let mut contents = Contents { users: Users::new(), last: Revision(0), raft: None };
    for entry in tree.iter() {
        let (key, value) = entry.map_err(|error| OpenError::corrupt(path, error))?;
        contents.add(&key, &value).map_err(|error| OpenError::corrupt(path, error))?;
    }
    Ok(contents)
}

impl Contents {
    /// Adds an entry of the tree. The key of the last revision sorts before those of all records.
    fn add(&mut self, key: &[u8], value: &[u8]) -> Result<(), RecordError> {
        match key {
            codec::APPLIED => self.last = codec::decode_revision(value)?,
            codec::RAFT => self.raft = Some(value.to_vec()),
            _ => {
                let user = codec::decode(codec::username_in(key)?, value)?;
                if user.revision > self.last {
                    return Err(RecordError::AfterLastRevision { username: user.username, last: self.last });
                }
                self.users.insert(user.username.clone(), Account::new(Arc::new(user)));
            }
        }
        Ok(())
    }
}
