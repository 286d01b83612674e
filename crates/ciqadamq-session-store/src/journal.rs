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

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};

use crate::error::Fault;
use crate::wire::{Malformed, Take};

const MAGIC: &[u8; 8] = b"ciqadamq";
const VERSION: u32 = 2;
/// The size of a segment's header. All versions start with the magic, version, store id, first offset and a checksum.
/// The durable offset, a second checksum and the file's size follow. A size of 0 means that the file grows.
pub(crate) const HEADER: u64 = 48;
/// The size of the part of the header that all versions share.
pub(crate) const HEADER_FIRST: usize = 32;
/// The size of a frame's head: the content's length and checksum, the offset, the durable offset, and a checksum of
/// those fields.
pub(crate) const FRAME: usize = 28;
/// One page of zeros, for skipping the unwritten end of a segment.
const ZEROS: [u8; 4096] = [0; 4096];
/// The file that names the newest segment, so that its loss is detected. It holds the store id, the segment's offset
/// and a checksum.
const NEWEST: &str = "newest";
/// Frames start at multiples of this, so that a scan can find them after a broken one.
const FRAME_ALIGN: usize = 16;

/// The decoded head of a frame.
struct Head {
    len: usize,
    sum: u32,
    /// The offset up to which the log was durable when the frame was written.
    durable: u64,
}

/// The log of one store.
#[derive(Debug)]
pub(crate) struct Journal {
    dir: PathBuf,
    store: u64,
    /// The segments that were replayed, by their starting offset.
    segments: BTreeMap<u64, PathBuf>,
}

impl Journal {
    pub(crate) fn new(dir: &Path, store: u64) -> Self {
        Self { dir: dir.to_owned(), store, segments: BTreeMap::new() }
    }

    /// Reads `len` bytes from an offset that the replay has passed.
    pub(crate) fn read(&self, at: u64, len: usize) -> Result<Vec<u8>, Fault> {
        let segment = self.segments.range(..=at).next_back();
        let (base, path) = segment.ok_or_else(|| Fault::Corrupt(format!("no segment has the offset {at}")))?;
        let mut file = File::open(path)?;
        file.seek(SeekFrom::Start(HEADER + (at - base)))?;
        let mut bytes = vec![0; len];
        file.read_exact(&mut bytes)?;
        Ok(bytes)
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
        mut each: impl FnMut(&[u8], u64) -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        let mut all = self.found()?;
        if let Some(newest) = self.newest()?.filter(|newest| !all.contains_key(newest)) {
            return Err(Fault::Corrupt(format!("the log lacks its end, {newest:016x}.log")));
        }
        // An interrupted checkpoint may have left earlier segments.
        let mut found = all.split_off(&from);
        if begun && !found.contains_key(&from) {
            return Err(Fault::Corrupt(format!("the log lacks its beginning, {from:016x}.log")));
        }
        while let Some((base, path)) = found.pop_first() {
            if self.segments.is_empty() && base != from {
                return Err(Fault::Corrupt(format!("the log lacks what is between {from} and {base}")));
            }
            let content = fs::read(&path)?;
            let (_, len) = self.header_of(&path, base, &content)?;
            if content.len() < len as usize {
                // A crash cannot cause this, because the file was filled and synced before its header was written.
                let text = format!("{path:?} is cut short: {} of {len} bytes are there", content.len());
                return Err(Fault::Corrupt(text));
            }
            let content = &content[HEADER as usize..];
            let next = found.first_key_value().map(|(next, _)| *next);
            let mut at = 0;
            // Ignore frames beyond the start of the next segment. Their writes were reported as failed.
            while next.is_none_or(|next| base + (at as u64) < next)
                && let Some(payload) = self.frame(content, at, base)
            {
                each(payload, base + (at + FRAME) as u64)?;
                at += FRAME + payload.len();
            }
            self.segments.insert(base, path.clone());
            if next != Some(base + at as u64) {
                // Later segments belong to an interrupted checkpoint that was to replace the frames that are not
                // durable.
                return self.check_end(&path, content, at, base, &found);
            }
        }
        Ok(())
    }

    /// The offset of the newest segment, if it was recorded.
    fn newest(&self) -> Result<Option<u64>, Fault> {
        let said = match fs::read(self.dir.join(NEWEST)) {
            Ok(said) => said,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        let base = said.get(8..16).and_then(|base| Take::new(base).u64().ok());
        let base = base.filter(|base| said == self.newest_is(*base));
        Ok(Some(base.ok_or_else(|| Fault::Corrupt(format!("what {NEWEST:?} says is damaged")))?))
    }

    fn newest_is(&self, base: u64) -> Vec<u8> {
        let mut said = [self.store, base].map(u64::to_le_bytes).concat();
        said.extend(crc32fast::hash(&said).to_le_bytes());
        said
    }

    /// The segments that are there, by the offset at which they begin.
    fn found(&self) -> io::Result<BTreeMap<u64, PathBuf>> {
        let mut found = BTreeMap::new();
        if !self.dir.try_exists()? {
            return Ok(found);
        }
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
    ) -> Result<(), Fault> {
        let end = base + at as u64;
        let is_durable = |durable: u64| durable > end;
        let damaged = |what: &str| Fault::Corrupt(format!("{path:?} is damaged at {at}: {what}"));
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

    /// The content of the frame at `at`, if it is valid.
    fn frame<'a>(&self, content: &'a [u8], at: usize, base: u64) -> Option<&'a [u8]> {
        let head = self.head(content, at, base)?;
        let payload = content.get(at + FRAME..(at + FRAME).checked_add(head.len)?)?;
        (checksum(self.store, base + at as u64, payload) == head.sum).then_some(payload)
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
        header.extend(VERSION.to_le_bytes());
        header.extend(self.store.to_le_bytes());
        header.extend(base.to_le_bytes());
        header.extend(crc32fast::hash(&header).to_le_bytes());
        header.extend(durable.to_le_bytes());
        let mut hasher = crc32fast::Hasher::new();
        hasher.update(&header);
        if len > 0 {
            hasher.update(&len.to_le_bytes());
        }
        header.extend(hasher.finalize().to_le_bytes());
        header.extend(len.to_le_bytes());
        header
    }

    /// Checks a segment's header. Returns the durable offset at its creation, and the file's size.
    fn header_of(&self, path: &Path, base: u64, content: &[u8]) -> Result<(u64, u32), Fault> {
        let corrupt = || Fault::Corrupt(format!("{path:?} does not begin as a segment of this log"));
        let first = content.get(..HEADER_FIRST).ok_or_else(corrupt)?;
        let mut from = Take::new(&first[MAGIC.len()..]);
        let version = from.u32().map_err(|_| corrupt())?;
        let (said, sum) = first.split_at(HEADER_FIRST - 4);
        if first.starts_with(MAGIC) && version != VERSION && crc32fast::hash(said).to_le_bytes() == *sum {
            let text = format!("the format of {path:?} is {version}, this version reads {VERSION}");
            return Err(Fault::Version(text));
        }
        let header = content.get(..HEADER as usize).ok_or_else(corrupt)?;
        let from = &mut Take::new(&header[HEADER_FIRST..]);
        let mut rest = || Ok::<_, Malformed>((from.u64()?, from.u32()?, from.u32()?));
        let (durable, _, len) = rest().map_err(|_| corrupt())?;
        if header == self.header(base, durable, len) { Ok((durable, len)) } else { Err(corrupt()) }
    }
}

fn checksum(store: u64, at: u64, payload: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&store.to_le_bytes());
    hasher.update(&at.to_le_bytes());
    hasher.update(payload);
    hasher.finalize()
}
