//! Writes a private file that appears only when it is complete.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use tempfile::NamedTempFile;

use super::Failure;

/// The file is synced after this many bytes, because a broker on the same disk may have to wait for all of this file's
/// unwritten data when it syncs its log.
const UNSYNCED_BYTES_MAX: usize = 4 << 20;

/// An output file with mode 0600. Dropping it without a commit leaves the target as it was.
pub(super) struct Output {
    file: NamedTempFile,
    target: PathBuf,
    unsynced_bytes: usize,
}

impl Output {
    pub(super) fn create(path: &Path) -> Result<Self, Failure> {
        // The rename would replace a device such as /dev/stdout.
        if fs::symlink_metadata(path).is_ok_and(|metadata| !metadata.is_file()) {
            return Err(bad_file(path, "exists and is not a regular file; name a file, or `-` for standard output"));
        }
        let file = NamedTempFile::with_prefix_in(".ciqadamq-", directory(path));
        let file = file.map_err(|error| ciqadamq_os::permissions::explain_create(directory(path), error));
        Ok(Self { file: file.map_err(|error| bad_file(path, error))?, target: path.into(), unsynced_bytes: 0 })
    }

    pub(super) fn write(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        let mut pieces = bytes.chunks(UNSYNCED_BYTES_MAX);
        pieces.try_for_each(|piece| self.write_piece(piece)).map_err(|error| bad_file(&self.target, error))
    }

    fn write_piece(&mut self, piece: &[u8]) -> io::Result<()> {
        if self.unsynced_bytes + piece.len() > UNSYNCED_BYTES_MAX {
            self.file.as_file().sync_data()?;
            self.unsynced_bytes = 0;
        }
        self.unsynced_bytes += piece.len();
        self.file.write_all(piece)
    }

    pub(super) fn commit(self) -> Result<(), Failure> {
        let commit = || -> io::Result<()> {
            self.file.as_file().sync_all()?;
            self.file.persist(&self.target)?;
            if cfg!(unix) { File::open(directory(&self.target))?.sync_all() } else { Ok(()) }
        };
        commit().map_err(|error| bad_file(&self.target, error))
    }
}

pub(super) fn bad_file(path: &Path, problem: impl std::fmt::Display) -> Failure {
    Failure::Usage(format!("{}: {problem}", path.display()))
}

fn directory(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_file_is_synced_in_pieces_and_appears_whole() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("backup");
        let content: Vec<u8> = (0..=250).cycle().take(4 * UNSYNCED_BYTES_MAX).collect();
        let (small, large) = content.split_at(UNSYNCED_BYTES_MAX + 1);
        let mut output = Output::create(&path).unwrap();
        for bytes in small.chunks(100_000).chain([large]) {
            output.write(bytes).unwrap();
            assert!((1..=UNSYNCED_BYTES_MAX).contains(&output.unsynced_bytes));
        }
        assert!(!path.exists());
        output.commit().unwrap();
        assert!(fs::read(&path).unwrap() == content);
    }
}
