//! One log file: its frames, and how a torn tail differs from damage.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use ciqadamq_consensus::runtime::random;
use ciqadamq_consensus::wire;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::disk::{Disk, DiskFile, LOG};
use super::format::{HEADER_BYTES, PIECE_BYTES, Tag, check_header, checksum, header, u32_at, u64_at};
use super::window::Window;
use crate::types::{Data, Entry, Vote, encoded_size};

/// A new file is filled and synced in steps of this size, because commits wait for the disk during each.
const FILL_STEP_BYTES: u64 = 64 << 10;
/// After this time the rest is filled at once, so that a slow disk does not delay the rotation for long.
const FILL_STEPS_FOR: Duration = Duration::from_millis(500);
const TAG: Tag = b"CQLL";
const HEAD_BYTES: usize = 24;
const ALIGN: usize = 8;
static ZEROS: [u8; 4096] = [0; 4096];

#[derive(Serialize, Deserialize)]
pub(super) enum Frame {
    Entry(wire::Entry<Data>),
    /// Removes the entries from this index on.
    Truncate(u64),
    Vote(Vote),
    /// An empty frame. Its head proves that the frames before it were synced.
    Mark,
}

/// A log file as `meta` lists it.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Listed {
    pub(super) number: u64,
    /// Part of each head's checksum, so that a payload cannot imitate a frame.
    pub(super) salt: u64,
    pub(super) allocated: u64,
    /// The end of the frames and the highest index, once the file has a successor.
    pub(super) sealed: Option<(u64, u64)>,
}

impl Listed {
    pub(super) fn name(&self) -> String {
        name(self.number)
    }

    /// Whether a checkpoint that ends at this index makes the file unnecessary. `meta` has the votes of a sealed file.
    pub(super) fn is_covered(&self, covered: Option<u64>) -> bool {
        self.sealed.is_some_and(|(_, highest)| Some(highest) <= covered)
    }
}

pub(super) struct LogFile {
    pub(super) file: DiskFile,
    pub(super) listed: Listed,
}

#[derive(Clone)]
pub(super) struct Location {
    pub(super) file: Arc<LogFile>,
    pub(super) offset: u64,
    pub(super) len: usize,
}

impl Location {
    pub(super) fn read(&self) -> io::Result<Entry> {
        let file = &self.file.file;
        let entry = file.read(self.offset, self.len).and_then(|bytes| match self.file.decode(&bytes, self.offset) {
            Some((Frame::Entry(entry), ..)) => Ok(entry.into()),
            _ => Err(file.damaged(self.offset, "invalid entry")),
        });
        entry.inspect_err(|error| file.disk.faults.note_if_damage(error))
    }
}

/// The end of a log file, as it was found.
pub(super) struct Tail {
    file: Arc<LogFile>,
    /// The last valid frames, which may not have been synced.
    unsynced: Vec<u8>,
    /// The end of the valid frames.
    end: u64,
    /// The file has only zeros from here on.
    written: u64,
}

impl Tail {
    /// Whether an invalid frame follows the valid ones. It is an incomplete write, or damage to the last complete one.
    pub(super) fn is_torn(&self) -> bool {
        self.written > self.end
    }

    /// Erases what follows the valid frames and syncs them. Returns the file and their end.
    pub(super) fn repair(self) -> io::Result<(Arc<LogFile>, u64)> {
        let file = &self.file.file;
        // After a failed fsync the page cache can hold clean pages that the disk lacks.
        file.write(&self.unsynced, self.end - self.unsynced.len() as u64)?;
        file.write_zeros(self.end, self.written)?;
        file.sync()?;
        Ok((self.file, self.end))
    }
}

impl LogFile {
    /// Fills the file with zeros, so that a commit changes no file size and its sync writes no metadata.
    pub(super) fn create(disk: &Arc<Disk>, number: u64, allocated: u64) -> io::Result<Arc<Self>> {
        let listed = Listed { number, salt: random(), allocated, sealed: None };
        let file = disk.create(listed.name())?;
        fill(&file, allocated)?;
        file.write(&header(TAG), 0)?;
        file.sync()?;
        disk.sync_dir(LOG)?;
        Ok(Arc::new(Self { file, listed }))
    }

    /// Reads all frames, and changes nothing. It skips damage that a checkpoint at the index `covered` makes harmless.
    pub(super) fn replay(
        disk: &Arc<Disk>,
        listed: Listed,
        covered: Option<u64>,
        mut each: impl FnMut(Frame, Location),
    ) -> io::Result<Tail> {
        let this = Arc::new(Self { file: disk.open(listed.name())?, listed });
        check_header(&this.file, TAG)?;
        let window = &mut Window::new(&this.file)?;
        if (window.file_bytes as u64) < listed.allocated {
            return Err(this.file.damaged(window.file_bytes as u64, "the file is too short"));
        }
        let (mut end, mut synced) = (HEADER_BYTES, HEADER_BYTES);
        let mut previous = None;
        loop {
            while let Some((frame, len, was_synced)) = this.frame_at(window, end)? {
                previous = match &frame {
                    Frame::Entry(entry) => Some(index_of(entry)),
                    Frame::Truncate(_) => None,
                    Frame::Vote(_) | Frame::Mark => previous,
                };
                each(frame, Location { file: this.clone(), offset: end as u64, len });
                (end, synced) = (end + len, was_synced.min(end));
            }
            let Some(covered) = covered else { break };
            let Some(next) = this.skip_covered(window, end, previous.take(), covered)? else { break };
            let file = &this.file.name;
            tracing::warn!(
                file,
                offset = end,
                "the session log is damaged where it is no longer needed; check the disk"
            );
            (end, synced) = (next, next);
        }
        let written = written_until(&this.file, end)?;
        if listed.sealed.is_some_and(|(len, _)| len != end as u64) || this.was_synced(window, end..written)? {
            return Err(this.file.damaged(end as u64, "a synced frame is invalid"));
        }
        let unsynced = window.get(synced, end - synced)?.unwrap_or_default().to_vec();
        Ok(Tail { file: this.clone(), unsynced, end: end as u64, written: written as u64 })
    }

    /// The first result of `each` for the entries before the offset `end`, including those that were cut later.
    pub(super) fn find<T>(
        disk: &Arc<Disk>,
        listed: Listed,
        end: u64,
        each: impl Fn(Entry) -> Option<T>,
    ) -> io::Result<Option<T>> {
        let this = Self { file: disk.open(listed.name())?, listed };
        let window = &mut Window::new(&this.file)?;
        let mut at = HEADER_BYTES;
        while (at as u64) < end {
            let (frame, len, _) =
                this.frame_at(window, at)?.ok_or_else(|| this.file.damaged(at as u64, "invalid frame"))?;
            if let Frame::Entry(entry) = frame
                && let Some(found) = each(entry.into())
            {
                return Ok(Some(found));
            }
            at += len;
        }
        Ok(None)
    }

    /// Whether a frame among these bytes says that their start was synced. A power cut can keep any of the unsynced
    /// pages, so a later frame alone does not prove damage.
    fn was_synced(&self, window: &mut Window<'_>, bytes: Range<usize>) -> io::Result<bool> {
        for at in bytes.clone().step_by(ALIGN) {
            if self.head_at(window, at)?.is_some_and(|(_, synced)| synced > bytes.start) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The end of the invalid frames at `start`, if they precede the checkpoint. The checkpoint then has their entries,
    /// and `meta` has their votes. `previous` is the index of the entry before them.
    fn skip_covered(
        &self,
        window: &mut Window<'_>,
        start: usize,
        previous: Option<u64>,
        covered: u64,
    ) -> io::Result<Option<usize>> {
        let mut next = None;
        for at in (start..written_until(&self.file, start)?).step_by(ALIGN) {
            let Some((frame, ..)) = self.frame_at(window, at)? else { continue };
            next = next.or(Some(at));
            match frame {
                Frame::Entry(entry) if index_of(&entry) <= covered => return Ok(next),
                Frame::Entry(_) => break,
                _ => {}
            }
        }
        // Otherwise only the checkpoint's last entry can be recognised, by its intact head.
        let end = self.head_at(window, start)?.map(|(body_len, _)| start + frame_len(body_len));
        Ok(end.filter(|end| previous.is_some_and(|index| index + 1 == covered) && *end <= window.file_bytes))
    }

    /// Like [`Self::decode`], at an offset of the file.
    fn frame_at(&self, window: &mut Window<'_>, at: usize) -> io::Result<Option<(Frame, usize, usize)>> {
        let Some((body_len, _)) = self.head_at(window, at)? else { return Ok(None) };
        Ok(window.get(at, frame_len(body_len))?.and_then(|bytes| self.decode(bytes, at as u64)))
    }

    fn head_at(&self, window: &mut Window<'_>, at: usize) -> io::Result<Option<(usize, usize)>> {
        Ok(window.get(at, HEAD_BYTES)?.and_then(|bytes| self.head(bytes, at as u64)))
    }

    /// Appends a frame to `unsynced`, which holds the file's bytes from the offset `synced` on.
    pub(super) fn encode(self: &Arc<Self>, frame: &Frame, synced: u64, unsynced: &mut Vec<u8>) -> io::Result<Location> {
        let start = unsynced.len();
        let offset = synced + start as u64;
        // The padding must not make the buffer of a large entry grow again, which would copy it.
        unsynced.reserve(frame_len(encoded_size(frame)));
        unsynced.resize(start + HEAD_BYTES, 0);
        let body_len = postcard::to_io(frame, &mut *unsynced)
            .map_err(io::Error::other)
            .and_then(|written| u32::try_from(written.len() - start - HEAD_BYTES).map_err(io::Error::other))
            .inspect_err(|_| unsynced.truncate(start))?;
        let (head, body) = unsynced[start..].split_at_mut(HEAD_BYTES);
        head[..4].copy_from_slice(&(offset as u32).to_le_bytes());
        head[4..8].copy_from_slice(&body_len.to_le_bytes());
        head[8..12].copy_from_slice(&crc32fast::hash(body).to_le_bytes());
        head[12..20].copy_from_slice(&synced.to_le_bytes());
        let sum = checksum(&self.listed.salt.to_le_bytes(), &head[..20]);
        head[20..].copy_from_slice(&sum.to_le_bytes());
        let len = frame_len(body.len());
        unsynced.resize(start + len, 0);
        Ok(Location { file: self.clone(), offset, len })
    }

    /// The frame at the start of `bytes`, its length, and how far the file was synced when it was written.
    fn decode(&self, bytes: &[u8], offset: u64) -> Option<(Frame, usize, usize)> {
        let (body_len, synced) = self.head(bytes, offset)?;
        let len = frame_len(body_len);
        let body = &bytes.get(HEAD_BYTES..len)?[..body_len];
        (crc32fast::hash(body) == u32_at(bytes, 8)).then(|| Some((postcard::from_bytes(body).ok()?, len, synced)))?
    }

    fn head(&self, bytes: &[u8], offset: u64) -> Option<(usize, usize)> {
        let is_valid = bytes.len() >= HEAD_BYTES
            && u32_at(bytes, 0) == offset as u32
            && u32_at(bytes, 20) == checksum(&self.listed.salt.to_le_bytes(), &bytes[..20]);
        is_valid.then(|| (u32_at(bytes, 4) as usize, u64_at(bytes, 12) as usize))
    }
}

/// The names of log files sort as their numbers do.
pub(super) fn name(number: u64) -> String {
    format!("{LOG}/{number:016x}.log")
}

fn index_of(entry: &wire::Entry<Data>) -> u64 {
    Entry::from(entry.clone()).log_id.index
}

fn frame_len(body_len: usize) -> usize {
    (HEAD_BYTES + body_len).next_multiple_of(ALIGN)
}

/// The offset, not below `start`, from which there are only zeros. It may be up to a page too high.
fn written_until(file: &DiskFile, start: usize) -> io::Result<usize> {
    let mut end = file.len()? as usize;
    while end > start {
        let len = PIECE_BYTES.min(end - start);
        let piece = file.read((end - len) as u64, len)?;
        let pages = piece.rchunks(ZEROS.len()).take_while(|page| **page == ZEROS[..page.len()]);
        let zeros: usize = pages.map(<[u8]>::len).sum();
        end -= zeros;
        if zeros < len {
            break;
        }
    }
    Ok(end)
}

/// Writes zeros. The caller syncs the last two steps, which are all of a small file.
fn fill(file: &DiskFile, bytes: u64) -> io::Result<()> {
    let started = Instant::now();
    let mut filled = 0;
    while bytes - filled > 2 * FILL_STEP_BYTES && started.elapsed() < FILL_STEPS_FOR {
        file.write_zeros(filled, filled + FILL_STEP_BYTES)?;
        file.sync()?;
        filled += FILL_STEP_BYTES;
    }
    file.write_zeros(filled, bytes)
}
