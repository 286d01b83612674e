//! Remembers that the log may have lost entries which this node had applied, until the driver has told the devices.
//!
//! The marks are empty files beside the store's directory, because they must outlast a store that is set aside.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

use crate::store::sync_dir;
use crate::{Durability, LogConfig};

/// The log has lost entries, or may have.
const REWOUND: &str = "rewound";
/// A single node has applied entries that are not on its disk. A start that finds this mark has lost them.
const UNSYNCED: &str = "unsynced";

/// One occasion on which the log may have lost entries. See [`crate::SessionLog::rewind`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rewind(u64);

pub(crate) struct Rewinds {
    /// The store's directory. `None` in memory mode.
    store: Option<PathBuf>,
    /// Held while the files change.
    marks: Mutex<Marks>,
}

#[derive(Default)]
struct Marks {
    count: u64,
    is_pending: bool,
    is_unsynced: bool,
}

impl Rewinds {
    /// The caller has locked the store. Blocks for the disk, like the other methods that change something.
    pub(crate) fn open(config: &LogConfig) -> io::Result<Self> {
        let mut marks = Marks::default();
        let store = (config.durability != Durability::Memory).then(|| config.path.clone());
        if let Some(store) = &store {
            let rewound = path_of(store, REWOUND);
            unless_missing(fs::rename(path_of(store, UNSYNCED), &rewound))?;
            marks.is_pending = rewound.try_exists()?;
        }
        Ok(Self { store, marks: Mutex::new(marks) })
    }

    /// `None` also while a mark is being written, so this never blocks.
    pub(crate) fn pending(&self) -> Option<Rewind> {
        let marks = self.marks.try_lock()?;
        marks.is_pending.then_some(Rewind(marks.count))
    }

    /// Whether no rewind is pending. `false` also while a mark is being written, so this never blocks.
    pub(crate) fn is_settled(&self) -> bool {
        self.marks.try_lock().is_some_and(|marks| !marks.is_pending)
    }

    /// Call it before the entries are given up.
    pub(crate) fn note(&self) -> io::Result<()> {
        let mut marks = self.marks.lock();
        marks.count += 1;
        marks.is_pending = true;
        self.store.as_deref().map_or(Ok(()), mark_rewound)
    }

    /// A later rewind stays pending.
    pub(crate) fn forget(&self, rewind: Rewind) -> io::Result<()> {
        let mut marks = self.marks.lock();
        if Rewind(marks.count) != rewind {
            return Ok(());
        }
        marks.is_pending = false;
        self.store.as_deref().map_or(Ok(()), |store| remove(store, REWOUND))
    }

    pub(crate) fn set_unsynced(&self, is_unsynced: bool) -> io::Result<()> {
        let mut marks = self.marks.lock();
        if let Some(store) = self.store.as_deref().filter(|_| marks.is_unsynced != is_unsynced) {
            if is_unsynced { create(store, UNSYNCED) } else { remove(store, UNSYNCED) }?;
            marks.is_unsynced = is_unsynced;
        }
        Ok(())
    }
}

/// For a store that is not open.
pub(crate) fn mark_rewound(store: &Path) -> io::Result<()> {
    create(store, REWOUND)
}

fn create(store: &Path, mark: &str) -> io::Result<()> {
    let path = std::path::absolute(path_of(store, mark))?;
    // Another account may own an existing mark.
    if !path.try_exists()? {
        File::create(&path)?;
    }
    path.parent().map_or(Ok(()), sync_dir)
}

/// A mark that returns after a crash costs the devices one needless reload, so the directory is not synced.
fn remove(store: &Path, mark: &str) -> io::Result<()> {
    unless_missing(fs::remove_file(path_of(store, mark)))
}

/// A name with a dot would look like a store that was set aside.
pub(crate) fn path_of(store: &Path, mark: &str) -> PathBuf {
    store.with_file_name(format!("{}-{mark}", store.file_name().unwrap_or_default().display()))
}

pub(crate) fn unless_missing(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => result,
    }
}
