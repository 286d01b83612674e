//! A handle to one payload, and the reports of handles that could not be read.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use ciqadamq_consensus::runtime::blocking;
use ciqadamq_session_state::{Blob, PayloadId};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::segment::Record;
use crate::error::{damaged, is_damage};
use crate::store::disk::Faults;

const REPAIR_WAIT: Duration = Duration::from_secs(10);
/// The pause before a read is repeated after an I/O error.
const READ_AGAIN_AFTER: Duration = Duration::from_millis(200);

/// A handle to stored content. It stays valid after the content is released or its segment is compacted.
#[derive(Clone)]
pub struct Payload(pub(super) Place);

#[derive(Clone)]
pub(super) enum Place {
    Memory(Blob),
    File(Record),
    Missing(PayloadId, Arc<Faults>),
}

impl Payload {
    /// The content, if it is in memory.
    pub fn cached(&self) -> Option<Blob> {
        match &self.0 {
            Place::Memory(blob) => Some(blob.clone()),
            Place::File(..) | Place::Missing(..) => None,
        }
    }

    /// The content. May block for the disk. The log learns of a failure, and tries to repair the payload.
    ///
    /// Only an error of the kind [`io::ErrorKind::InvalidData`] means that the content is damaged.
    pub fn read(&self) -> io::Result<Blob> {
        match &self.0 {
            Place::Memory(blob) => Ok(blob.clone()),
            Place::File(record) => record.content(),
            Place::Missing(..) => Err(unrepaired()),
        }
    }

    /// A part of the content. May block for the disk.
    ///
    /// A record has one checksum, so the caller must verify the part itself. After a failure or a mismatch it calls
    /// [`Self::read`], which reports the damage.
    pub fn read_unverified(&self, range: Range<usize>) -> io::Result<Vec<u8>> {
        match &self.0 {
            Place::Memory(blob) => blob.0.get(range).map(<[u8]>::to_vec).ok_or(io::ErrorKind::InvalidInput.into()),
            Place::File(record) => record.part(range),
            Place::Missing(..) => Err(unrepaired()),
        }
    }

    /// Like [`Self::read_unverified`], but returns `None` instead of failing or of waiting for the disk.
    pub fn try_read_unverified(&self, range: Range<usize>) -> Option<Vec<u8>> {
        match &self.0 {
            Place::File(record) => record.try_part(range),
            Place::Memory(_) | Place::Missing(..) => self.read_unverified(range).ok(),
        }
    }

    /// The content after [`Self::read`] has failed, within 10 s. For damaged content it waits for one attempt to fetch
    /// another node's copy. After an I/O error it also reads again until the time is over.
    pub async fn repaired(&self) -> io::Result<Blob> {
        let mut failure = io::Error::new(io::ErrorKind::TimedOut, "a stored message could not be read in time");
        let attempts = async {
            loop {
                match self.read_again().await {
                    Err(error) if !is_damage(&error) => failure = error,
                    result => return result,
                }
                sleep(READ_AGAIN_AFTER).await;
            }
        };
        timeout(REPAIR_WAIT, attempts).await.unwrap_or(Err(failure))
    }

    /// Reads once more, and then waits for one attempt to repair the payload.
    async fn read_again(&self) -> io::Result<Blob> {
        let payload = self.clone();
        let read = blocking(move || payload.read()).await;
        let copy = match &self.0 {
            Place::File(record) if read.is_err() => record.faults().unreadable.ask_for(record.id()),
            Place::Missing(id, faults) => faults.unreadable.ask_for(*id),
            Place::File(_) | Place::Memory(_) => return read,
        };
        copy.await.or(read)
    }

    /// The memory that the content takes once it is read, to within a few bytes. 0 if this node has no copy.
    pub fn size(&self) -> usize {
        match &self.0 {
            Place::Memory(blob) => blob.0.len(),
            Place::File(record) => record.size(),
            Place::Missing(..) => 0,
        }
    }

    pub(super) fn in_memory(blob: Blob) -> Self {
        Self(Place::Memory(blob))
    }

    pub(super) fn missing(id: PayloadId, faults: &Arc<Faults>) -> Self {
        Self(Place::Missing(id, faults.clone()))
    }
}

/// Payloads, each with the readers that wait for its content.
pub(crate) type Readers = BTreeMap<PayloadId, Vec<oneshot::Sender<Blob>>>;

/// The payloads that could not be read. A handle may be old, so a report does not prove that the store is damaged.
#[derive(Default)]
pub(crate) struct Reports(Mutex<Readers>);

impl Reports {
    pub(crate) fn take(&self) -> Readers {
        std::mem::take(&mut self.0.lock())
    }

    pub(super) fn add(&self, id: PayloadId) {
        self.0.lock().entry(id).or_default();
    }

    fn ask_for(&self, id: PayloadId) -> oneshot::Receiver<Blob> {
        let (sender, receiver) = oneshot::channel();
        let mut reports = self.0.lock();
        let readers = reports.entry(id).or_default();
        readers.retain(|reader| !reader.is_closed());
        readers.push(sender);
        receiver
    }
}

fn unrepaired() -> io::Error {
    damaged("a stored message is damaged, and no other node has supplied a copy")
}
