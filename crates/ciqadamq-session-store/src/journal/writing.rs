//! Appends frames to the log, and creates and reuses its segments.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Seek, SeekFrom, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::{FRAME, HEADER, Journal, Segment, Segments, checksum, sync_dir};

/// The room that [`Journal::append`] needs at the start of a frame.
pub(crate) const FRAME_HEAD: usize = FRAME;
/// Spare files kept for the next segments.
const SPARES_MAX: usize = 2;

impl Segments {
    /// The offset of the first segment.
    pub(crate) fn start(&self) -> Option<u64> {
        self.all.read().keys().next().copied()
    }

    /// The offset of the next frame.
    pub(crate) fn end(&self) -> u64 {
        self.end.load(Ordering::Acquire)
    }
}

impl Journal {
    /// The offset of the next frame.
    pub(crate) fn end(&self) -> u64 {
        self.end
    }

    /// Everything in front of this is durable.
    pub(crate) fn durable(&self) -> u64 {
        self.durable
    }

    /// Bytes of the log on disk, the spare files left out.
    pub(crate) fn bytes(&self) -> u64 {
        self.segments.all.read().values().filter_map(|s| s.file.metadata().ok()).map(|m| m.len()).sum()
    }

    /// Writes a frame at the end; `payload` has [`FRAME_HEAD`] bytes of room in front, and a length that is a multiple of
    /// [`FRAME_ALIGN`](super::FRAME_ALIGN). Nothing is durable before [`sync`](Self::sync). After a failure nothing is written before a checkpoint has
    /// begun the next segment.
    pub(crate) fn append(&mut self, payload: &mut [u8]) -> io::Result<()> {
        self.check()?;
        if self.current.is_none() || self.is_full(payload.len()) {
            self.rotate()?;
        }
        let Some((base, segment)) = &self.current else { return Err(io::Error::other("no segment")) };
        let (head, content) = payload.split_at_mut(FRAME);
        let len = u32::try_from(content.len()).map_err(io::Error::other)?;
        head[..4].copy_from_slice(&len.to_le_bytes());
        head[4..8].copy_from_slice(&checksum(self.store, self.end, content).to_le_bytes());
        head[8..16].copy_from_slice(&self.end.to_le_bytes());
        head[16..24].copy_from_slice(&self.durable.to_le_bytes());
        let own = checksum(self.store, self.end, &head[..FRAME - 4]);
        head[FRAME - 4..].copy_from_slice(&own.to_le_bytes());
        let written = segment.write(payload, HEADER + (self.end - base));
        match written {
            Ok(()) => {
                self.end += payload.len() as u64;
                self.segments.end.store(self.end, Ordering::Release);
                Ok(())
            }
            Err(error) => {
                self.soiled = true;
                Err(error)
            }
        }
    }

    /// Whether the log's last frame is durable, but no later frame records that.
    pub(crate) fn has_unproven_end(&self) -> bool {
        let begun = self.current.as_ref().is_some_and(|(base, _)| *base < self.end);
        begun && self.durable == self.end
    }

    fn is_full(&self, more: usize) -> bool {
        let Some((base, _)) = &self.current else { return true };
        let used = HEADER + (self.end - base);
        used > HEADER && used + more as u64 > self.segment_bytes
    }

    /// Fails from a failed write or fsync until the next segment starts, because later frames could not rely on this
    /// one.
    pub(crate) fn check(&self) -> io::Result<()> {
        if self.soiled { Err(io::Error::other("the log's last write has failed")) } else { Ok(()) }
    }

    /// Makes what was appended durable.
    pub(crate) fn sync(&mut self) -> io::Result<()> {
        self.check()?;
        let Some((_, segment)) = self.current.as_ref().filter(|_| self.durable < self.end) else { return Ok(()) };
        let result = segment.sync();
        match result {
            Ok(()) if self.has_gap => {}
            Ok(()) => self.durable = self.end,
            // The state of the disk is now unknown.
            Err(_) => self.soiled = true,
        }
        result
    }

    /// Begins the next segment at the present end. What is in the one before is made durable first.
    pub(crate) fn rotate(&mut self) -> io::Result<u64> {
        if !self.soiled {
            self.sync()?;
        }
        let base = self.end;
        if !self.soiled && self.current.as_ref().is_some_and(|(current, _)| *current == base) {
            return Ok(base);
        }
        // A failed segment at `base` stays until the rename replaces it, because sled's metadata may refer to its name.
        let path = self.dir.join(format!("{base:016x}.log"));
        #[cfg(test)]
        crate::trial::step(&path)?;
        let spare = match self.spares()?.pop() {
            Some(spare) => spare,
            None => self.prepare_spare()?,
        };
        let mut file = OpenOptions::new().read(true).write(true).open(&spare)?;
        let len = u32::try_from(file.metadata()?.len()).unwrap_or_default();
        file.seek(SeekFrom::Start(0))?;
        file.write_all(&self.header(base, self.durable, len))?;
        // A frame length of zero ends the log, so the file's old content is never replayed.
        file.write_all(&[0; FRAME])?;
        file.sync_data()?;
        fs::rename(&spare, &path)?;
        sync_dir(&self.dir)?;
        self.note_newest(base)?;
        let segment = Arc::new(Segment { file, path });
        self.segments.all.write().insert(base, segment.clone());
        self.current = Some((base, segment));
        self.has_gap |= self.durable < base;
        self.soiled = false;
        Ok(base)
    }

    /// Releases the segments before a checkpoint at `from`, as spares or by deleting them. The current segment is never
    /// released.
    pub(crate) fn forget_before(&mut self, from: u64) -> io::Result<()> {
        // Any gap lies before this checkpoint's segment, so the checkpoint has closed it.
        self.has_gap = false;
        self.durable = self.durable.max(from);
        let obsolete: Vec<_> = {
            let mut all = self.segments.all.write();
            let keep = all.split_off(&from);
            std::mem::replace(&mut *all, keep).into_values().collect()
        };
        let mut spares = self.spares()?.len();
        for segment in obsolete {
            if spares < SPARES_MAX && segment.file.metadata()?.len() == self.segment_bytes {
                spares += 1;
                let name = self.dir.join(format!("spare-{}", segment.path.file_stem().unwrap_or_default().display()));
                fs::rename(&segment.path, name)?;
            } else {
                fs::remove_file(&segment.path)?;
            }
        }
        sync_dir(&self.dir)
    }

    fn spares(&self) -> io::Result<Vec<PathBuf>> {
        let mut spares = Vec::new();
        for entry in fs::read_dir(&self.dir)? {
            let path = entry?.path();
            if path.file_name().and_then(|n| n.to_str()).is_some_and(|n| n.starts_with("spare-")) {
                spares.push(path);
            }
        }
        Ok(spares)
    }

    /// Makes a file for a coming segment, filled with zeros.
    fn prepare_spare(&self) -> io::Result<PathBuf> {
        let path = self.dir.join("making");
        let mut file = OpenOptions::new().write(true).create(true).truncate(true).open(&path)?;
        match fill(&mut file, self.segment_bytes) {
            // There is no room to preallocate, so let the file grow with each frame.
            Err(error) if is_no_room(&error) => {
                file.set_len(0)?;
                file.sync_all()?;
            }
            other => other?,
        }
        let spare = self.dir.join(format!("spare-new-{:x}", self.end));
        fs::rename(&path, &spare)?;
        Ok(spare)
    }
}

/// Writes `bytes` zeros and syncs them.
fn fill(file: &mut File, bytes: u64) -> io::Result<()> {
    let zeros = vec![0; 1 << 20];
    let mut left = bytes;
    while left > 0 {
        let n = left.min(zeros.len() as u64);
        file.write_all(&zeros[..n as usize])?;
        left -= n;
    }
    file.sync_all()
}

/// Whether the error means that the disk or the quota is full.
pub(crate) fn is_no_room(error: &io::Error) -> bool {
    use io::ErrorKind::{FileTooLarge, QuotaExceeded, StorageFull};
    matches!(error.kind(), StorageFull | QuotaExceeded | FileTooLarge)
}
