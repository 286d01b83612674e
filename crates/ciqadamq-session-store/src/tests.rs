//! Reads saved stores, whole and damaged.
#![allow(clippy::unwrap_used)]

mod crashes;
mod damage;
mod journal;
mod records;
mod release;
mod replica;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

/// A copy of a saved store.
struct Saved {
    dir: PathBuf,
    _root: TempDir,
}

impl Saved {
    fn new(name: &str) -> Self {
        Self::from_archive("src/tests/stores.tar.gz", name)
    }

    /// A log without a store.
    fn log(name: &str) -> Self {
        Self::from_archive("src/tests/logs.tar.gz", name)
    }

    fn from_archive(archive: &str, name: &str) -> Self {
        let root = extract(archive, &[name]);
        Self { dir: root.path().join(name), _root: root }
    }

    /// The store with its contents in the log, and the same store after a checkpoint.
    fn twice(name: &str) -> [Self; 2] {
        [Self::new(name), Self::new(&format!("{name}-checkpointed"))]
    }
}

impl AsRef<Path> for Saved {
    fn as_ref(&self) -> &Path {
        &self.dir
    }
}

/// Extracts these members of an archive, or all if none is named.
fn extract(archive: &str, members: &[&str]) -> TempDir {
    let root = TempDir::new().unwrap();
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join(archive);
    let status = Command::new("tar").arg("-xzf").arg(archive).arg("-C").arg(root.path()).args(members).status();
    assert!(status.unwrap().success());
    root
}

/// The segment files in a log's directory with their starting offsets, in order.
fn segments(log: &Path) -> Vec<(u64, PathBuf)> {
    let offset = |path: &Path| u64::from_str_radix(path.file_name()?.to_str()?.strip_suffix(".log")?, 16).ok();
    let paths = fs::read_dir(log).unwrap().map(|entry| entry.unwrap().path());
    let mut found: Vec<_> = paths.filter_map(|path| Some((offset(&path)?, path))).collect();
    found.sort();
    found
}

fn change(path: &Path, edit: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(path).unwrap();
    edit(&mut bytes);
    fs::write(path, bytes).unwrap();
}
