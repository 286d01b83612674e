//! The formats of entries, proposals and snapshots: a tag, the version, the raft group, and a postcard body.
//!
//! Checksums are the job of the storage and the transport.

use std::io::{self, Read, Write};

use serde::Serialize;
use serde::de::DeserializeOwned;
use thiserror::Error;

use super::io::{Bytes, ReadFlavor, WriteFlavor};
use super::snapshot::{Body, decode_snapshot};
use crate::rules::Rules;
use crate::state::{Data, Index};
use crate::{Blob, Change, Entry, LATEST_VERSION, Limits, RaftGroupId, Record, State, VersionedEntry};

/// The format of [`Entry`] and [`Record`]. See [`LATEST_VERSION`] for the current one.
pub const FORMAT_VERSION: u16 = 1;

pub(super) type Tag = [u8; 4];
const ENTRY: Tag = *b"CQSE";
const RECORDS: Tag = *b"CQSR";
pub(super) const SNAPSHOT: Tag = *b"CQSS";

/// Why bytes could not be encoded or decoded.
#[derive(Debug, PartialEq, Eq, Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum EncodingError {
    #[error("session data has format version {0}, but this build reads up to version {LATEST_VERSION}")]
    Version(u16),
    #[error("session data belongs to raft group {}", .0.0)]
    Group(RaftGroupId),
    #[error("session data is damaged: {0}")]
    Damaged(&'static str),
    #[error("session data is malformed")]
    Malformed(#[from] postcard::Error),
}

impl Entry {
    /// Encodes the entry for the log.
    pub fn encode(&self, group: RaftGroupId) -> Result<Vec<u8>, EncodingError> {
        encode(ENTRY, FORMAT_VERSION, group, self)
    }

    /// Decodes an entry of this group.
    pub fn decode(group: RaftGroupId, bytes: &[u8]) -> Result<Self, EncodingError> {
        decode_first_version(ENTRY, group, bytes)
    }
}

impl Record {
    /// Encodes records for the way to the leader.
    pub fn encode_all(group: RaftGroupId, records: &[Self]) -> Result<Vec<u8>, EncodingError> {
        encode(RECORDS, FORMAT_VERSION, group, records)
    }

    /// Decodes records for this group.
    pub fn decode_all(group: RaftGroupId, bytes: &[u8]) -> Result<Vec<Self>, EncodingError> {
        decode_first_version(RECORDS, group, bytes)
    }

    /// The bytes that the record adds to an entry.
    pub fn encoded_len(&self) -> usize {
        // Counting fails only for a sequence of unknown length, and a record has none.
        postcard::serialize_with_flavor(self, postcard::ser_flavors::Size::default()).unwrap_or_default()
    }
}

impl VersionedEntry {
    /// Encodes the entry for the log, in its version.
    pub fn encode(&self, group: RaftGroupId) -> Result<Vec<u8>, EncodingError> {
        self.encode_into(group, Vec::new())
    }

    fn encode_into(&self, group: RaftGroupId, output: Vec<u8>) -> Result<Vec<u8>, EncodingError> {
        let Self { version, leader, time, limits, changes } = self;
        let head = (ENTRY, version, group, leader, time, limits);
        Ok(match *version {
            FORMAT_VERSION => postcard::serialize_with_flavor(&(head, records(changes)?), Bytes(output))?,
            2..=LATEST_VERSION if Rules::of(*version).has_memory_limit => {
                let body = (head, within(*version, changes)?, limits.store_memory);
                postcard::serialize_with_flavor(&body, Bytes(output))?
            }
            2..=LATEST_VERSION => postcard::serialize_with_flavor(&(head, within(*version, changes)?), Bytes(output))?,
            unknown => return Err(EncodingError::Version(unknown)),
        })
    }

    /// Decodes an entry of this group.
    pub fn decode(group: RaftGroupId, bytes: &[u8]) -> Result<Self, EncodingError> {
        let (version, body) = split(ENTRY, group, bytes)?;
        if version == FORMAT_VERSION {
            let Entry { leader, time, limits, records } = decode(body)?;
            return Ok(Self { version, leader, time, limits, changes: records.into_iter().map(Into::into).collect() });
        }
        let (leader, time, limits, changes): (_, _, _, Vec<Change>) = if Rules::of(version).has_memory_limit {
            let (leader, time, limits, changes, store_memory) = decode(body)?;
            (leader, time, Limits { store_memory, ..limits }, changes)
        } else {
            decode(body)?
        };
        within(version, &changes)?;
        Ok(Self { version, leader, time, limits, changes })
    }

    /// The version of an encoded entry.
    pub fn version_of(group: RaftGroupId, bytes: &[u8]) -> Result<u16, EncodingError> {
        split(ENTRY, group, bytes).map(|(version, _)| version)
    }
}

/// An entry and the checksum of its bytes. Preparing it needs no access to the state.
#[derive(Debug)]
pub struct PreparedEntry {
    pub(crate) entry: VersionedEntry,
    pub(crate) checksum: u32,
}

impl PreparedEntry {
    /// Decodes an entry of this group.
    pub fn decode(group: RaftGroupId, bytes: &[u8]) -> Result<Self, EncodingError> {
        Ok(Self { entry: VersionedEntry::decode(group, bytes)?, checksum: crc32fast::hash(bytes) })
    }

    /// Encodes an entry of about `len` bytes. Also returns what [`Self::decode`] would make of them.
    pub fn encode(entry: VersionedEntry, group: RaftGroupId, len: usize) -> Result<(Self, Blob), EncodingError> {
        /// Covers the head of the entry, and the identities of each change.
        const SLACK_BYTES: usize = 64;
        let bytes = entry.encode_into(group, Vec::with_capacity(len + SLACK_BYTES * (entry.changes.len() + 1)))?;
        let prepared = match entry.version {
            // The encoding of version 1 leaves the identities out.
            FORMAT_VERSION => Self::decode(group, &bytes)?,
            _ => Self { entry, checksum: crc32fast::hash(&bytes) },
        };
        debug_assert!(VersionedEntry::decode(group, &bytes).is_ok_and(|decoded| decoded == prepared.entry));
        Ok((prepared, Blob(bytes.into())))
    }
}

impl Change {
    /// Encodes changes in this version, for the way to the leader.
    pub fn encode_all(group: RaftGroupId, version: u16, changes: &[Self]) -> Result<Vec<u8>, EncodingError> {
        match version {
            FORMAT_VERSION => encode(RECORDS, version, group, records(changes)?),
            2..=LATEST_VERSION => encode(RECORDS, version, group, within(version, changes)?),
            unknown => Err(EncodingError::Version(unknown)),
        }
    }

    /// The bytes that the change adds to an entry, apart from the identities of a record.
    pub fn encoded_len(&self) -> usize {
        let len = || postcard::serialize_with_flavor(self, postcard::ser_flavors::Size::default()).unwrap_or_default();
        self.record().map_or_else(len, Record::encoded_len)
    }

    /// Decodes changes of any version for this group.
    pub fn decode_all(group: RaftGroupId, bytes: &[u8]) -> Result<Vec<Self>, EncodingError> {
        match split(RECORDS, group, bytes)? {
            (FORMAT_VERSION, body) => Ok(decode::<Vec<Record>>(body)?.into_iter().map(Into::into).collect()),
            (_, body) => decode(body),
        }
    }
}

impl State {
    /// Encodes a snapshot at [`State::applied`], in the version in force and without the [`State::payloads`].
    /// Equal states give equal bytes.
    pub fn encode(&self, group: RaftGroupId) -> Result<Vec<u8>, EncodingError> {
        encode(SNAPSHOT, self.version(), group, Body(&self.data))
    }

    /// A copy to encode while this state changes. Taking it copies one pointer for about a hundred sessions.
    pub fn snapshot(&self) -> Snapshot {
        Snapshot(self.data.clone())
    }

    /// Decodes a snapshot of this group. Call [`crate::Node::installed`] if it replaces a running replica.
    pub fn decode(group: RaftGroupId, mut bytes: &[u8]) -> Result<Self, EncodingError> {
        Self::decode_input(group, ReadFlavor::new(&mut bytes, &mut None))
    }

    /// Like [`Self::decode`], from a stream. An [`EncodingError`] has the kind `InvalidData`.
    pub fn read(group: RaftGroupId, mut source: impl Read) -> io::Result<Self> {
        let mut failure = None;
        let decoded = Self::decode_input(group, ReadFlavor::new(&mut source, &mut failure));
        failure.map_or(Ok(()), Err)?;
        decoded.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
    }

    fn decode_input(group: RaftGroupId, input: ReadFlavor<'_>) -> Result<Self, EncodingError> {
        Ok(Snapshot(decode_snapshot(group, input)?).into_state())
    }
}

/// The state at one index, without its indexes.
#[derive(Debug)]
pub struct Snapshot(Data);

impl Snapshot {
    /// Builds the indexes. The result shares each session with the original until one of them changes it.
    pub fn into_state(self) -> State {
        let index = Index::of(&self.0);
        State { data: self.0, index }
    }

    /// Writes the bytes of [`State::encode`] in pieces, so that they are never in memory as a whole.
    pub fn write(&self, group: RaftGroupId, output: impl Write) -> io::Result<()> {
        let mut failure = None;
        let flavor = WriteFlavor::new(output, &mut failure);
        let written =
            postcard::serialize_with_flavor(&(SNAPSHOT, self.0.rules.version(), group, Body(&self.0)), flavor);
        written.map_err(|error| failure.unwrap_or_else(|| io::Error::other(error)))
    }
}

/// Fails if a change needs a later version.
fn within(version: u16, changes: &[Change]) -> Result<&[Change], EncodingError> {
    let is_known = version == LATEST_VERSION || changes.iter().all(|change| change.decode().0 <= version);
    if is_known { Ok(changes) } else { Err(EncodingError::Damaged("a change needs a later version")) }
}

/// The changes as version 1 has them.
fn records(changes: &[Change]) -> Result<Vec<&Record>, EncodingError> {
    let records: Option<_> = changes.iter().map(Change::record).collect();
    records.ok_or(EncodingError::Damaged("version 1 cannot express a change"))
}

fn encode(tag: Tag, version: u16, group: RaftGroupId, body: impl Serialize) -> Result<Vec<u8>, EncodingError> {
    Ok(postcard::to_stdvec(&(tag, version, group, body))?)
}

/// Checks the header, and returns the version and the body.
fn split(tag: Tag, group: RaftGroupId, bytes: &[u8]) -> Result<(u16, &[u8]), EncodingError> {
    let bytes = bytes.strip_prefix(&tag).ok_or(EncodingError::Damaged("wrong tag"))?;
    let ((version, found), body) = postcard::take_from_bytes::<(u16, RaftGroupId)>(bytes)?;
    check_header(group, version, found).map(|()| (version, body))
}

pub(super) fn check_header(group: RaftGroupId, version: u16, found: RaftGroupId) -> Result<(), EncodingError> {
    if !(FORMAT_VERSION..=LATEST_VERSION).contains(&version) {
        return Err(EncodingError::Version(version));
    }
    if found == group { Ok(()) } else { Err(EncodingError::Group(found)) }
}

fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, EncodingError> {
    match postcard::take_from_bytes(body)? {
        (value, []) => Ok(value),
        _ => Err(EncodingError::Damaged("trailing bytes")),
    }
}

fn decode_first_version<T: DeserializeOwned>(tag: Tag, group: RaftGroupId, bytes: &[u8]) -> Result<T, EncodingError> {
    match split(tag, group, bytes)? {
        (FORMAT_VERSION, body) => decode(body),
        (later, _) => Err(EncodingError::Version(later)),
    }
}
