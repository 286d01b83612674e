//! Replaces a sled database with a copy of its live entries.
//!
//! sled leaves removed and replaced values in its files until it happens to reuse their space, so only new files are free
//! of them. The copy is built in `rewrite.new/`, and is renamed to `rewrite/` when it is complete. The database is then closed,
//! and [`install`] moves the copy's files into place. The original counts until its file `db` is replaced, so [`recover`] discards
//! a copy that has not got that far. That copy may be outdated, because an earlier release ignores it after a rollback.

use std::fs::{self, File};
use std::io;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use fs2::FileExt as _;
use sled::{Batch, Db, IVec, Tree};

use crate::blobs::Blobs;
use crate::disk;

const PARTIAL: &str = "rewrite.new";
const COMPLETE: &str = "rewrite";
/// Where the original's blobs are while the copy is installed, within [`COMPLETE`].
const OLD_BLOBS: &str = "old-blobs";
/// The free space that a copy leaves. The session store shares the disk, and refuses messages below 64 MiB.
const SPARE_BYTES: u64 = 80 * 1024 * 1024;
const CACHE_BYTES: u64 = 4 * 1024 * 1024;
/// The entries of one step. Changes wait for one step at most.
const STEP_ENTRIES: usize = 1000;
/// How long sled's threads may take to let go of a closed database.
const CLOSE_WAIT: Duration = Duration::from_secs(5);

/// An unfinished copy of a database with the default tree and one other. Dropping it deletes its files.
pub(crate) struct Rewrite {
    db: Db,
    tree: Tree,
    /// The last key that was copied from the other tree.
    copied: Option<IVec>,
    /// This comes last, so that the files are closed first.
    directory: Partial,
}

/// A durable copy. Dropping it deletes its files.
pub(crate) struct Sealed(Partial);

/// The directory of the original. Dropping this deletes an unfinished copy in it.
struct Partial(PathBuf);

impl Rewrite {
    /// Begins a copy of the database in `path`, whose other tree is `tree`.
    pub(crate) fn begin(path: &Path, tree: &Tree) -> io::Result<Self> {
        remove_partial(path)?;
        check_space(path, disk::size(path)?)?;
        let directory = Partial(path.to_owned());
        disk::prepare_directory(&path.join(PARTIAL))?;
        let settings = sled::Config::default().path(path.join(PARTIAL)).cache_capacity(CACHE_BYTES);
        let db = settings.flush_every_ms(None).open()?;
        Ok(Self { tree: db.open_tree(tree.name())?, db, copied: None, directory })
    }

    /// Copies the next entries of the other tree. Returns `true` if none is left.
    pub(crate) fn step(&mut self, from: &Tree) -> io::Result<bool> {
        check_space(&self.directory.0, 0)?;
        let start = self.copied.clone().map_or(Bound::Unbounded, Bound::Excluded);
        let mut count = 0;
        for entry in from.range((start, Bound::Unbounded)).take(STEP_ENTRIES) {
            let (key, value) = entry?;
            self.tree.insert(&key, value)?;
            self.copied = Some(key);
            count += 1;
        }
        Ok(count < STEP_ENTRIES)
    }

    /// Repeats a change that the other tree has taken since the copy began.
    pub(crate) fn apply(&self, batch: Batch) -> io::Result<()> {
        Ok(self.tree.apply_batch(batch)?)
    }

    /// Copies the default tree, and makes the copy durable. The original must not change any more.
    pub(crate) fn seal(self, from: &Db) -> io::Result<Sealed> {
        let Self { db, tree, directory, .. } = self;
        for entry in from.iter() {
            let (key, value) = entry?;
            db.insert(key, value)?;
        }
        db.flush()?;
        drop((tree, db));
        let partial = directory.0.join(PARTIAL);
        lock(&partial)?.sync_all()?;
        Blobs::of(&partial).sync_new()?;
        sync_directory(&partial)?;
        Ok(Sealed(directory))
    }
}

impl Sealed {
    /// Makes the copy ready for [`install`]. The original must take no further write, because that would be lost.
    pub(crate) fn commit(self) -> io::Result<()> {
        let Self(Partial(path)) = &self;
        fs::rename(path.join(PARTIAL), path.join(COMPLETE))
    }
}

impl Drop for Partial {
    fn drop(&mut self) {
        if let Err(error) = remove_partial(&self.0) {
            tracing::warn!(path = %self.0.display(), %error, "an unfinished copy of the user store was not deleted");
        }
    }
}

/// Moves a committed copy into place. This process has closed the database since the commit.
pub(crate) fn install(path: &Path) -> io::Result<()> {
    let copy = path.join(COMPLETE);
    // The original's threads may still delete blobs by their names, which the copy uses too.
    let _original = lock(path)?;
    sync_directory(path)?;
    // A snapshot of sled points into the old file. sled recovers without one.
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        if entry.file_name().as_encoded_bytes().starts_with(b"snap.") {
            fs::remove_file(entry.path())?;
        }
    }
    for (from, to) in renames(path) {
        fs::rename(from, to)?;
        sync_directory(&copy)?;
        sync_directory(path)?;
    }
    fs::remove_dir_all(copy)?;
    sync_directory(path)
}

/// The steps of [`install`]. The last one makes the copy count.
fn renames(path: &Path) -> [(PathBuf, PathBuf); 3] {
    let copy = path.join(COMPLETE);
    [
        (path.join("blobs"), copy.join(OLD_BLOBS)),
        (copy.join("blobs"), path.join("blobs")),
        (copy.join("db"), path.join("db")),
    ]
}

/// Cleans up after an interrupted [`install`], and undoes it unless it has replaced `db`. Every step may be repeated.
pub(crate) fn recover(path: &Path) -> io::Result<()> {
    let copy = path.join(COMPLETE);
    if !copy.try_exists()? {
        return Ok(());
    }
    let _original = lock(path)?;
    if copy.join("db").try_exists()? && copy.join(OLD_BLOBS).try_exists()? {
        remove_directory(&path.join("blobs"))?;
        fs::rename(copy.join(OLD_BLOBS), path.join("blobs"))?;
        sync_directory(&copy)?;
        sync_directory(path)?;
    }
    fs::remove_dir_all(copy)?;
    sync_directory(path)
}

/// Fails unless the disk can take this many more bytes, and still has [`SPARE_BYTES`].
fn check_space(path: &Path, bytes: u64) -> io::Result<()> {
    let (free_bytes, needed_bytes) = (fs2::available_space(path)?, bytes + SPARE_BYTES);
    if free_bytes >= needed_bytes {
        return Ok(());
    }
    let text =
        format!("disk of {path:?} has {free_bytes} bytes free, and a copy needs {needed_bytes}; free some space");
    Err(io::Error::new(io::ErrorKind::StorageFull, text))
}

/// Deletes the copy that a crash has interrupted. The caller has opened the database, so no other process writes that copy.
pub(crate) fn remove_partial(path: &Path) -> io::Result<()> {
    remove_directory(&path.join(PARTIAL))
}

fn remove_directory(path: &Path) -> io::Result<()> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

/// Waits until nobody has the database in this directory open, and takes sled's lock on it.
fn lock(path: &Path) -> io::Result<File> {
    let (file, began) = (File::options().read(true).write(true).open(path.join("db"))?, Instant::now());
    while let Err(error) = file.try_lock_exclusive() {
        if began.elapsed() >= CLOSE_WAIT {
            return Err(error);
        }
        thread::sleep(Duration::from_millis(5));
    }
    Ok(file)
}

fn sync_directory(path: &Path) -> io::Result<()> {
    if cfg!(unix) { File::open(path)?.sync_all() } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::database::open_sled;

    const REMOVED: &[u8] = b"a value that was removed";

    fn has_removed_value(path: &Path) -> bool {
        fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path()).any(|path| match fs::read(&path) {
            Ok(bytes) => bytes.windows(REMOVED.len()).any(|window| window == REMOVED),
            Err(_) => has_removed_value(&path),
        })
    }

    /// Leaves a committed copy of a database that has changed during the copy, and has a value in a blob.
    fn commit_copy(path: &Path) {
        let db = open_sled(path, CACHE_BYTES).unwrap();
        let tree = db.open_tree("users").unwrap();
        db.insert("format", "2").unwrap();
        tree.insert("large", vec![7; 600_000]).unwrap();
        tree.insert("removed", REMOVED).unwrap();
        (0..=STEP_ENTRIES).for_each(|number| drop(tree.insert(number.to_be_bytes(), "old").unwrap()));
        db.flush().unwrap();
        assert!(has_removed_value(path));
        tree.remove("removed").unwrap();

        let mut rewrite = Rewrite::begin(path, &tree).unwrap();
        assert!(!rewrite.step(&tree).unwrap());
        let mut batch = Batch::default();
        batch.insert(&0_usize.to_be_bytes(), "new");
        batch.remove(&1_usize.to_be_bytes());
        tree.apply_batch(batch.clone()).unwrap();
        rewrite.apply(batch).unwrap();
        assert!(rewrite.step(&tree).unwrap());
        db.flush().unwrap();
        rewrite.seal(&db).unwrap().commit().unwrap();
    }

    #[test]
    fn either_the_original_or_its_copy_is_whole_wherever_a_crash_has_interrupted_the_installation() {
        for steps_done in 0..=3 {
            let directory = tempfile::tempdir().unwrap();
            let path = directory.path();
            commit_copy(path);
            drop(lock(path).unwrap());
            renames(path)[..steps_done].iter().for_each(|(from, to)| fs::rename(from, to).unwrap());

            let db = open_sled(path, CACHE_BYTES).unwrap();
            let tree = db.open_tree("users").unwrap();
            assert_eq!(db.get("format").unwrap().unwrap(), "2");
            assert_eq!(tree.get(0_usize.to_be_bytes()).unwrap().unwrap(), "new");
            assert_eq!(tree.get("large").unwrap().unwrap().len(), 600_000);
            assert_eq!(tree.len(), STEP_ENTRIES + 1);
            assert_eq!(has_removed_value(path), steps_done < 3);
            assert!(!path.join(COMPLETE).exists());
        }
    }

    #[test]
    fn a_copy_from_before_a_rollback_does_not_replace_the_changes_of_the_earlier_release() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        commit_copy(path);
        drop(lock(path).unwrap());
        let earlier = sled::Config::default().path(path).flush_every_ms(None).open().unwrap();
        earlier.insert("change", "kept").unwrap();
        earlier.flush().unwrap();
        drop(earlier);
        assert_eq!(open_sled(path, CACHE_BYTES).unwrap().get("change").unwrap().unwrap(), "kept");
    }
}
