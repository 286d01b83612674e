//! The log on disk. Segment files hold frames of commands, one frame per commit.
//!
//! Each frame records its log offset, and offsets keep rising across segments. Its checksums cover the offset and the
//! store's id. An old frame in a reused file, a frame of another store or a forgery in a payload therefore cannot pass
//! as valid.
//!
//! Each frame and segment header also records the offset up to which the log was durable. A power cut can keep any
//! subset of the unsynced pages. A broken frame is therefore damage only if a later frame or segment says that it was
//! durable. Otherwise it was never acknowledged, and the log ends there. A frame's head has its own checksum, so that
//! it can be trusted even if its content is broken.
//!
//! Segments are filled with zeros before use, and reused after a checkpoint. A commit then changes no file's size,
//! which halves its cost.

#[cfg(feature = "compat")]
mod writing;

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::RwLock;

use crate::wire::{Put, Take};

#[cfg(feature = "compat")]
pub(crate) use writing::{FRAME_HEAD, is_no_room};

const MAGIC: &[u8; 8] = b"ciqadamq";
const VERSION: u32 = 2;
/// The size of a segment's header. All versions start with the magic, version, store id, first offset and a checksum.
/// The durable offset, a second checksum and the file's size follow. A size of 0 means that the file grows.
const HEADER: u64 = 48;
/// The size of the part of the header that all versions share.
const HEADER_FIRST: usize = 32;
/// The size of a frame's head: the content's length and checksum, the offset, the durable offset, and a checksum of
/// those fields.
const FRAME: usize = 28;
/// One page of zeros, for skipping the unwritten end of a segment.
const ZEROS: [u8; 4096] = [0; 4096];
/// The file that names the newest segment, so that its loss is detected. It holds the store id, the segment's offset
/// and a checksum.
const NEWEST: &str = "newest";

/// One file of the log.
#[derive(Debug)]
struct Segment {
    file: File,
    #[cfg_attr(not(any(test, feature = "compat")), expect(dead_code, reason = "only a writer renames segments"))]
    path: PathBuf,
}

impl Segment {
    fn write(&self, bytes: &[u8], at: u64) -> io::Result<()> {
        #[cfg(test)]
        crate::trial::step(&self.path)?;
        write_at(&self.file, bytes, at)
    }

    fn sync(&self) -> io::Result<()> {
        #[cfg(test)]
        crate::trial::step(&self.path)?;
        self.file.sync_data()
    }

    /// Rewrites and syncs the content between `durable` and `end`. The previous process may not have synced it, and the
    /// next segment relies on it. A sync alone is not enough: after a failed fsync, the kernel can treat pages as
    /// written that are not on disk.
    fn write_again(&self, content: &[u8], durable: usize, end: usize) -> io::Result<()> {
        if durable < end {
            self.write(&content[durable..end], HEADER + durable as u64)?;
        }
        self.sync()
    }
}

/// The segments by their starting offset. Readers of messages share this map.
#[derive(Debug, Default, Clone)]
pub(crate) struct Segments {
    all: Arc<RwLock<BTreeMap<u64, Arc<Segment>>>>,
    /// The end of the written log. It is kept outside the journal, whose lock is held during an fsync.
    end: Arc<AtomicU64>,
}

impl Segments {
    /// Reads `len` bytes from an offset of the log on.
    pub(crate) fn read(&self, at: u64, len: usize) -> io::Result<Vec<u8>> {
        // Hold the lock during the read, because a released segment can be reused.
        let all = self.all.read();
        let (base, segment) = all
            .range(..=at)
            .next_back()
            .ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, "no segment of the log has this offset"))?;
        let mut bytes = vec![0; len];
        read_at(&segment.file, &mut bytes, HEADER + (at - base))?;
        Ok(bytes)
    }
}

/// Why the log could not be replayed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReplayError {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("{0}")]
    Corrupt(String),
    #[error("{0}")]
    Version(String),
}

/// The decoded head of a frame.
struct Head {
    len: usize,
    sum: u32,
    /// The offset up to which the log was durable when the frame was written.
    durable: u64,
}

/// The log, open for writing.
#[derive(Debug)]
#[cfg_attr(not(feature = "compat"), expect(dead_code, reason = "only a writer reads some fields"))]
pub(crate) struct Journal {
    dir: PathBuf,
    store: u64,
    segments: Segments,
    segment_bytes: u64,
    /// The current segment and its starting offset.
    current: Option<(u64, Arc<Segment>)>,
    /// The offset of the next frame.
    end: u64,
    /// Everything before this offset is durable.
    durable: u64,
    /// Frames before the current segment may never become durable. The current segment does not count as durable until
    /// a checkpoint has replaced them.
    has_gap: bool,
    /// A write has failed, so the current segment's content after `end` is unknown and it must not be written again.
    soiled: bool,
}

impl Journal {
    /// The log in `dir`, to be written from `end` on. Nothing is touched yet.
    pub(crate) fn new(dir: &Path, store: u64, segment_bytes: u64) -> Self {
        Self {
            dir: dir.to_owned(),
            store,
            segments: Segments::default(),
            segment_bytes,
            current: None,
            end: 0,
            durable: 0,
            has_gap: false,
            soiled: false,
        }
    }

    pub(crate) fn segments(&self) -> Segments {
        self.segments.clone()
    }

    /// Passes each frame from offset `from` to `each`, in order and with the offset of its content. If `begun` is set,
    /// a segment must exist at `from`.
    ///
    /// The first broken frame ends the log, as it does after a crash. It is damage if a later frame or segment says
    /// that it was durable. A missing segment is damage too.
    pub(crate) fn replay(
        &mut self,
        from: u64,
        begun: bool,
        mut each: impl FnMut(&[u8], u64) -> Result<(), ReplayError>,
    ) -> Result<(), ReplayError> {
        let mut obsolete = self.found()?;
        if let Some(newest) = self.newest()?.filter(|newest| !obsolete.contains_key(newest)) {
            return Err(ReplayError::Corrupt(format!("the log lacks its end, {newest:016x}.log")));
        }
        let mut found = obsolete.split_off(&from);
        if begun && !found.contains_key(&from) {
            return Err(ReplayError::Corrupt(format!("the log lacks its beginning, {from:016x}.log")));
        }
        // Remove the segments that an interrupted checkpoint has left.
        remove(&obsolete)?;
        self.end = from;
        while let Some((base, path)) = found.pop_first() {
            if base != self.end {
                return Err(ReplayError::Corrupt(format!("the log lacks what is between {} and {base}", self.end)));
            }
            let mut file = OpenOptions::new().read(true).write(true).open(&path)?;
            let mut content = Vec::new();
            file.read_to_end(&mut content)?;
            let (mut durable, len) = self.header_of(&path, base, &content)?;
            if content.len() < len as usize {
                // A crash cannot cause this, because the file was filled and synced before its header was written.
                let text = format!("{path:?} is cut short: {} of {len} bytes are there", content.len());
                return Err(ReplayError::Corrupt(text));
            }
            let content = &content[HEADER as usize..];
            let next = found.first_key_value().map(|(next, _)| *next);
            let mut at = 0;
            // Ignore frames beyond the start of the next segment. Their writes were reported as failed.
            while next.is_none_or(|next| base + (at as u64) < next)
                && let Some((head, payload)) = self.frame(content, at, base)
            {
                each(payload, base + (at + FRAME) as u64)?;
                durable = durable.max(head.durable);
                at += FRAME + payload.len();
            }
            self.end = base + at as u64;
            let segment = Segment { file, path: path.clone() };
            segment.write_again(content, durable.saturating_sub(base) as usize, at)?;
            self.segments.all.write().insert(base, Arc::new(segment));
            if next != Some(self.end) {
                self.check_end(&path, content, at, base, &found)?;
                // Later segments belong to an interrupted checkpoint that was to replace the frames that are not
                // durable.
                if !found.is_empty() {
                    self.note_newest(base)?;
                }
                remove(&found)?;
                break;
            }
        }
        self.segments.end.store(self.end, Ordering::Release);
        self.durable = self.end;
        Ok(())
    }

    /// The offset of the newest segment, if it was recorded.
    fn newest(&self) -> Result<Option<u64>, ReplayError> {
        let said = match fs::read(self.dir.join(NEWEST)) {
            Ok(said) => said,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        let base = said.get(8..16).and_then(|base| Take::new(base).u64().ok());
        let base = base.filter(|base| said == self.newest_is(*base));
        Ok(Some(base.ok_or_else(|| ReplayError::Corrupt(format!("what {NEWEST:?} says is damaged")))?))
    }

    /// Records the newest segment, so that its loss is detected.
    fn note_newest(&self, base: u64) -> io::Result<()> {
        let making = self.dir.join("newest-new");
        let mut file = File::create(&making)?;
        file.write_all(&self.newest_is(base))?;
        file.sync_all()?;
        fs::rename(making, self.dir.join(NEWEST))?;
        sync_dir(&self.dir)
    }

    fn newest_is(&self, base: u64) -> Vec<u8> {
        let mut said = Vec::with_capacity(20);
        said.u64(self.store);
        said.u64(base);
        said.u32(crc32fast::hash(&said));
        said
    }

    /// The segments that are there, by the offset at which they begin.
    fn found(&self) -> io::Result<BTreeMap<u64, PathBuf>> {
        let mut found = BTreeMap::new();
        for entry in fs::read_dir(&self.dir)? {
            let path = entry?.path();
            let name = path.file_name().and_then(|n| n.to_str()).unwrap_or_default();
            let Some(base) = name.strip_suffix(".log").and_then(|n| u64::from_str_radix(n, 16).ok()) else { continue };
            found.insert(base, path);
        }
        Ok(found)
    }

    /// Checks that a crash can explain why the log ends at `at` in this segment. `later` are the following segments.
    fn check_end(
        &self,
        path: &Path,
        content: &[u8],
        at: usize,
        base: u64,
        later: &BTreeMap<u64, PathBuf>,
    ) -> Result<(), ReplayError> {
        let end = base + at as u64;
        let is_durable = |durable: u64| durable > end;
        let damaged = |what: &str| ReplayError::Corrupt(format!("{path:?} is damaged at {at}: {what}"));
        if later.keys().any(|later| *later < end) {
            return Err(damaged("the next segment begins in front of that"));
        }
        // Skip the zeros at the end, which are usually most of the file.
        let unwritten = content.rchunks(ZEROS.len()).take_while(|page| **page == ZEROS[..page.len()]).map(<[u8]>::len);
        let written = content.len() - unwritten.sum::<usize>();
        let places = (at..written).step_by(FRAME_ALIGN).filter_map(|at| self.head(content, at, base));
        if places.map(|head| head.durable).any(is_durable) {
            return Err(damaged("a commit behind that says that it was there"));
        }
        for (base, path) in later {
            let mut header = Vec::new();
            File::open(path)?.take(HEADER).read_to_end(&mut header)?;
            if is_durable(self.header_of(path, *base, &header)?.0) {
                return Err(damaged("a segment behind that says that it was there"));
            }
        }
        Ok(())
    }

    /// The head and content of the frame at `at`, if it is valid.
    fn frame<'a>(&self, content: &'a [u8], at: usize, base: u64) -> Option<(Head, &'a [u8])> {
        let head = self.head(content, at, base)?;
        let payload = content.get(at + FRAME..(at + FRAME).checked_add(head.len)?)?;
        (checksum(self.store, base + at as u64, payload) == head.sum).then_some((head, payload))
    }

    /// The head of the frame at `at`, if it is valid. After the log's end come zeros, or old frames with other offsets.
    fn head(&self, content: &[u8], at: usize, base: u64) -> Option<Head> {
        let bytes = content.get(at..at + FRAME)?;
        let mut from = Take::new(bytes);
        let (len, sum) = (from.u32().ok()? as usize, from.u32().ok()?);
        let (offset, durable, own) = (from.u64().ok()?, from.u64().ok()?, from.u32().ok()?);
        let is_sound = len > 0 && offset == base + at as u64 && durable <= offset;
        (is_sound && checksum(self.store, offset, &bytes[..FRAME - 4]) == own).then_some(Head { len, sum, durable })
    }

    fn header(&self, base: u64, durable: u64, len: u32) -> Vec<u8> {
        let mut header = Vec::with_capacity(HEADER as usize);
        header.extend_from_slice(MAGIC);
        header.u32(VERSION);
        header.u64(self.store);
        header.u64(base);
        header.u32(crc32fast::hash(&header));
        header.u64(durable);
        let mut hasher = crc32fast::Hasher::new();
        hasher.update(&header);
        if len > 0 {
            hasher.update(&len.to_le_bytes());
        }
        header.u32(hasher.finalize());
        header.u32(len);
        header
    }

    /// Checks a segment's header. Returns the durable offset at its creation, and the file's size.
    fn header_of(&self, path: &Path, base: u64, content: &[u8]) -> Result<(u64, u32), ReplayError> {
        let corrupt = || ReplayError::Corrupt(format!("{path:?} does not begin as a segment of this log"));
        let first = content.get(..HEADER_FIRST).ok_or_else(corrupt)?;
        let mut from = Take::new(&first[MAGIC.len()..]);
        let version = from.u32().map_err(|_| corrupt())?;
        let (said, sum) = first.split_at(HEADER_FIRST - 4);
        if first.starts_with(MAGIC) && version != VERSION && crc32fast::hash(said).to_le_bytes() == *sum {
            let text = format!("the format of {path:?} is {version}, this version reads {VERSION}");
            return Err(ReplayError::Version(text));
        }
        let header = content.get(..HEADER as usize).ok_or_else(corrupt)?;
        let from = &mut Take::new(&header[HEADER_FIRST..]);
        let mut rest = || Ok::<_, crate::wire::Malformed>((from.u64()?, from.u32()?, from.u32()?));
        let (durable, _, len) = rest().map_err(|_| corrupt())?;
        if header == self.header(base, durable, len) { Ok((durable, len)) } else { Err(corrupt()) }
    }
}

/// Frames start at multiples of this, so that a scan can find them after a broken one.
pub(crate) const FRAME_ALIGN: usize = 16;

fn remove(segments: &BTreeMap<u64, PathBuf>) -> io::Result<()> {
    segments.values().try_for_each(fs::remove_file)
}

fn checksum(store: u64, at: u64, payload: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&store.to_le_bytes());
    hasher.update(&at.to_le_bytes());
    hasher.update(payload);
    hasher.finalize()
}

/// Makes the names in a directory durable.
pub(crate) fn sync_dir(dir: &Path) -> io::Result<()> {
    // Other systems cannot open a directory, and leave its durability to the file system.
    if cfg!(unix) { File::open(dir)?.sync_all() } else { Ok(()) }
}

#[cfg(unix)]
fn read_at(file: &File, bytes: &mut [u8], at: u64) -> io::Result<()> {
    std::os::unix::fs::FileExt::read_exact_at(file, bytes, at)
}

#[cfg(unix)]
fn write_at(file: &File, bytes: &[u8], at: u64) -> io::Result<()> {
    std::os::unix::fs::FileExt::write_all_at(file, bytes, at)
}

#[cfg(windows)]
fn read_at(file: &File, mut bytes: &mut [u8], mut at: u64) -> io::Result<()> {
    while !bytes.is_empty() {
        match std::os::windows::fs::FileExt::seek_read(file, bytes, at)? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            n => {
                bytes = &mut bytes[n..];
                at += n as u64;
            }
        }
    }
    Ok(())
}

#[cfg(windows)]
fn write_at(file: &File, mut bytes: &[u8], mut at: u64) -> io::Result<()> {
    while !bytes.is_empty() {
        let n = std::os::windows::fs::FileExt::seek_write(file, bytes, at)?;
        bytes = &bytes[n..];
        at += n as u64;
    }
    Ok(())
}

#[cfg(test)]
#[cfg(feature = "compat")]
mod tests;
