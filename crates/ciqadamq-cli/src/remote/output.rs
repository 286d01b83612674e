//! Writes a private file that appears only when it is complete.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use tempfile::NamedTempFile;

use super::Failure;

/// Has mode 0600. Dropping it leaves the target as it was.
pub(super) struct Output {
    file: NamedTempFile,
    target: PathBuf,
}

impl Output {
    pub(super) fn create(path: &Path) -> Result<Self, Failure> {
        if path == Path::new("-") {
            return Err(bad_file(path, "this command cannot write to standard output; name a file"));
        }
        // The rename would replace a device such as /dev/stdout.
        if fs::symlink_metadata(path).is_ok_and(|metadata| !metadata.is_file()) {
            return Err(bad_file(path, "exists and is not a regular file"));
        }
        let file = NamedTempFile::with_prefix_in(".ciqadamq-", directory(path));
        Ok(Self { file: file.map_err(|error| bad_file(path, error))?, target: path.into() })
    }

    pub(super) fn write(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        self.file.write_all(bytes).map_err(|error| bad_file(&self.target, error))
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
