//! Makes sled's blob files durable.
//!
//! sled writes a page larger than 128 KiB to its own file in `blobs/`, and syncs neither the file nor the directory. It never
//! changes a finished blob, so each needs one fsync.
//!
//! Listing the directory at every commit would get slower as blobs accumulate. It is listed only if its modification time
//! has changed. Two changes within one clock tick get the same time, so the time is set to the past before each listing.

use std::collections::HashSet;
use std::ffi::{OsStr, OsString};
use std::fs::{self, File, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The `blobs` directory of one database.
pub(crate) struct Blobs {
    path: PathBuf,
    synced: HashSet<OsString>,
    /// Blobs synced since the last flush, with their lengths. sled's reads split pages, so another thread may still have
    /// been writing them.
    recent: Vec<(OsString, u64)>,
    /// The modification time set before the last listing.
    marker: Option<SystemTime>,
}

impl Blobs {
    /// Treats all existing blobs as new: the previous process may not have synced them.
    pub(crate) fn of(database: &Path) -> Self {
        Self { path: database.join("blobs"), synced: HashSet::new(), recent: Vec::new(), marker: None }
    }

    /// Syncs the blobs created since the last call, and their directory.
    pub(crate) fn sync_new(&mut self) -> io::Result<()> {
        if self.is_unchanged()? {
            return Ok(());
        }
        self.marker = None;
        let marker = self.backdate();
        let names =
            fs::read_dir(&self.path)?.map(|entry| Ok(entry?.file_name())).collect::<io::Result<HashSet<_>>>()?;
        let before = self.recent.len();
        for name in names.difference(&self.synced) {
            if let Some(file) = self.open(name)? {
                self.recent.push((name.clone(), file.metadata()?.len()));
                file.sync_all()?;
            }
        }
        if cfg!(unix) && self.recent.len() > before {
            File::open(&self.path)?.sync_all()?;
        }
        (self.synced, self.marker) = (names, marker);
        Ok(())
    }

    /// Syncs the blobs that grew or appeared during sled's flush, which waits for unfinished ones.
    pub(crate) fn sync_after_flush(&mut self) -> io::Result<()> {
        for (name, synced_bytes) in std::mem::take(&mut self.recent) {
            if let Some(file) = self.open(&name)?
                && file.metadata()?.len() != synced_bytes
            {
                file.sync_all()?;
            }
        }
        self.sync_new()
    }

    fn is_unchanged(&self) -> io::Result<bool> {
        Ok(self.marker == Some(fs::metadata(&self.path)?.modified()?))
    }

    /// Returns `None` if the time cannot be set. Every call then lists the directory, which is slower but safe.
    fn backdate(&self) -> Option<SystemTime> {
        let an_hour_ago = UNIX_EPOCH.elapsed().ok()?.as_secs().checked_sub(3600)?;
        let marker = UNIX_EPOCH + Duration::from_secs(an_hour_ago);
        File::open(&self.path).and_then(|directory| directory.set_modified(marker)).ok()?;
        Some(marker)
    }

    /// Returns `None` if sled has removed the blob because its page was rewritten.
    fn open(&self, name: &OsStr) -> io::Result<Option<File>> {
        match OpenOptions::new().write(true).open(self.path.join(name)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            opened => opened.map(Some),
        }
    }
}

#[cfg(all(test, unix))]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn each_blob_is_synced_once_and_an_unchanged_directory_is_not_listed() {
        let dir = tempfile::tempdir().unwrap();
        let mut blobs = Blobs::of(dir.path());
        fs::create_dir(&blobs.path).unwrap();
        for name in (0..50).map(|number| OsString::from(number.to_string())) {
            fs::write(blobs.path.join(&name), "page").unwrap();
            blobs.sync_new().unwrap();
            assert_eq!(blobs.recent, [(name, 4)]);
            assert!(blobs.is_unchanged().unwrap());
            blobs.sync_after_flush().unwrap();
        }
        fs::remove_file(blobs.path.join("0")).unwrap();
        blobs.sync_new().unwrap();
        assert_eq!((blobs.synced.len(), blobs.recent.len()), (49, 0));
    }
}
