//! Immutable files of payloads.

use std::io;
use std::sync::Arc;

use ciqadamq_consensus::runtime::random;
use ciqadamq_session_state::{Blob, PayloadId};

use super::disk::{Disk, DiskFile, PAYLOADS};
use super::format::{HEADER_BYTES, Tag, check_header, checksum, header, u32_at, u64_at};
use crate::error::is_damage;

const TAG: Tag = b"CQLP";
const HEAD_BYTES: usize = 16;
/// A segment takes no further payload at this size.
const SEGMENT_BYTES: usize = 16 << 20;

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
                    let content = content(&record).filter(|_| u64_at(&record, 0) == slot.id.0);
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

#[derive(Clone, Copy)]
struct Slot {
    id: PayloadId,
    offset: u32,
    /// Includes the head. 0 once the payload is released.
    len: u32,
}

/// A file and its index, in ascending order of identifiers.
#[derive(Clone)]
pub(crate) struct Segment {
    pub(super) number: u64,
    pub(super) bytes: u64,
    pub(super) live_bytes: u64,
    file: Arc<DiskFile>,
    /// Shared with the copy that a checkpoint reads, until a payload is released.
    slots: Arc<[Slot]>,
}

/// What to do about a segment that cannot be read at all.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Missing {
    /// The cause may be a mistake that the operator can undo.
    Refuse,
    Skip,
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
        let (mut bytes, mut slots) = (header(TAG), Vec::new());
        for (id, payload) in payloads {
            let offset = bytes.len();
            match payload.0 {
                Place::Memory(Blob(content)) => {
                    bytes.extend_from_slice(&id.0.to_le_bytes());
                    bytes.extend_from_slice(&(content.len() as u32).to_le_bytes());
                    bytes.extend_from_slice(&checksum(&id.0.to_le_bytes(), &content).to_le_bytes());
                    bytes.extend_from_slice(&content);
                }
                // The record keeps its checksum, so damage neither stops a checkpoint nor is hidden by it.
                Place::File(file, slot) => {
                    let record = file.read(slot.offset.into(), slot.len as usize);
                    bytes.append(&mut record.inspect_err(|_| file.disk.faults.unreadable.lock().extend([id]))?);
                }
            }
            slots.push(Slot { id, offset: offset as u32, len: (bytes.len() - offset) as u32 });
            if bytes.len() >= SEGMENT_BYTES {
                break;
            }
        }
        let number = random();
        let mut file = disk.create(name(dir, number))?;
        file.write(&bytes, 0)?;
        file.sync()?;
        // A received segment is moved before anything reads it.
        file.name = name(PAYLOADS, number);
        Ok(Self::new(number, file, bytes.len(), slots))
    }

    /// Indexes the intact payloads that are in `live`, which is sorted. `None` if the file was skipped.
    pub(super) fn open(
        disk: &Arc<Disk>,
        number: u64,
        live: &[PayloadId],
        missing: Missing,
    ) -> io::Result<Option<Self>> {
        let (file, bytes) =
            match disk.open(name(PAYLOADS, number)).and_then(|file| file.read_all().map(|all| (file, all))) {
                Err(error) if is_damage(&error) && missing == Missing::Skip => return Ok(None),
                opened => opened?,
            };
        // Each record has its own checksum, so only the header's version matters.
        if let Err(error) = check_header(&file, TAG)
            && !is_damage(&error)
        {
            return Err(error);
        }
        Ok(Some(Self::new(number, file, bytes.len(), index(&bytes, live))))
    }

    pub(super) fn last_id(&self) -> Option<PayloadId> {
        self.slots.last().map(|slot| slot.id)
    }

    pub(super) fn get(&self, id: PayloadId) -> Option<Payload> {
        self.payload(&self.slots[self.slots.binary_search_by_key(&id, |slot| slot.id).ok()?])
    }

    pub(super) fn live(&self) -> impl Iterator<Item = (PayloadId, Payload)> {
        self.slots.iter().filter_map(|slot| Some((slot.id, self.payload(slot)?)))
    }

    /// Returns the bytes that became garbage.
    pub(super) fn release(&mut self, id: PayloadId) -> u64 {
        let position = self.slots.binary_search_by_key(&id, |slot| slot.id);
        let bytes = position.map_or(0, |at| std::mem::take(&mut Arc::make_mut(&mut self.slots)[at].len).into());
        self.live_bytes -= bytes;
        bytes
    }

    fn new(number: u64, file: DiskFile, bytes: usize, slots: Vec<Slot>) -> Self {
        let live_bytes = slots.iter().map(|slot| u64::from(slot.len)).sum();
        Self { number, bytes: bytes as u64, live_bytes, file: Arc::new(file), slots: slots.into() }
    }

    fn payload(&self, slot: &Slot) -> Option<Payload> {
        (slot.len > 0).then(|| Payload(Place::File(self.file.clone(), *slot)))
    }
}

/// Finds the valid records with these identifiers. After an invalid record it searches byte by byte.
fn index(bytes: &[u8], live: &[PayloadId]) -> Vec<Slot> {
    let mut slots: Vec<Slot> = Vec::new();
    let mut offset = HEADER_BYTES;
    let mut is_searching = false;
    while let Some(head) = bytes.get(offset..offset + HEAD_BYTES) {
        let id = PayloadId(u64_at(head, 0));
        let len = HEAD_BYTES + u32_at(head, 8) as usize;
        let is_live = live.binary_search(&id).is_ok();
        let is_valid = (is_live || !is_searching) && bytes.get(offset..offset + len).and_then(content).is_some();
        if is_valid && is_live {
            // Content can imitate a record. The real ones that follow it then break the ascending order.
            slots.truncate(slots.partition_point(|slot| slot.id < id));
            slots.push(Slot { id, offset: offset as u32, len: len as u32 });
        }
        is_searching = !is_valid;
        offset += if is_valid { len } else { 1 };
    }
    slots
}

fn content(record: &[u8]) -> Option<&[u8]> {
    record.get(HEAD_BYTES..).filter(|content| checksum(&record[..8], content) == u32_at(record, 12))
}
