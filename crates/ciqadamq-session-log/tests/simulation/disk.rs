//! A node's disk: real files that are never synced, with simulated delays, and the damage that they can suffer.

use std::collections::BTreeMap;
use std::io::{Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;
use std::{fs, io};

use ciqadamq_session_log::{DiskHook, simulation};
use parking_lot::Mutex;

pub const NORMAL_SYNC: Duration = Duration::from_millis(1);

/// The disk as one process sees it.
#[derive(Debug)]
pub struct Access {
    pub sync_time: Arc<Mutex<Duration>>,
    pub is_dead: AtomicBool,
}

impl DiskHook for Access {
    fn before(&self, operation: &str, _: &Path) -> io::Result<()> {
        if self.is_dead.load(SeqCst) {
            return Err(io::Error::other("the process is dead"));
        }
        if operation == "sync" {
            simulation::spend(*self.sync_time.lock());
        }
        Ok(())
    }
}

/// The contents of a store's files.
pub struct Image(BTreeMap<PathBuf, Vec<u8>>);

impl Image {
    pub fn take(store: &Path) -> Self {
        let all = ["", "log", "payloads"].into_iter().flat_map(|dir| files(&store.join(dir)));
        Self(all.map(|path| (path.clone(), fs::read(path).unwrap())).collect())
    }

    pub fn restore(self, store: &Path) {
        fs::remove_dir_all(store).unwrap();
        for (path, bytes) in self.0 {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, bytes).unwrap();
        }
    }
}

pub fn files(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let mut files: Vec<_> = paths.filter(|path| path.is_file() && !path.ends_with("lock")).collect();
    files.sort();
    files
}

/// Flips one bit. `choose` gets the length of the file without its final zeros, and returns the offset.
pub fn flip(path: &Path, choose: impl FnOnce(usize) -> usize) {
    let bytes = fs::read(path).unwrap();
    // Compaction leaves empty files.
    let Some(last) = bytes.iter().rposition(|byte| *byte != 0) else { return };
    let at = choose(last + 1);
    let mut file = fs::File::options().write(true).open(path).unwrap();
    file.seek(SeekFrom::Start(at as u64)).unwrap();
    file.write_all(&[bytes[at] ^ 0x10]).unwrap();
}

/// Damages the record with this content: its identifier, its checksum or the content itself.
pub fn damage_payload(store: &Path, content: &[u8]) {
    let distance = [16, 4, 0][simulation::number(0..3) as usize];
    for file in files(&store.join("payloads")) {
        if let Some(at) = fs::read(&file).unwrap().windows(content.len()).position(|text| text == content) {
            flip(&file, |_| at - distance);
        }
    }
}

/// Damages the last frame of the log.
pub fn damage_last_frame(store: &Path) {
    flip(files(&store.join("log")).last().unwrap(), |used| used - 1);
}

/// Leaves the remains of a write that was never completed.
pub fn tear_tail(store: &Path) {
    flip(files(&store.join("log")).last().unwrap(), |used| used + 40);
}
