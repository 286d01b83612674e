//! The records of a segment's file, and the two ways to find them: its table of contents, or a scan.

use std::io::{self, Write};

use ciqadamq_session_state::PayloadId;

use super::index::Slot;
use crate::store::disk::DiskFile;
use crate::store::format::{HEADER_BYTES, checksum, u32_at, u64_at};

pub(super) const HEAD_BYTES: usize = 16;
/// The table of contents is a record with this identifier. No payload has it, so earlier builds skip the record.
const CONTENTS: PayloadId = PayloadId(0);
/// The table has a row for each record, an identifier and a length, and then the segment's number and the row count.
const ROW_BYTES: usize = 12;

/// Writes a record, and returns its length.
pub(super) fn write(output: &mut impl Write, id: PayloadId, content: &[u8]) -> io::Result<usize> {
    let id = id.0.to_le_bytes();
    output.write_all(&id)?;
    output.write_all(&(content.len() as u32).to_le_bytes())?;
    output.write_all(&checksum(&id, content).to_le_bytes())?;
    output.write_all(content)?;
    Ok(HEAD_BYTES + content.len())
}

/// The content of a record, if it is intact and has this identifier.
pub(super) fn content(record: &[u8], id: PayloadId) -> Option<&[u8]> {
    let content = record.get(HEAD_BYTES..)?;
    (u64_at(record, 0) == id.0 && checksum(&record[..8], content) == u32_at(record, 12)).then_some(content)
}

/// Writes the table of contents. The segment's number is random and is chosen after the payloads, so none of them can
/// imitate the table.
pub(super) fn write_contents(output: &mut impl Write, number: u64, slots: &[Slot]) -> io::Result<()> {
    let rows = slots.iter().map(|slot| (slot.id.0, slot.len)).chain([(number, slots.len() as u32)]);
    let mut table = Vec::with_capacity((slots.len() + 1) * ROW_BYTES);
    for (first, second) in rows {
        table.extend_from_slice(&first.to_le_bytes());
        table.extend_from_slice(&second.to_le_bytes());
    }
    write(output, CONTENTS, &table).map(drop)
}

/// All records of a file of `len` bytes. `None` if it does not end in an intact table of contents.
pub(super) fn read_contents(file: &DiskFile, len: u64, number: u64) -> Option<Vec<Slot>> {
    let last_row = file.read(len.checked_sub(ROW_BYTES as u64)?, ROW_BYTES).ok()?;
    if u64_at(&last_row, 0) != number {
        return None;
    }
    let rows = u32_at(&last_row, 8) as usize;
    let record_bytes = HEAD_BYTES + (rows + 1) * ROW_BYTES;
    let start = len.checked_sub(record_bytes as u64)?;
    let record = file.read(start, record_bytes).ok()?;
    let mut end = HEADER_BYTES as u32;
    let mut slots = Vec::with_capacity(rows);
    for row in content(&record, CONTENTS)?.chunks_exact(ROW_BYTES).take(rows) {
        let len = u32_at(row, 8);
        slots.push(Slot { id: PayloadId(u64_at(row, 0)), offset: end, len });
        end = end.checked_add(len)?;
    }
    (u64::from(end) == start).then_some(slots)
}

/// Finds the valid records of live payloads. After an invalid record it searches byte by byte.
pub(super) fn scan(bytes: &[u8], is_live: impl Fn(PayloadId) -> bool) -> Vec<Slot> {
    let mut slots: Vec<Slot> = Vec::new();
    let mut offset = HEADER_BYTES;
    let mut is_searching = false;
    while let Some(head) = bytes.get(offset..offset + HEAD_BYTES) {
        let id = PayloadId(u64_at(head, 0));
        let len = HEAD_BYTES + u32_at(head, 8) as usize;
        let is_live = is_live(id);
        let is_intact = || bytes.get(offset..offset + len).is_some_and(|record| content(record, id).is_some());
        let is_valid = (is_live || !is_searching) && is_intact();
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
