//! File operations beside sled: creating the directory, fsync, the watermark and the check of free space.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use ciqadamq_core::Revision;
use thiserror::Error;

use crate::blobs::Blobs;
use crate::error::WriteError;

/// The free space that a commit requires. The largest batch needs far less, but sled must never fill the disk during a
/// commit, because it cannot recover from that without being reopened.
pub(crate) const RESERVE_BYTES: u64 = 8 * 1024 * 1024;

/// Holds the last acknowledged revision, next to sled's files.
const WATERMARK: &str = "last-revision";

/// A disk has less than [`RESERVE_BYTES`] free.
#[derive(Debug, Clone, Error)]
#[error("disk of {path:?} has {free_bytes} bytes free, less than {RESERVE_BYTES}; free some space")]
pub(crate) struct LowSpace {
    path: PathBuf,
    free_bytes: u64,
}

/// Creates the directory with access for its owner only. Returns `true` if it did not exist.
pub(crate) fn prepare_directory(path: &Path) -> io::Result<bool> {
    if path.is_dir() {
        warn_if_others_can_read(path);
        return Ok(false);
    }
    if let Some(parent) = path.parent().filter(|p| !p.as_os_str().is_empty()) {
        fs::create_dir_all(parent)?;
    }
    #[cfg_attr(not(unix), allow(unused_mut))]
    let mut builder = fs::DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.create(path)?;
    Ok(true)
}

#[cfg(unix)]
fn warn_if_others_can_read(path: &Path) {
    use std::os::unix::fs::PermissionsExt;
    // Ignore an error here: opening the directory will report it.
    if let Ok(meta) = fs::metadata(path)
        && meta.permissions().mode() & 0o005 == 0o005
    {
        tracing::warn!(path = %path.display(), "user store is readable by everybody on this machine; run chmod 700 on it");
    }
}

#[cfg(not(unix))]
fn warn_if_others_can_read(_path: &Path) {}

/// The files that the store syncs or writes itself.
pub(crate) struct Disk {
    path: PathBuf,
    data: File,
    blobs: Blobs,
    watermark: File,
}

impl Disk {
    /// Opens the files of a database that sled has opened, and reads the watermark.
    ///
    /// The watermark is the last acknowledged revision. It is `None` if its file is missing, or is empty because of a
    /// crash during its creation.
    pub(crate) fn open(path: &Path) -> io::Result<(Self, Option<Revision>)> {
        let data = OpenOptions::new().read(true).write(true).open(path.join("db"))?;
        let mut watermark =
            OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path.join(WATERMARK))?;
        let mut bytes = Vec::new();
        Read::by_ref(&mut watermark).take(17).read_to_end(&mut bytes)?;
        let last = parse_watermark(&bytes);
        if last.is_none() && !bytes.is_empty() {
            let text = "`last-revision` is damaged, so the broker cannot tell whether acknowledged changes are missing";
            return Err(io::Error::new(io::ErrorKind::InvalidData, text));
        }
        Ok((Self { path: path.to_owned(), data, blobs: Blobs::of(path), watermark }, last))
    }

    /// Whether a watermark file exists, without making one.
    pub(crate) fn has_watermark(path: &Path) -> bool {
        path.join(WATERMARK).exists()
    }

    /// Makes the files and the directories that name them durable. Called once, when the store is opened.
    pub(crate) fn sync_everything(&mut self, last: Revision) -> io::Result<()> {
        self.blobs.sync_new()?;
        self.data.sync_all()?;
        // The watermark must never be ahead of the durable data.
        self.acknowledge(last)?;
        self.watermark.sync_all()?;
        if cfg!(unix) {
            File::open(self.path.join("conf"))?.sync_all()?;
            File::open(&self.path)?.sync_all()?;
            let parent = self.path.parent().filter(|p| !p.as_os_str().is_empty()).unwrap_or(Path::new("."));
            // The parent may belong to another user. Its owner must then make it durable.
            if let Ok(parent) = File::open(parent) {
                parent.sync_all()?;
            }
        }
        Ok(())
    }

    /// Flushes sled and makes its writes durable, blob files included.
    ///
    /// On Linux sled's flush ends in `sync_file_range`, which neither commits the file's new size nor empties the
    /// drive's cache, so a power cut can take away what was "flushed". Elsewhere sled itself calls fsync.
    pub(crate) fn sync(&mut self, db: &sled::Db) -> Result<(), WriteError> {
        // Blobs go first, because the flush writes the pointers to them.
        self.blobs.sync_new().map_err(WriteError::Fsync)?;
        db.flush()?;
        self.blobs.sync_after_flush().map_err(WriteError::Fsync)?;
        if cfg!(target_os = "linux") { self.data.sync_data().map_err(WriteError::Fsync) } else { Ok(()) }
    }

    /// Records that changes up to `last` are durable. The file is not synced, because an old watermark is harmless.
    pub(crate) fn acknowledge(&mut self, last: Revision) -> io::Result<()> {
        self.watermark.seek(SeekFrom::Start(0))?;
        self.watermark.write_all(&watermark(last))
    }
}

/// Bytes of the database in this directory.
pub(crate) fn size(path: &Path) -> io::Result<u64> {
    Ok(fs::metadata(path.join("db"))?.len())
}

/// Returns an error value if the disk of `path` is nearly full.
pub(crate) fn space_problem(path: &Path) -> Option<LowSpace> {
    // Allow the write if the file system cannot report its free space. A failed write is detected anyway.
    let free_bytes = fs2::available_space(path).ok()?;
    (free_bytes < RESERVE_BYTES).then(|| LowSpace { path: path.to_owned(), free_bytes })
}

/// The revision followed by its complement, which detects torn or foreign content.
fn watermark(last: Revision) -> [u8; 16] {
    ((u128::from(last.0) << 64) | u128::from(!last.0)).to_be_bytes()
}

fn parse_watermark(bytes: &[u8]) -> Option<Revision> {
    let value = u128::from_be_bytes(bytes.try_into().ok()?);
    let (high, low) = ((value >> 64) as u64, value as u64);
    (high == !low).then_some(Revision(high))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_watermark_is_parsed_and_invalid_bytes_are_rejected() {
        for revision in [0, 1, 77, u64::MAX] {
            assert_eq!(parse_watermark(&watermark(Revision(revision))), Some(Revision(revision)));
        }
        assert_eq!(parse_watermark(&[0; 16]), None);
        assert_eq!(parse_watermark(&[]), None);
        assert_eq!(parse_watermark(&[1; 17]), None);
    }

    #[cfg(unix)]
    #[test]
    fn the_directory_is_private_and_its_parents_are_made() {
        use std::os::unix::fs::PermissionsExt;
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a/b/users");
        assert!(prepare_directory(&path).unwrap());
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o700);
        assert!(!prepare_directory(&path).unwrap());
    }
}
