//! The *base*: the sled database into which checkpoints have moved the log's contents.
//!
//! A checkpoint wrote all changes since the last one, and then recorded the offset from which the log must be replayed.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

use sled::Db;

use crate::error::Fault;
use crate::records::{Heard, MessageId, SessionNo, SessionState};
use crate::state::{Place, State, Stored};
use crate::wire::Take;

/// Version of keys and values.
const FORMAT: u32 = 2;
const META: &[u8] = b"meta";
const CACHE_BYTES: u64 = 16 << 20;

/// A key of sled.
#[derive(Debug)]
pub(crate) enum Key {
    Session(SessionNo),
    Message(MessageId),
    Retained(String),
    /// The receipts for one node.
    Heard(u64),
}

/// The store's metadata, which is one record in sled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Meta {
    /// A random id that distinguishes this store's log from others.
    pub(crate) store: u64,
    /// The log offset from which sled may lack changes.
    pub(crate) replay_from: u64,
    /// A segment exists at `replay_from`, so a missing one means damage and not a first start.
    pub(crate) has_log: bool,
}

/// An open sled.
pub(crate) struct Base {
    db: Db,
}

impl Base {
    pub(crate) fn open(path: &Path) -> Result<Self, Fault> {
        let settings = sled::Config::default()
            .path(path)
            .cache_capacity(CACHE_BYTES)
            .flush_every_ms(None)
            .mode(sled::Mode::LowSpace);
        // sled can panic on damaged files.
        let opened = catch_unwind(AssertUnwindSafe(|| settings.open()));
        let db = opened.map_err(|_| Fault::Corrupt("sled panicked while it was reading its files".into()))??;
        Ok(Self { db })
    }

    /// The metadata, or `None` in a new database.
    pub(crate) fn meta(&self) -> Result<Option<Meta>, Fault> {
        let Some(bytes) = self.db.get(META)? else { return Ok(None) };
        let mut from = Take::new(&bytes);
        let malformed = |_| Fault::Corrupt("its note about the whole is malformed".into());
        match from.u32().map_err(malformed)? {
            FORMAT => {}
            other => return Err(Fault::Version(format!("its format is {other}, this version reads {FORMAT}"))),
        }
        let mut number = || from.u64().map_err(malformed);
        let (store, replay_from, _next_session, _next_message) = (number()?, number()?, number()?, number()?);
        // Earlier builds did not write this flag. An offset above 0 implies it, because a checkpoint starts a segment
        // before it records the offset.
        let has_log = from.u8().map_or(replay_from > 0, |has_log| has_log != 0);
        Ok(Some(Meta { store, replay_from, has_log }))
    }

    /// Whether the database is empty, without even its metadata.
    pub(crate) fn is_empty(&self) -> bool {
        self.db.is_empty()
    }

    /// Loads all records into `state`. Of a message it loads only the expiry.
    pub(crate) fn load(&self, state: &mut State) -> Result<(), Fault> {
        let malformed = |key: &[u8]| Fault::Corrupt(format!("the record {key:?} is malformed"));
        for entry in self.db.iter() {
            let (key, value) = entry?;
            match decode_key(&key) {
                Some(Key::Session(no)) => {
                    let session = SessionState::decode(&value).map_err(|_| malformed(&key))?;
                    state.sessions.insert(no, session);
                }
                Some(Key::Message(id)) => {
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
    pub(crate) fn message(&self, key: &Key) -> Result<Vec<u8>, Fault> {
        let value = self.db.get(encode_key(key))?.ok_or_else(|| Fault::Corrupt(format!("it lacks {key:?}")))?;
        Ok(value.get(8..).unwrap_or_default().to_vec())
    }
}

fn stored(value: &[u8]) -> Option<Stored> {
    let expires_at = Take::new(value).i64().ok()?;
    Some(Stored { place: Place::Base, expires_at })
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
