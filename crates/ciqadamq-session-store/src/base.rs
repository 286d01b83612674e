//! The *base*: the sled database into which checkpoints move the log's contents.
//!
//! A checkpoint writes all changes since the last one, and then records the offset from which the log must be replayed.
//! The log exists for speed: sled takes twice as long to commit 64 messages, and most messages are acknowledged before
//! any checkpoint.

#[cfg(feature = "compat")]
mod writing;

use std::collections::HashSet;
use std::ffi::OsString;
use std::fs::{self, OpenOptions};
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use sled::Db;

use crate::journal::sync_dir;
use crate::records::{Heard, MessageId, SessionState};
use crate::state::{Key, Place, State, Stored};
use crate::wire::{Put, Take};

#[cfg(feature = "compat")]
pub(crate) use writing::value;

/// Version of keys and values.
const FORMAT: u32 = 2;
const META: &[u8] = b"meta";

/// The store's metadata, which is one record in sled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Meta {
    /// A random id that distinguishes this store's log from others.
    pub(crate) store: u64,
    /// The log offset from which sled may lack changes.
    pub(crate) replay_from: u64,
    /// A segment exists at `replay_from`, so a missing one means damage and not a first start.
    pub(crate) has_log: bool,
    /// The next session and message numbers to assign.
    pub(crate) next_session: u64,
    pub(crate) next_message: u64,
}

/// Why sled could not be opened, read or written.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BaseError {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("{0}")]
    Corrupt(String),
    #[error("it is open in another process")]
    Locked,
    #[error("its format is {0}, this version reads {FORMAT}")]
    Version(u32),
}

impl From<sled::Error> for BaseError {
    fn from(error: sled::Error) -> Self {
        match error {
            sled::Error::Io(e) if e.to_string().contains("could not acquire lock") => Self::Locked,
            sled::Error::Io(e) if !matches!(e.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::InvalidData) => {
                Self::Io(e)
            }
            other => Self::Corrupt(other.to_string()),
        }
    }
}

/// An open sled.
pub(crate) struct Base {
    db: Db,
    path: PathBuf,
    /// The files in `blobs` that have been synced. sled never changes them, so one sync is enough.
    synced: Mutex<HashSet<OsString>>,
    /// see [`is_broken`](Self::is_broken)
    broken: AtomicBool,
}

impl Base {
    /// Opens or creates the database.
    pub(crate) fn open(path: &Path, cache_bytes: u64) -> Result<Self, BaseError> {
        let settings = sled::Config::default()
            .path(path)
            .cache_capacity(cache_bytes)
            .flush_every_ms(None)
            .mode(sled::Mode::LowSpace);
        // sled can panic on damaged files.
        let opened = catch_unwind(AssertUnwindSafe(|| settings.open()));
        let db = opened.map_err(|_| BaseError::Corrupt("sled panicked while it was reading its files".into()))??;
        Ok(Self { db, path: path.to_owned(), synced: Mutex::default(), broken: AtomicBool::new(false) })
    }

    pub(crate) fn break_down(&self) {
        self.broken.store(true, Ordering::Release);
    }

    fn written<T>(&self, outcome: sled::Result<T>) -> Result<T, BaseError> {
        Ok(outcome.inspect_err(|_| self.break_down())?)
    }

    /// The metadata, or `None` in a new database.
    pub(crate) fn meta(&self) -> Result<Option<Meta>, BaseError> {
        let Some(bytes) = self.db.get(META)? else { return Ok(None) };
        let mut from = Take::new(&bytes);
        let malformed = |_| BaseError::Corrupt("its note about the whole is malformed".into());
        match from.u32().map_err(malformed)? {
            FORMAT => {}
            other => return Err(BaseError::Version(other)),
        }
        let mut number = || from.u64().map_err(malformed);
        let (store, replay_from, next_session, next_message) = (number()?, number()?, number()?, number()?);
        // Earlier builds did not write this flag. An offset above 0 implies it, because a checkpoint starts a segment
        // before it records the offset.
        let has_log = from.u8().map_or(replay_from > 0, |has_log| has_log != 0);
        Ok(Some(Meta { store, replay_from, has_log, next_session, next_message }))
    }

    /// Whether the database is empty, without even its metadata.
    pub(crate) fn is_empty(&self) -> bool {
        self.db.is_empty()
    }

    /// Loads all records into `state`. Of a message it loads only the size and the expiry.
    pub(crate) fn load(&self, state: &mut State) -> Result<(), BaseError> {
        let malformed = |key: &[u8]| BaseError::Corrupt(format!("the record {key:?} is malformed"));
        for entry in self.db.iter() {
            let (key, value) = entry?;
            match decode_key(&key) {
                Some(Key::Session(no)) => {
                    let session = SessionState::decode(&value).map_err(|_| malformed(&key))?;
                    state.next_session = state.next_session.max(no + 1);
                    state.sessions.insert(no, session);
                }
                Some(Key::Message(id)) => {
                    state.next_message = state.next_message.max(id + 1);
                    state.messages.insert(id, stored(&value).ok_or_else(|| malformed(&key))?);
                }
                Some(Key::Retained(topic)) => {
                    state.retained.insert(topic, stored(&value).ok_or_else(|| malformed(&key))?);
                }
                Some(Key::Heard(node)) => {
                    state.heard.insert(node, Heard::decode(&value).map_err(|_| malformed(&key))?);
                }
                None if *key == *META => {}
                None => return Err(malformed(&key)),
            }
        }
        Ok(())
    }

    /// The bytes of a message or Retained Message.
    pub(crate) fn message(&self, key: &Key) -> Result<Vec<u8>, BaseError> {
        let value = self.db.get(encode_key(key))?.ok_or_else(|| BaseError::Corrupt(format!("it lacks {key:?}")))?;
        Ok(value.get(8..).unwrap_or_default().to_vec())
    }

    /// Syncs all writes, and then durably stores `meta`, which moves the start of the replay.
    pub(crate) fn finish(&self, meta: Meta) -> Result<(), BaseError> {
        self.sync()?;
        let mut note = Vec::new();
        note.u32(FORMAT);
        [meta.store, meta.replay_from, meta.next_session, meta.next_message].iter().for_each(|n| note.u64(*n));
        note.u8(meta.has_log.into());
        self.written(self.db.insert(META, note))?;
        self.sync()
    }

    /// Makes all writes durable. sled's flush omits the files of large values. On Linux it also ends in
    /// `sync_file_range`, which neither commits the file's new size nor empties the drive's cache.
    fn sync(&self) -> Result<(), BaseError> {
        #[cfg(test)]
        crate::trial::step(&self.path)?;
        // Sync blobs before the flush writes pointers to them, and again because the flush can create more.
        self.sync_blobs()?;
        self.written(self.db.flush())?;
        self.sync_blobs()?;
        if cfg!(target_os = "linux") {
            OpenOptions::new().read(true).write(true).open(self.path.join("db"))?.sync_data()?;
        }
        Ok(())
    }

    /// sled writes a value larger than a quarter of a segment to its own file, and syncs neither the file nor the
    /// directory.
    fn sync_blobs(&self) -> io::Result<()> {
        let dir = self.path.join("blobs");
        let mut synced = self.synced.lock();
        let (mut there, mut is_new) = (HashSet::new(), false);
        for entry in fs::read_dir(&dir)? {
            let name = entry?.file_name();
            if !synced.contains(&name) {
                match OpenOptions::new().read(true).write(true).open(dir.join(&name)) {
                    Ok(file) => file.sync_all()?,
                    // sled has removed the blob meanwhile, because its page was rewritten.
                    Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                    Err(error) => return Err(error),
                }
                is_new = true;
            }
            there.insert(name);
        }
        if is_new {
            sync_dir(&dir)?;
        }
        *synced = there;
        Ok(())
    }
}

fn stored(value: &[u8]) -> Option<Stored> {
    let expires_at = Take::new(value).i64().ok()?;
    Some(Stored { place: Place::Base, len: (value.len() - 8) as u32, owed: 0, expires_at, in_base: true })
}

fn encode_key(key: &Key) -> Vec<u8> {
    let mut out = Vec::with_capacity(9);
    match key {
        Key::Session(no) => {
            out.push(b's');
            out.extend_from_slice(&no.to_be_bytes());
        }
        Key::Message(id) => {
            out.push(b'm');
            // Big endian, so that consecutive messages are stored next to each other.
            out.extend_from_slice(&MessageId::to_be_bytes(*id));
        }
        Key::Retained(topic) => {
            out.push(b'r');
            out.extend_from_slice(topic.as_bytes());
        }
        Key::Heard(node) => {
            out.push(b'h');
            out.extend_from_slice(&node.to_be_bytes());
        }
    }
    out
}

fn decode_key(key: &[u8]) -> Option<Key> {
    let (kind, rest) = key.split_first()?;
    let number = || Some(u64::from_be_bytes(rest.try_into().ok()?));
    match kind {
        b's' => number().map(Key::Session),
        b'h' => number().map(Key::Heard),
        // The key `meta` also starts with `m`, but is too short to parse as a number.
        b'm' => number().map(Key::Message),
        b'r' => Some(Key::Retained(String::from_utf8(rest.to_vec()).ok()?)),
        _ => None,
    }
}

#[cfg(test)]
#[cfg(feature = "compat")]
mod tests;
