//! Immutable files of payloads.

mod index;
mod records;

use std::io::{self, BufWriter, IntoInnerError, Write as _};
use std::ops::Range;
use std::sync::Arc;

use ciqadamq_consensus::runtime::random;
use ciqadamq_session_state::{Blob, PayloadId};
use parking_lot::Mutex;
use tokio::time::Instant;

use self::index::{Index, Slot};
use super::handle::{Payload, Place};
use crate::error::is_damage;
use crate::store::disk::{Disk, DiskFile, Faults, FileWriter, PAYLOADS, SealedFile};
use crate::store::format::{HEADER_BYTES, PIECE_BYTES, Tag, check_header, header};
use crate::store::window::Window;

const TAG: Tag = b"CQLP";
/// No further payload is added to a segment that has reached this size.
pub(crate) const SEGMENT_BYTES: u64 = 16 << 20;
/// A smaller segment has no table of contents, and is merged with a small neighbour, which limits the number of files.
pub(super) const SMALL_BYTES: u64 = 1 << 20;

/// A file and its index.
#[derive(Clone)]
pub(crate) struct Segment {
    pub(super) number: u64,
    /// The size of the file without its table of contents.
    bytes: u64,
    file: Arc<SealedFile>,
    index: Index,
    /// The payloads that the stored checkpoint refers to, if it lists this segment. They include the live ones.
    covered: Option<Index>,
    /// The file has released payloads that must leave the disk soon.
    pub(super) is_outdated: bool,
    /// When this process wrote the payloads, or last compared them with their checksums.
    verified_at: Arc<Mutex<Option<Instant>>>,
}

/// One payload in a segment.
#[derive(Clone)]
pub(super) struct Record(Arc<SealedFile>, Slot);

/// How to open the segments of a checkpoint.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Opening {
    /// Reads only the table of contents of a segment that has one. [`Segment::scrub`] follows later.
    Quick,
    /// Like `Quick`, but skips a segment that is missing, because other nodes have its payloads.
    Replicated,
    /// Verifies every payload. Like `Quick` it refuses a missing file, whose cause the operator may be able to undo.
    Verified,
    /// Like `Verified`, but skips a segment that cannot be read at all.
    Salvage,
}

pub(in crate::store) fn name(dir: &str, number: u64) -> String {
    format!("{dir}/{number:016x}.seg")
}

impl Segment {
    /// Writes and syncs as many new segments as these payloads need.
    pub(super) fn write_all(
        disk: &Arc<Disk>,
        dir: &str,
        payloads: impl Iterator<Item = (PayloadId, Payload)>,
    ) -> io::Result<Vec<Self>> {
        let mut payloads = payloads.peekable();
        let mut segments = Vec::new();
        while payloads.peek().is_some() {
            let number = random();
            segments.push(Self::write(disk, name(dir, number), number, SEGMENT_BYTES, &mut payloads)?);
        }
        Ok(segments)
    }

    /// Writes and syncs one segment, which takes no further payload at `bytes_max`. It verifies what it copies.
    pub(super) fn write(
        disk: &Arc<Disk>,
        file_name: String,
        number: u64,
        bytes_max: u64,
        payloads: impl Iterator<Item = (PayloadId, Payload)>,
    ) -> io::Result<Self> {
        let file = disk.create(file_name)?;
        let mut slots = Vec::new();
        // A payload that is larger than the buffer passes it without a copy.
        let mut output = BufWriter::with_capacity(PIECE_BYTES, FileWriter::new(&file));
        output.write_all(&header(TAG))?;
        let mut bytes = HEADER_BYTES as u64;
        for (id, payload) in payloads {
            let len = match &payload.0 {
                Place::File(record) => {
                    let record = record.read()?;
                    output.write_all(&record)?;
                    record.len()
                }
                _ => records::write(&mut output, id, &payload.read()?.0)?,
            };
            slots.push(Slot { id, offset: bytes as u32, len: len as u32 });
            bytes += len as u64;
            if bytes >= bytes_max {
                break;
            }
        }
        if bytes >= SMALL_BYTES {
            records::write_contents(&mut output, number, &slots)?;
        }
        output.into_inner().map_err(IntoInnerError::into_error)?;
        file.sync()?;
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
            Err(error) if is_damage(&error) && matches!(opening, Opening::Replicated | Opening::Salvage) => Ok(None),
            opened => opened.map(Some),
        }
    }

    /// Reads the whole file, and reports the payloads that cannot be read.
    ///
    /// If the file cannot be read at all, its payloads are reported only if other nodes have copies. Otherwise the call
    /// just returns the error, because an operator may be able to restore the file.
    pub(crate) fn scrub(&self, has_copies: bool) -> io::Result<()> {
        *self.verified_at.lock() = Some(Instant::now());
        let mut unverified = self.index.live().peekable();
        let read = self.file.open().and_then(|file| {
            let mut window = Window::new(&file)?;
            while let Some(&slot) = unverified.peek() {
                let record = window.get(slot.offset as usize, slot.len as usize)?;
                if record.and_then(|record| records::content(record, slot.id)).is_none() {
                    self.read_again(slot);
                }
                unverified.next();
            }
            Ok(())
        });
        read.or_else(|error| if has_copies { Ok(()) } else { Err(error) })?;
        // The file may be unreadable only in part.
        unverified.for_each(|slot| self.read_again(slot));
        Ok(())
    }

    pub(crate) fn verified_at(&self) -> Option<Instant> {
        *self.verified_at.lock()
    }

    /// Makes this segment the next to be scrubbed.
    pub(super) fn distrust(&self) {
        *self.verified_at.lock() = None;
    }

    /// The size of all records, with those of released payloads.
    pub(crate) fn record_bytes(&self) -> u64 {
        self.bytes.saturating_sub(HEADER_BYTES as u64)
    }

    /// The size of the records of live payloads.
    pub(super) fn live_bytes(&self) -> u64 {
        self.index.live_bytes()
    }

    pub(super) fn is_in_use(&self) -> bool {
        self.live_bytes() > 0
    }

    pub(super) fn last_id(&self) -> Option<PayloadId> {
        self.index.last_id()
    }

    pub(super) fn get(&self, id: PayloadId) -> Option<Payload> {
        self.index.get(id).map(|slot| self.payload(slot))
    }

    /// Whether the file has a record with this identifier, which may be released.
    pub(super) fn has_record(&self, id: PayloadId) -> bool {
        self.index.contains(id)
    }

    pub(super) fn live_ids(&self) -> impl Iterator<Item = PayloadId> {
        self.index.live().map(|slot| slot.id)
    }

    pub(super) fn into_live(self) -> impl Iterator<Item = (PayloadId, Payload)> {
        self.index.live().map(move |slot| (slot.id, self.payload(slot)))
    }

    /// Returns the bytes that became garbage.
    pub(super) fn release(&mut self, id: PayloadId) -> u64 {
        self.index.release(id).map_or(0, |slot| slot.len.into())
    }

    /// Releases all other payloads. `is_live` gets the identifiers in ascending order.
    pub(super) fn retain(&mut self, mut is_live: impl FnMut(PayloadId) -> bool) {
        for slot in self.index.live().filter(|slot| !is_live(slot.id)) {
            self.index.release(slot.id);
        }
    }

    /// Records that the stored checkpoint refers to the payloads of `stored`, an earlier copy of this segment.
    pub(super) fn cover(&mut self, stored: &Self) {
        self.covered = Some(stored.index.clone());
    }

    /// Records that the stored checkpoint refers to the payloads that are live now.
    pub(super) fn cover_live(&mut self) {
        self.covered = Some(self.index.clone());
    }

    pub(super) fn covered(&self) -> impl Iterator<Item = (PayloadId, Payload)> {
        self.covered.iter().flat_map(Index::live).map(|slot| (slot.id, self.payload(slot)))
    }

    pub(super) fn covered_bytes(&self) -> Option<u64> {
        self.covered.as_ref().map(Index::live_bytes)
    }

    fn index(file: DiskFile, number: u64, is_live: impl Fn(PayloadId) -> bool, opening: Opening) -> io::Result<Self> {
        // Each record has its own checksum, so only the header's version matters.
        if let Err(error) = check_header(&file, TAG)
            && !is_damage(&error)
        {
            return Err(error);
        }
        let len = file.len()?;
        if matches!(opening, Opening::Quick | Opening::Replicated)
            && let Some(mut slots) = records::read_contents(&file, len, number)
        {
            let bytes = slots.last().map_or(HEADER_BYTES as u64, |last| (last.offset + last.len).into());
            slots.retain(|slot| is_live(slot.id));
            return Ok(Self { verified_at: Arc::default(), ..Self::new(number, file, bytes, &slots) });
        }
        let slots = records::scan(&file.read_all()?, is_live);
        Ok(Self::new(number, file, len, &slots))
    }

    fn new(number: u64, file: DiskFile, bytes: u64, slots: &[Slot]) -> Self {
        let verified_at = Arc::new(Mutex::new(Some(Instant::now())));
        // A received or compacted segment gets this name before it is in use.
        let file = file.seal(name(PAYLOADS, number));
        Self {
            number,
            bytes,
            file: Arc::new(file),
            index: Index::new(slots),
            covered: None,
            is_outdated: false,
            verified_at,
        }
    }

    /// If this read fails too, it reports the payload for repair.
    fn read_again(&self, slot: Slot) {
        drop(self.payload(slot).read());
    }

    fn payload(&self, slot: Slot) -> Payload {
        Payload(Place::File(Record(self.file.clone(), slot)))
    }
}

impl Record {
    pub(super) fn size(&self) -> usize {
        self.1.len as usize
    }

    pub(super) fn id(&self) -> PayloadId {
        self.1.id
    }

    pub(super) fn faults(&self) -> &Faults {
        &self.0.disk.faults
    }

    pub(super) fn content(&self) -> io::Result<Blob> {
        Ok(Blob::from(&self.read()?[records::HEAD_BYTES..]))
    }

    pub(super) fn part(&self, range: Range<usize>) -> io::Result<Vec<u8>> {
        self.0.open()?.read(self.offset_of(&range).ok_or(io::ErrorKind::InvalidInput)?, range.len())
    }

    pub(super) fn try_part(&self, range: Range<usize>) -> Option<Vec<u8>> {
        self.0.try_read(self.offset_of(&range)?, range.len())
    }

    /// Where a range of the content is in the file. `None` if it exceeds the content.
    fn offset_of(&self, range: &Range<usize>) -> Option<u64> {
        let is_inside = range.start <= range.end && range.end <= self.size().saturating_sub(records::HEAD_BYTES);
        is_inside.then(|| u64::from(self.1.offset) + (records::HEAD_BYTES + range.start) as u64)
    }

    /// The record with its head. A failed read or a wrong checksum is reported.
    fn read(&self) -> io::Result<Vec<u8>> {
        let Self(file, slot) = self;
        let read = file.open().and_then(|file| {
            let record = file.read(slot.offset.into(), slot.len as usize)?;
            let is_intact = records::content(&record, slot.id).is_some();
            if is_intact { Ok(record) } else { Err(file.damaged(slot.offset.into(), "wrong checksum")) }
        });
        read.inspect_err(|_| self.faults().unreadable.add(slot.id))
    }
}
