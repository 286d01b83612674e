//! Finds and damages bytes in a broker's files, without knowing their formats.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

/// A position in a file.
#[derive(Debug)]
pub struct Place {
    path: PathBuf,
    offset: u64,
}

/// The contents of all files below a directory, which may be missing or changing.
pub fn contents(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    for path in fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()) {
        if path.is_dir() {
            files.append(&mut contents(&path));
        } else if let Ok(bytes) = fs::read(&path) {
            files.insert(path, bytes);
        }
    }
    files
}

/// The first occurrence of `text` in the files below a directory.
pub fn find(dir: &Path, text: &str) -> Option<Place> {
    contents(dir).into_iter().find_map(|(path, bytes)| {
        let offset = bytes.windows(text.len()).position(|window| window == text.as_bytes())?;
        Some(Place { path, offset: offset as u64 })
    })
}

impl Place {
    /// The middle of a file.
    pub fn middle_of(path: PathBuf) -> Self {
        let offset = path.metadata().unwrap().len() / 2;
        Self { path, offset }
    }

    /// Flips one bit in place, so that a process that has the file open reads the damage.
    pub fn flip_bit(&self) {
        let file = self.open();
        let mut byte = [0];
        file.read_exact_at(&mut byte, self.offset).unwrap();
        file.write_all_at(&[byte[0] ^ 1], self.offset).unwrap();
    }

    /// Overwrites the rest of the file with zeros, as if those pages had never reached the disk.
    pub fn erase_rest(&self) {
        let file = self.open();
        let rest = file.metadata().unwrap().len() - self.offset;
        file.write_all_at(&vec![0; rest as usize], self.offset).unwrap();
    }

    fn open(&self) -> File {
        File::options().read(true).write(true).open(&self.path).unwrap()
    }
}
