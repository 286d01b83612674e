//! Immutable files of payloads.

mod index;
mod records;

use std::io;
use std::sync::Arc;

use ciqadamq_consensus::runtime::random;
use ciqadamq_session_state::{Blob, PayloadId};

use self::index::{Index, Slot};
use super::disk::{Disk, DiskFile, PAYLOADS};
use super::format::{HEADER_BYTES, PIECE_BYTES, Tag, check_header, header};
use crate::error::is_damage;

const TAG: Tag = b"CQLP";
/// A segment takes no further payload at this size.
pub(crate) const SEGMENT_BYTES: u64 = 16 << 20;
/// A smaller segment has no table of contents, and is merged with a neighbour, which limits the number of files.
const SMALL_BYTES: u64 = 1 << 20;

/// A handle to stored content. It stays valid after the content is released or its segment is compacted.
#[derive(Clone)]
pub struct Payload(Place);

#[derive(Clone)]
enum Place {
    Memory(Blob),
    File(Arc<DiskFile>, Slot),
}

impl Payload {
    /// The content, if it is in memory.
    pub fn cached(&self) -> Option<Blob> {
        match &self.0 {
            Place::Memory(blob) => Some(blob.clone()),
            Place::File(..) => None,
        }
    }

    /// The content. May block for the disk. A failed read or a wrong checksum also tells the log of the damage.
    pub fn read(&self) -> io::Result<Blob> {
        match &self.0 {
            Place::Memory(blob) => Ok(blob.clone()),
            Place::File(file, slot) => {
                let read = file.read(slot.offset.into(), slot.len as usize).and_then(|record| {
                    let content = records::content(&record, slot.id);
                    content.map(Blob::from).ok_or_else(|| file.damaged(slot.offset.into(), "wrong checksum"))
                });
                read.inspect_err(|_| file.disk.faults.unreadable.lock().extend([slot.id]))
            }
        }
    }

    pub(crate) fn in_memory(blob: Blob) -> Self {
        Self(Place::Memory(blob))
    }
}

/// A file and its index.
#[derive(Clone)]
pub(crate) struct Segment {
    pub(super) number: u64,
    /// Without the table of contents.
    pub(super) bytes: u64,
    pub(super) live_bytes: u64,
    /// This process has written the payloads, or has compared them with their checksums.
    pub(super) is_verified: bool,
    file: Arc<DiskFile>,
    index: Index,
}

/// How to open the segments of a checkpoint.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Opening {
    /// Reads only the table of contents of a segment that has one. [`Segment::verify`] follows later.
    Quick,
    /// Verifies every payload. Like `Quick` it refuses a missing file, whose cause the operator may be able to undo.
    Verified,
    /// The same, but skips a segment that cannot be read at all.
    Salvage,
}

pub(super) fn name(dir: &str, number: u64) -> String {
    format!("{dir}/{number:016x}.seg")
}

impl Segment {
    /// Writes and syncs one segment with the first of these payloads.
    pub(super) fn write(
        disk: &Arc<Disk>,
        dir: &str,
        payloads: impl Iterator<Item = (PayloadId, Payload)>,
    ) -> io::Result<Self> {
        let number = random();
        let mut file = disk.create(name(dir, number))?;
        let mut slots = Vec::new();
        let mut piece = header(TAG);
        let mut written = 0;
        for (id, payload) in payloads {
            if piece.len() >= PIECE_BYTES {
                file.write(&piece, written)?;
                written += piece.len() as u64;
                piece.clear();
            }
            let start = piece.len();
            match payload.0 {
                Place::Memory(Blob(content)) => records::push(&mut piece, id, &content),
                // The record keeps its checksum, so damage neither stops a checkpoint nor is hidden by it.
                Place::File(file, slot) => {
                    let record = file.read(slot.offset.into(), slot.len as usize);
                    piece.append(&mut record.inspect_err(|_| file.disk.faults.unreadable.lock().extend([id]))?);
                }
            }
            slots.push(Slot { id, offset: (written + start as u64) as u32, len: (piece.len() - start) as u32 });
            if written + piece.len() as u64 >= SEGMENT_BYTES {
                break;
            }
        }
        let bytes = written + piece.len() as u64;
        if bytes >= SMALL_BYTES {
            records::push_contents(&mut piece, number, &slots);
        }
        file.write(&piece, written)?;
        file.sync()?;
        // A received segment is moved before anything reads it.
        file.name = name(PAYLOADS, number);
        Ok(Self::new(number, file, bytes, &slots))
    }

    /// Indexes the live payloads that are not known to be damaged. `None` if the file was skipped.
    pub(super) fn open(
        disk: &Arc<Disk>,
        number: u64,
        is_live: impl Fn(PayloadId) -> bool,
        opening: Opening,
    ) -> io::Result<Option<Self>> {
        match disk.open(name(PAYLOADS, number)).and_then(|file| Self::index(file, number, is_live, opening)) {
            Err(error) if is_damage(&error) && opening == Opening::Salvage => Ok(None),
            opened => opened.map(Some),
        }
    }

    /// Reads the whole file, and records the payloads that are damaged in the disk's faults.
    pub(crate) fn verify(&self) {
        let bytes = self.file.read_all().unwrap_or_default();
        for slot in self.index.live() {
            let record = bytes.get(slot.offset as usize..).and_then(|rest| rest.get(..slot.len as usize));
            if record.and_then(|record| records::content(record, slot.id)).is_none() {
                // The file may be unreadable only in part. A failed read records itself.
                drop(self.payload(slot).read());
            }
        }
    }

    pub(super) fn is_small(&self) -> bool {
        self.bytes < SMALL_BYTES
    }

    pub(super) fn last_id(&self) -> Option<PayloadId> {
        self.index.last_id()
    }

    pub(super) fn get(&self, id: PayloadId) -> Option<Payload> {
        self.index.get(id).map(|slot| self.payload(slot))
    }

    pub(super) fn live_ids(&self) -> impl Iterator<Item = PayloadId> {
        self.index.live().map(|slot| slot.id)
    }

    pub(super) fn into_live(self) -> impl Iterator<Item = (PayloadId, Payload)> {
        self.index.live().map(move |slot| (slot.id, self.payload(slot)))
    }

    /// Returns the bytes that became garbage.
    pub(super) fn release(&mut self, id: PayloadId) -> u64 {
        let bytes = self.index.release(id).map_or(0, |slot| slot.len.into());
        self.live_bytes -= bytes;
        bytes
    }

    fn index(file: DiskFile, number: u64, is_live: impl Fn(PayloadId) -> bool, opening: Opening) -> io::Result<Self> {
        // Each record has its own checksum, so only the header's version matters.
        if let Err(error) = check_header(&file, TAG)
            && !is_damage(&error)
        {
            return Err(error);
        }
        let len = file.len()?;
        if opening == Opening::Quick
            && let Some(mut slots) = records::read_contents(&file, len, number)
        {
            let bytes = slots.last().map_or(HEADER_BYTES as u64, |last| (last.offset + last.len).into());
            slots.retain(|slot| is_live(slot.id));
            return Ok(Self { is_verified: false, ..Self::new(number, file, bytes, &slots) });
        }
        let slots = records::scan(&file.read_all()?, is_live);
        Ok(Self::new(number, file, len, &slots))
    }

    fn new(number: u64, file: DiskFile, bytes: u64, slots: &[Slot]) -> Self {
        let live_bytes = slots.iter().map(|slot| u64::from(slot.len)).sum();
        Self { number, bytes, live_bytes, is_verified: true, file: Arc::new(file), index: Index::new(slots) }
    }

    fn payload(&self, slot: Slot) -> Payload {
        Payload(Place::File(self.file.clone(), slot))
    }
}
