//! Encodes all users as a snapshot for another node.
//!
//! A snapshot starts with a header that has the last revision. The records follow in order of name, each as a
//! length-prefixed name and a length-prefixed record in its disk format. A zero length and the number of records end
//! it. The whole snapshot is in memory during a transfer, about 250 bytes per user.

use std::sync::Arc;

use ciqadamq_core::{DirectoryError, Revision, User, UserDirectory as _};

use super::error::SnapshotError;
use crate::{Snapshot, UserStore, codec};

const MAGIC: &[u8; 8] = b"ciqusr01";

/// All records of a snapshot.
pub(crate) fn encode(snapshot: Snapshot) -> Result<Vec<u8>, SnapshotError> {
    let mut bytes = MAGIC.to_vec();
    bytes.extend(snapshot.last_applied().0.to_be_bytes());
    let mut count = 0u64;
    for user in snapshot {
        let user = user?;
        put(&mut bytes, user.username.as_str().as_bytes());
        put(&mut bytes, &codec::encode(&user)?);
        count += 1;
    }
    put(&mut bytes, &[]);
    bytes.extend(count.to_be_bytes());
    Ok(bytes)
}

fn put(bytes: &mut Vec<u8>, part: &[u8]) {
    // Names and records are far shorter than 4 GiB.
    bytes.extend((part.len() as u32).to_be_bytes());
    bytes.extend(part);
}

/// An iterator that decodes the records of a received snapshot.
pub(crate) struct Records {
    received: Vec<u8>,
    at: usize,
    count: u64,
    over: bool,
}

/// Returns a received snapshot's last revision and its records.
pub(crate) fn decode(bytes: Vec<u8>) -> Result<(Revision, Records), SnapshotError> {
    let mut records = Records { received: bytes, at: 0, count: 0, over: false };
    if records.bytes(8)? != MAGIC {
        return Err(SnapshotError::Foreign);
    }
    let last = Revision(records.number()?);
    Ok((last, records))
}

/// Whether a received snapshot can be a later state of the store's own history. Anything that it dates to a revision
/// that the store has applied must be the same in the store.
pub(crate) fn continues(bytes: Vec<u8>, store: &UserStore) -> Result<bool, SnapshotError> {
    let applied = store.last_applied();
    let (last, records) = decode(bytes)?;
    for theirs in records {
        let theirs = theirs?;
        let own = store.get(theirs.username.as_str())?;
        let fits = match own {
            _ if theirs.valid_from > applied => true,
            Some(own) if theirs.revision > applied => own.valid_from == theirs.valid_from,
            own => own == Some(theirs),
        };
        if !fits {
            return Ok(false);
        }
    }
    Ok(last >= applied)
}

impl Records {
    fn bytes(&mut self, length: usize) -> Result<&[u8], SnapshotError> {
        let end = self.at.checked_add(length).filter(|end| *end <= self.received.len());
        let end = end.ok_or(SnapshotError::Truncated)?;
        let part = &self.received[self.at..end];
        self.at = end;
        Ok(part)
    }

    fn number(&mut self) -> Result<u64, SnapshotError> {
        let bytes = self.bytes(8)?.try_into().map_err(|_| SnapshotError::Truncated)?;
        Ok(u64::from_be_bytes(bytes))
    }

    fn part(&mut self) -> Result<&[u8], SnapshotError> {
        let length = self.bytes(4)?.try_into().map_err(|_| SnapshotError::Truncated)?;
        self.bytes(u32::from_be_bytes(length) as usize)
    }

    fn record(&mut self) -> Result<Option<User>, SnapshotError> {
        let name = self.part()?;
        if name.is_empty() {
            let count = self.count;
            return match self.number()? {
                expected if expected == count && self.at == self.received.len() => Ok(None),
                expected => Err(SnapshotError::Count { expected, found: count }),
            };
        }
        let name = codec::decode_username(name)?;
        self.count += 1;
        Ok(Some(codec::decode(name, self.part()?)?))
    }
}

impl Iterator for Records {
    type Item = Result<Arc<User>, DirectoryError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.over {
            return None;
        }
        match self.record() {
            Ok(Some(user)) => Some(Ok(Arc::new(user))),
            Ok(None) => {
                self.over = true;
                None
            }
            Err(error) => {
                self.over = true;
                Some(Err(DirectoryError { reason: error.to_string() }))
            }
        }
    }
}
