//! The backup file: a magic line, a version byte, and records.
//!
//! A record is its length (4 bytes, big endian) and a postcard body. The last one has the SHA-256 of all before it.

use ciqadamq_core::{PasswordHash, UserId, Username};
use ciqadamq_session_state::{BackupId, Saved, SavedExtra};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use thiserror::Error;

const MAGIC: &[u8] = b"ciqadamq backup\n";
/// The newest format version. Version 2 adds [`Record::Extra`]. From then on, format version N holds the items of
/// cluster version N + 1. A backup has the lowest version that can hold it, so that earlier releases can restore it.
const VERSION: u8 = 9;
/// Twice the largest MQTT packet.
const RECORD_BYTES_MAX: usize = 512 << 20;

/// The contents of a backup.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    /// Unix time in milliseconds.
    pub created_at: i64,
    /// Users.
    pub users: usize,
    /// Persistent sessions.
    pub sessions: usize,
    /// Messages in the queues of sessions and groups.
    pub queued: usize,
    /// Retained Messages. `None` if the session log did not keep them.
    pub retained: Option<usize>,
}

/// Why bytes are not a usable backup.
#[derive(Debug, PartialEq, Eq, Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum ArchiveError {
    #[error("not a ciqadamq backup; for a list of users, run `ciqadamq users import`")]
    Foreign,
    #[error("the backup has format version {0}, but this build reads up to version {VERSION}")]
    Version(u8),
    #[error("the backup is truncated")]
    Truncated,
    #[error("the backup is damaged: {0}")]
    Damaged(&'static str),
}

/// A file has its summary, users, items, extra items and end in this order.
#[derive(Serialize, Deserialize)]
pub(crate) enum Record {
    Summary(Summary),
    User(SavedUser),
    Item(Saved),
    End(BackupId),
    Extra(SavedExtra),
}

#[derive(Serialize, Deserialize)]
pub(crate) struct SavedUser {
    pub(crate) username: Username,
    pub(crate) userid: UserId,
    /// Includes the profile of a RabbitMQ user.
    pub(crate) password: PasswordHash,
    pub(crate) superuser: bool,
    pub(crate) admin: bool,
    pub(crate) disabled: bool,
}

pub(crate) struct Encoder {
    /// The caller takes these bytes as they accumulate.
    pub(crate) output: Vec<u8>,
    checksum: Sha256,
}

impl Encoder {
    /// Writes the header. `cluster_version` is the lowest cluster version that supports all items of the backup.
    pub(crate) fn new(cluster_version: u16) -> Self {
        let version = match cluster_version {
            ..=2 => 1,
            3 => 2,
            4 => 3,
            5 => 4,
            6 => 5,
            7 => 6,
            8 | 9 => 7,
            10.. => VERSION,
        };
        let output = [MAGIC, &[version]].concat();
        Self { checksum: Sha256::new_with_prefix(&output), output }
    }

    pub(crate) fn push(&mut self, record: &Record) -> anyhow::Result<()> {
        let body = postcard::to_stdvec(record)?;
        for part in [&u32::try_from(body.len())?.to_be_bytes()[..], &body] {
            self.checksum.update(part);
            self.output.extend_from_slice(part);
        }
        Ok(())
    }

    pub(crate) fn finish(&mut self) -> anyhow::Result<()> {
        self.push(&Record::End(self.checksum.clone().finalize().into()))
    }
}

/// Reads a backup in pieces of any size.
#[derive(Default)]
pub struct Decoder {
    pending: Vec<u8>,
    /// `None` until the header is read.
    version: Option<u8>,
    checksum: Sha256,
    summary: Summary,
    end: Option<BackupId>,
}

impl Decoder {
    /// Checks the next bytes.
    pub fn check(&mut self, bytes: &[u8]) -> Result<(), ArchiveError> {
        self.decode(bytes).map(drop)
    }

    /// The checksum and contents, if the bytes so far are a complete backup.
    pub fn finish(&self) -> Result<(BackupId, Summary), ArchiveError> {
        Ok((self.end.ok_or(ArchiveError::Truncated)?, self.summary))
    }

    /// The cluster version that a restore needs, as far as the bytes so far tell.
    pub(crate) fn cluster_version(&self) -> u16 {
        self.version.filter(|version| *version > 1).map_or(1, |version| u16::from(version) + 1)
    }

    /// Returns the records that these bytes complete.
    pub(crate) fn decode(&mut self, bytes: &[u8]) -> Result<Vec<Record>, ArchiveError> {
        self.pending.extend_from_slice(bytes);
        let mut records = Vec::new();
        if self.version.is_none() {
            match self.pending.get(MAGIC.len()) {
                _ if self.pending.iter().zip(MAGIC).any(|(found, wanted)| found != wanted) => {
                    return Err(ArchiveError::Foreign);
                }
                None => return Ok(records),
                Some(&version @ 1..=VERSION) => self.version = Some(version),
                Some(&other) => return Err(ArchiveError::Version(other)),
            }
            self.checksum.update(self.pending.drain(..=MAGIC.len()));
        }
        let mut rest = &self.pending[..];
        while let Some((head, tail)) = rest.split_first_chunk::<4>().filter(|_| self.end.is_none()) {
            let length = u32::from_be_bytes(*head) as usize;
            if length > RECORD_BYTES_MAX {
                return Err(ArchiveError::Damaged("a record is too long"));
            }
            let Some((body, tail)) = tail.split_at_checked(length) else {
                // A damaged length would make the decoder collect much of the file. A look at each doubling limits the work.
                let has_doubled = tail.len().checked_ilog2() > tail.len().saturating_sub(bytes.len()).checked_ilog2();
                if has_doubled && matches!(postcard::take_from_bytes::<Record>(tail), Ok((_, [_, ..]))) {
                    return Err(ArchiveError::Damaged("a record is shorter than its length"));
                }
                break;
            };
            let Ok((record, [])) = postcard::take_from_bytes(body) else {
                return Err(ArchiveError::Damaged("a record is malformed"));
            };
            match record {
                Record::Summary(summary) => self.summary = summary,
                Record::End(id) if id == BackupId::from(self.checksum.clone().finalize()) => self.end = Some(id),
                Record::End(_) => return Err(ArchiveError::Damaged("wrong checksum")),
                Record::User(_) | Record::Item(_) | Record::Extra(_) => {}
            }
            self.checksum.update(head);
            self.checksum.update(body);
            records.push(record);
            rest = tail;
        }
        if self.end.is_some() && !rest.is_empty() {
            return Err(ArchiveError::Damaged("bytes follow its end"));
        }
        let used = self.pending.len() - rest.len();
        self.pending.drain(..used);
        Ok(records)
    }
}

#[cfg(test)]
mod tests {
    use ciqadamq_session_state::PayloadId;

    use super::*;

    fn read(bytes: &[u8], piece: usize) -> Result<usize, ArchiveError> {
        let mut decoder = Decoder::default();
        bytes.chunks(piece).try_for_each(|bytes| decoder.check(bytes))?;
        Ok(decoder.finish()?.1.queued)
    }

    #[test]
    fn every_truncation_and_every_changed_bit_is_detected() {
        let mut encoder = Encoder::new(1);
        encoder.push(&Record::Summary(Summary { queued: 1, ..Summary::default() })).unwrap();
        encoder.push(&Record::Item(Saved::Content(PayloadId(1), 5, b"hello"[..].into()))).unwrap();
        encoder.finish().unwrap();
        let good = encoder.output;
        for at in 0..good.len() {
            assert_eq!(read(&good, at + 1), Ok(1));
            assert_eq!(read(&good[..at], 7), Err(ArchiveError::Truncated));
            for bit in 0..8 {
                let mut bad = good.clone();
                bad[at] ^= 1 << bit;
                assert!(read(&bad, 7).is_err(), "byte {at}, bit {bit}");
            }
        }
        assert!(read(&[&good[..], b"\n"].concat(), 7).is_err());
        assert_eq!(read(&[MAGIC, &[VERSION + 1]].concat(), 7), Err(ArchiveError::Version(VERSION + 1)));
    }

    #[test]
    fn a_damaged_length_is_found_before_the_rest_of_the_file_is_collected() {
        let mut encoder = Encoder::new(1);
        for id in 0..100 {
            encoder.push(&Record::Item(Saved::Content(PayloadId(id), 10_000, vec![7; 10_000][..].into()))).unwrap();
        }
        encoder.finish().unwrap();
        assert_eq!(read(&encoder.output, 1000), Ok(0));

        // The first record now claims 256 MiB.
        encoder.output[MAGIC.len() + 1] = 0x10;
        let damaged = ArchiveError::Damaged("a record is shorter than its length");
        assert_eq!(read(&encoder.output[..30_000], 1000), Err(damaged));
    }
}
