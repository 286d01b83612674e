//! The formats of entries, proposals and snapshots: a tag, the version, the raft group, and a postcard body.
//!
//! Checksums are the job of the storage and the transport.

use serde::Serialize;
use serde::de::DeserializeOwned;
use thiserror::Error;

use crate::routes::Subscriber;
use crate::state::{Data, Index, Timer};
use crate::{Change, Entry, LATEST_VERSION, Options, RaftGroupId, Record, SessionIdentity, State, VersionedEntry};

/// The format of [`Entry`] and [`Record`]. See [`LATEST_VERSION`] for the current one.
pub const FORMAT_VERSION: u16 = 1;

type Tag = [u8; 4];
const ENTRY: Tag = *b"CQSE";
const RECORDS: Tag = *b"CQSR";
const SNAPSHOT: Tag = *b"CQSS";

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
        let Self { version, leader, time, limits, changes } = self;
        match *version {
            FORMAT_VERSION => encode(ENTRY, *version, group, (leader, time, limits, records(changes)?)),
            LATEST_VERSION => encode(ENTRY, *version, group, (leader, time, limits, changes)),
            unknown => Err(EncodingError::Version(unknown)),
        }
    }

    /// Decodes an entry of this group.
    pub fn decode(group: RaftGroupId, bytes: &[u8]) -> Result<Self, EncodingError> {
        let (version, body) = split(ENTRY, group, bytes)?;
        if version == FORMAT_VERSION {
            let Entry { leader, time, limits, records } = decode(body)?;
            return Ok(Self { version, leader, time, limits, changes: records.into_iter().map(Into::into).collect() });
        }
        let (leader, time, limits, changes) = decode(body)?;
        Ok(Self { version, leader, time, limits, changes })
    }

    /// The version of an encoded entry.
    pub fn version_of(group: RaftGroupId, bytes: &[u8]) -> Result<u16, EncodingError> {
        split(ENTRY, group, bytes).map(|(version, _)| version)
    }
}

impl Change {
    /// Encodes changes in this version, for the way to the leader.
    pub fn encode_all(group: RaftGroupId, version: u16, changes: &[Self]) -> Result<Vec<u8>, EncodingError> {
        match version {
            FORMAT_VERSION => encode(RECORDS, version, group, records(changes)?),
            LATEST_VERSION => encode(RECORDS, version, group, changes),
            unknown => Err(EncodingError::Version(unknown)),
        }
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
        match &self.data.history {
            None => encode(SNAPSHOT, self.version(), group, &self.data),
            Some(history) => encode(SNAPSHOT, self.version(), group, (&self.data, history)),
        }
    }

    /// Decodes a snapshot of this group. Call [`crate::Node::installed`] if it replaces a running replica.
    pub fn decode(group: RaftGroupId, bytes: &[u8]) -> Result<Self, EncodingError> {
        let mut data = match split(SNAPSHOT, group, bytes)? {
            (FORMAT_VERSION, body) => decode(body)?,
            (_, body) => decode(body).map(|(data, history)| Data { history: Some(history), ..data })?,
        };
        let index = rebuild(&mut data).ok_or(EncodingError::Damaged("a shared subscription has no group"))?;
        Ok(Self { data, index })
    }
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
    if !(FORMAT_VERSION..=LATEST_VERSION).contains(&version) {
        return Err(EncodingError::Version(version));
    }
    if found != group {
        return Err(EncodingError::Group(found));
    }
    Ok((version, body))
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

fn rebuild(data: &mut Data) -> Option<Index> {
    let mut index = Index::default();
    for (id, share) in &mut data.shares {
        index.shares.insert(share.key.clone(), *id);
        index.routes.insert(&share.key.filter, Subscriber::Share(*id), Options::default());
        index.set_timer(Timer::Share(*id), share.deadline(), &mut share.timer);
        share.backlog.items().iter().for_each(|delivery| index.payloads.hold(delivery.payload, delivery.size));
    }
    for session in data.sessions.values_mut() {
        if let Some(link) = &mut session.link {
            link.identity = SessionIdentity::new(&session.client_id, &session.owner);
        }
        index.add_session(session);
        for subscription in session.subscriptions.clone() {
            if subscription.key.share.is_some() {
                let id = *index.shares.get(&subscription.key)?;
                data.shares.get_mut(&id)?.add(id, session, subscription.options);
            } else {
                index.routes.insert(&subscription.key.filter, session.subscriber(), subscription.options);
            }
        }
        for delivery in session.in_flight().map(|(_, delivery)| delivery).chain(session.backlog.items()) {
            index.payloads.hold(delivery.payload, delivery.size);
        }
        session.will.inspect(|(payload, _)| index.payloads.hold(*payload, 0));
    }
    for (client_id, will) in &data.wills {
        index.payloads.hold(will.payload, 0);
        index.timers.insert((will.retry_at, Timer::Will(client_id.clone())));
    }
    data.retained.iter().for_each(|(topic, retained)| index.add_retained(topic, retained));
    data.migration.messages.values().for_each(|delivery| index.payloads.hold(delivery.payload, delivery.size));
    data.restore
        .iter()
        .flat_map(|restore| restore.payloads.values())
        .for_each(|(id, size)| index.payloads.hold(*id, *size));
    index.timers.extend(data.revocations.iter().map(|(user, (_, until))| (*until, Timer::Revocation(user.clone()))));
    Some(index)
}
