//! What this node knows to be wrong with its own history. The file `raft/recovering` keeps that across restarts.
//!
//! An outdated file causes only a needless recovery.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ciqadamq_consensus::runtime::spawn_blocking;
use ciqadamq_core::Revision;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::error::LogError;

const FILE: &str = "recovering";
const TEMPORARY: &str = "recovering.new";

/// All fields are zero on a healthy node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Marks {
    /// It may have forgotten entries or its vote, so it does not vote until it has caught up.
    pub(crate) abstains: bool,
    /// Its users differ from the cluster's, and must be replaced.
    pub(crate) is_diverged: bool,
    /// The last revision of a history that it discarded. Sessions may carry any revision up to this one.
    pub(crate) discarded_until: Revision,
}

pub(crate) struct Standing {
    directory: PathBuf,
    marks: Mutex<Marks>,
    /// Held while the file is written.
    writing: Mutex<()>,
}

impl Standing {
    /// Reads the marks in the log's directory. A file that cannot be read is a reason to abstain.
    pub(crate) fn open(directory: &Path) -> Self {
        let unreadable = Marks { abstains: true, ..Marks::default() };
        let marks = match fs::read(directory.join(FILE)) {
            Ok(bytes) => postcard::from_bytes(&bytes).unwrap_or(unreadable),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Marks::default(),
            Err(_) => unreadable,
        };
        Self { directory: directory.to_owned(), marks: Mutex::new(marks), writing: Mutex::default() }
    }

    pub(crate) fn marks(&self) -> Marks {
        *self.marks.lock()
    }

    /// Changes the marks in memory, and returns whether that made a difference.
    pub(crate) fn change(&self, change: impl FnOnce(&mut Marks)) -> bool {
        let mut marks = self.marks.lock();
        let before = *marks;
        change(&mut marks);
        *marks != before
    }

    /// Makes the present marks durable.
    pub(crate) async fn save(self: &Arc<Self>) -> Result<(), LogError> {
        let this = self.clone();
        let saved = spawn_blocking(move || this.save_blocking()).await;
        saved.unwrap_or_else(|panic| Err(LogError::Panicked(panic)))
    }

    pub(crate) fn save_blocking(&self) -> Result<(), LogError> {
        let _writing = self.writing.lock();
        self.write(self.marks()).map_err(|source| LogError::Marks { path: self.directory.join(FILE), source })
    }

    fn write(&self, marks: Marks) -> io::Result<()> {
        let path = self.directory.join(FILE);
        if marks != Marks::default() {
            let temporary = self.directory.join(TEMPORARY);
            let mut file = File::create(&temporary)?;
            file.write_all(&postcard::to_stdvec(&marks).map_err(io::Error::other)?)?;
            file.sync_all()?;
            fs::rename(temporary, path)?;
        } else if path.exists() {
            fs::remove_file(path)?;
        }
        if cfg!(unix) { File::open(&self.directory)?.sync_all() } else { Ok(()) }
    }
}
