//! The file in which a node keeps the hashes of its tokens for its next start.

use std::fs::{self, OpenOptions};
use std::io::{self, ErrorKind, Write as _};
use std::path::Path;

use ciqadamq_core::with_causes;
use serde::{Deserialize, Serialize};
use tracing::warn;

/// A token's salted SHA-256.
pub(crate) type Hash = [u8; 32];

/// The content of the file.
#[derive(Serialize, Deserialize)]
pub(crate) struct Record {
    pub(crate) salt: [u8; 16],
    /// Each token and when a later process forgets it, in seconds since 1970. The newest is first.
    pub(crate) tokens: Vec<(Hash, u64)>,
}

impl Record {
    pub(crate) fn empty() -> Self {
        Self { salt: rand::random(), tokens: Vec::new() }
    }

    pub(crate) fn hashes(&self) -> Vec<Hash> {
        self.tokens.iter().map(|(hash, _)| *hash).collect()
    }
}

/// A missing or damaged file counts as empty.
pub(crate) fn load(path: &Path) -> Record {
    let read = fs::read(path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
    read.unwrap_or_else(|error| {
        if error.kind() != ErrorKind::NotFound {
            warn!(path = %path.display(), error = with_causes(&error), "the hashes of earlier replication tokens are ignored");
        }
        Record::empty()
    })
}

/// Replaces the file. Only its owner may read it.
pub(crate) fn save(path: &Path, record: &Record) -> io::Result<()> {
    let draft = path.with_extension("new");
    let mut options = OpenOptions::new();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    let mut file = options.write(true).create(true).truncate(true).open(&draft)?;
    file.write_all(&serde_json::to_vec(record)?)?;
    file.sync_all()?;
    fs::rename(draft, path)
}
