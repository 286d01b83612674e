//! The store's directory: its lock, every change to its files, and its faults.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, ErrorKind, Read, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use ciqadamq_consensus::runtime;
use ciqadamq_core::NodeId;
use ciqadamq_session_state::PayloadId;
use parking_lot::{Mutex, RwLock};

use super::file_cache::{CachedFile, FileCache, RETIRED};
use super::payloads::{COMPACTING, Reports};
use crate::error::{damaged, is_damage};
use crate::{DiskHook, Fault, LogConfig};

pub(crate) const LOG: &str = "log";
pub(crate) const PAYLOADS: &str = "payloads";
pub(crate) const INCOMING: &str = "incoming";

/// Labels for [`set_aside`].
pub(crate) const CORRUPT: &str = "corrupt";
pub(crate) const DIVERGED: &str = "diverged";
pub(crate) const DISCARDED: &str = "discarded";

/// The activity that failed. Each one clears its own fault.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Cause {
    Space,
    Write,
    Stall,
    Rotation,
    Checkpoint,
    Raft,
}

#[derive(Default)]
pub(crate) struct Faults {
    any: AtomicBool,
    /// The store is closed. Background work that is still running then fails, and such a failure is not recorded as a
    /// fault.
    pub(super) is_closed: AtomicBool,
    all: Mutex<BTreeMap<Cause, Fault>>,
    /// The first damage that was found in the log or the checkpoint.
    damage: OnceLock<String>,
    /// The store has left the group because of that damage, and waits to be replaced.
    pub(crate) is_renounced: AtomicBool,
    pub(crate) unreadable: Reports,
    /// The missing payloads that no other node has either, in ascending order.
    pub(crate) lost: Mutex<Vec<PayloadId>>,
    pub(crate) divergence: OnceLock<Divergence>,
}

/// Evidence that this store has another history than the majority's.
#[derive(Clone, Copy)]
pub(crate) struct Divergence {
    /// The node that was compared.
    pub(crate) node: NodeId,
    /// The histories differ at this index, and perhaps earlier.
    pub(crate) index: u64,
    pub(crate) cause: &'static str,
}

impl Faults {
    /// Why the store cannot be trusted.
    pub(crate) fn damage(&self) -> Option<String> {
        self.damage.get().cloned()
    }

    pub(crate) fn note_damage(&self, description: String) {
        self.damage.get_or_init(|| description);
    }

    /// Records damage if this error, from a read of the log or the checkpoint, proves it.
    pub(super) fn note_if_damage(&self, error: &io::Error) {
        if is_damage(error) {
            self.note_damage(error.to_string());
        }
    }

    pub(crate) fn first(&self) -> Option<Fault> {
        self.any.load(Ordering::Acquire).then(|| self.all.lock().values().next().cloned())?
    }

    pub(crate) fn has(&self, cause: Cause) -> bool {
        self.any.load(Ordering::Acquire) && self.all.lock().contains_key(&cause)
    }

    pub(crate) fn has_only(&self, cause: Cause) -> bool {
        self.any.load(Ordering::Acquire) && self.all.lock().keys().eq([&cause])
    }

    pub(crate) fn set(&self, cause: Cause, fault: Option<Fault>) {
        if self.is_closed.load(Ordering::Acquire) {
            return;
        }
        let mut all = self.all.lock();
        match fault {
            Some(fault) => all.insert(cause, fault),
            None => all.remove(&cause),
        };
        match (self.any.swap(!all.is_empty(), Ordering::AcqRel), all.values().next()) {
            (false, Some(fault)) => tracing::error!(%fault, "the session store has a fault"),
            (true, None) => tracing::info!("the session store has recovered"),
            _ => {}
        }
    }

    pub(crate) fn record<T>(&self, cause: Cause, result: &io::Result<T>) {
        self.set(cause, result.as_ref().err().map(Fault::from));
    }
}

pub(crate) struct Disk {
    pub(crate) path: PathBuf,
    pub(super) faults: Arc<Faults>,
    hook: Option<Arc<dyn DiskHook>>,
    cache: FileCache,
    /// An operator is checking or salvaging the store, so an I/O error counts as damage.
    pub(super) is_inspected: AtomicBool,
    /// The lock file. `None` after `close`, which keeps unfinished background work out of a successor's files.
    lock: RwLock<Option<File>>,
}

/// An open file. It stays readable after it has been renamed or removed.
pub(crate) struct DiskFile {
    pub(super) disk: Arc<Disk>,
    file: Arc<File>,
    pub(crate) name: String,
}

/// An immutable file that need not be open. Like a [`DiskFile`], it stays readable after it has been renamed or
/// removed.
pub(super) struct SealedFile {
    pub(super) disk: Arc<Disk>,
    cached: Arc<CachedFile>,
    /// For error messages.
    name: String,
}

impl Disk {
    pub(crate) fn lock(config: &LogConfig, faults: Arc<Faults>) -> io::Result<Arc<Self>> {
        let path = std::path::absolute(&config.path)?;
        for name in [LOG, PAYLOADS] {
            create_dir(&path.join(name))?;
        }
        let lock = options().create(true).open(path.join("lock"))?;
        lock.try_lock()?;
        Ok(Arc::new(Self {
            cache: FileCache::new(&path),
            path,
            faults,
            is_inspected: AtomicBool::new(false),
            hook: config.disk_hook.clone(),
            lock: RwLock::new(Some(lock)),
        }))
    }

    /// Waits for running operations, fails all later ones and unlocks the directory.
    pub(crate) fn close(&self) {
        self.lock.write().take();
    }

    pub(crate) fn create(self: &Arc<Self>, name: String) -> io::Result<DiskFile> {
        let file = self.change("create", &name, |path| options().create(true).truncate(true).open(path))?;
        Ok(DiskFile { disk: self.clone(), file: file.into(), name })
    }

    pub(crate) fn create_dir(&self, name: &str) -> io::Result<()> {
        self.change("create", name, create_dir)
    }

    /// Opens a file that must exist.
    pub(crate) fn open(self: &Arc<Self>, name: String) -> io::Result<DiskFile> {
        match options().open(self.path.join(&name)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Err(damaged(format!("{name} is missing"))),
            file => Ok(DiskFile { disk: self.clone(), file: file?.into(), name }),
        }
    }

    pub(crate) fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.change("rename", from, |from| self.cache.rename(from, self.path.join(to)))
    }

    pub(crate) fn sync_dir(&self, name: &str) -> io::Result<()> {
        self.change("sync", name, sync_dir)
    }

    /// Removes a file or a directory, if it exists.
    pub(crate) fn remove(&self, name: &str) -> io::Result<()> {
        match self.change("remove", name, |path| self.cache.remove(path)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            result => result,
        }
    }

    /// Removes the files of a directory that are not named in `keep`.
    pub(crate) fn sweep(&self, dir: &str, keep: impl Iterator<Item = String>) -> io::Result<()> {
        let keep: BTreeSet<_> = keep.collect();
        self.list(dir)?.iter().filter(|name| !keep.contains(*name)).try_for_each(|name| self.remove(name))
    }

    pub(crate) fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        fs::read_dir(self.path.join(dir))?.map(|entry| Ok(format!("{dir}/{}", entry?.file_name().display()))).collect()
    }

    /// The size of all files, except those that vanish during the scan.
    pub(crate) fn bytes(&self) -> u64 {
        let dirs = ["", LOG, PAYLOADS, INCOMING, RETIRED].into_iter().flat_map(|dir| fs::read_dir(self.path.join(dir)));
        dirs.flatten().flat_map(|entry| entry?.metadata()).filter(|file| file.is_file()).map(|file| file.len()).sum()
    }

    /// The free space, or `None` if it is unknown. The file that a running compaction writes counts as free, because
    /// the compaction will free more than that.
    pub(crate) fn free_bytes(&self) -> Option<u64> {
        let borrowed = || fs::metadata(self.path.join(COMPACTING)).map_or(0, |file| file.len());
        let before = borrowed();
        let injected = self.hook.as_ref().and_then(|hook| hook.free_bytes(&self.path));
        Some(injected.or_else(|| fs2::available_space(&self.path).ok())? + before.max(borrowed()))
    }

    /// Whether the node has set the previous store aside, and no operator has discarded a store since.
    pub(crate) fn replaces_lost_store(&self) -> io::Result<bool> {
        let Some((parent, name)) = self.path.parent().zip(self.path.file_name()) else { return Ok(false) };
        let prefix = format!("{}.", name.display());
        let describe = |name: &str| {
            let (label, time) = name.strip_prefix(&prefix)?.split_once('-')?;
            let is_discarded = label == DISCARDED;
            (is_discarded || label == CORRUPT || label == DIVERGED).then_some((time.parse::<u64>().ok()?, is_discarded))
        };
        let mut newest = None;
        for entry in fs::read_dir(parent)? {
            newest = newest.max(describe(&entry?.file_name().to_string_lossy()));
        }
        Ok(newest.is_some_and(|(_, is_discarded)| !is_discarded))
    }

    fn before_read(&self, name: &str) -> io::Result<()> {
        self.hook.as_ref().map_or(Ok(()), |hook| hook.before_read(&self.path.join(name)))
    }

    fn change<T>(&self, operation: &str, name: &str, work: impl FnOnce(&Path) -> io::Result<T>) -> io::Result<T> {
        let (lock, path) = (self.lock.read(), self.path.join(name));
        if lock.is_none() {
            return Err(io::Error::other("it is closed"));
        }
        if let Some(hook) = &self.hook {
            hook.before(operation, &path)?;
        }
        work(&path)
    }
}

impl SealedFile {
    /// Reads bytes that the kernel has in its cache. Never waits for the disk.
    pub(super) fn try_read(&self, offset: u64, len: usize) -> Option<Vec<u8>> {
        let file = self.cached.if_open().filter(|_| self.disk.hook.is_none())?;
        read_cached(&file, offset, len)
    }

    /// Only a file that is missing from an open store is damage. Other failures, such as too many open files, may be
    /// temporary.
    pub(super) fn open(&self) -> io::Result<DiskFile> {
        let Self { disk, cached, name } = self;
        let has_store = || disk.lock.read().is_some() && disk.path.join(PAYLOADS).is_dir();
        match disk.cache.open(cached) {
            Err(error) if error.kind() == ErrorKind::NotFound && has_store() => {
                Err(damaged(format!("{name} is missing")))
            }
            file => Ok(DiskFile { disk: disk.clone(), file: file?, name: name.clone() }),
        }
    }
}

impl DiskFile {
    /// Closes a file that no longer changes. Error messages refer to it as `name` from now on.
    pub(super) fn seal(self, name: String) -> SealedFile {
        let cached = self.disk.cache.handle(self.disk.path.join(&self.name));
        SealedFile { disk: self.disk, cached, name }
    }

    pub(crate) fn write(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.disk.change("write", &self.name, |_| write_at(&self.file, bytes, offset))
    }

    /// Writes page by page: a large write can make the kernel cache, and later sync, the file in larger units.
    pub(crate) fn write_zeros(&self, from: u64, to: u64) -> io::Result<()> {
        let page = |at: u64| write_at(&self.file, &[0; 4096][..(to - at).min(4096) as usize], at);
        self.disk.change("write", &self.name, |_| (from..to).step_by(4096).try_for_each(page))
    }

    pub(crate) fn sync(&self) -> io::Result<()> {
        self.disk.change("sync", &self.name, |_| runtime::sync(|| self.file.sync_data()))
    }

    pub(crate) fn read(&self, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; len];
        self.read_into(&mut bytes, offset)?;
        Ok(bytes)
    }

    /// Only a file that is too short is damaged. Any other error may be temporary.
    fn read_into(&self, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        let read = self.disk.before_read(&self.name).and_then(|()| read_at(&self.file, bytes, offset));
        read.map_err(|error| {
            if error.kind() == ErrorKind::UnexpectedEof || self.disk.is_inspected.load(Ordering::Relaxed) {
                self.damaged(offset, error)
            } else {
                io::Error::other(format!("{} cannot be read at byte {offset}: {error}", self.name))
            }
        })
    }

    pub(crate) fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    pub(crate) fn read_all(&self) -> io::Result<Vec<u8>> {
        self.read(0, self.len()? as usize)
    }

    pub(crate) fn damaged(&self, offset: u64, reason: impl std::fmt::Display) -> io::Error {
        damaged(format!("{} is damaged at byte {offset}: {reason}", self.name))
    }
}

/// Reads a part of a file from its start to its end.
pub(super) struct FileReader {
    file: Arc<DiskFile>,
    unread: Range<u64>,
}

impl FileReader {
    pub(super) fn new(file: Arc<DiskFile>, unread: Range<u64>) -> Self {
        Self { file, unread }
    }

    pub(super) fn unread_bytes(&self) -> u64 {
        self.unread.end.saturating_sub(self.unread.start)
    }
}

impl Read for FileReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let len = self.unread_bytes().min(buffer.len() as u64) as usize;
        self.file.read_into(&mut buffer[..len], self.unread.start)?;
        self.unread.start += len as u64;
        Ok(len)
    }
}

/// Writes a new file from its start.
pub(super) struct FileWriter<'a> {
    file: &'a DiskFile,
    written: u64,
}

impl<'a> FileWriter<'a> {
    pub(super) fn new(file: &'a DiskFile) -> Self {
        Self { file, written: 0 }
    }
}

impl Write for FileWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write(bytes, self.written)?;
        self.written += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Renames a store's directory to `NAME.LABEL-TIME`.
pub(crate) fn set_aside(path: &Path, label: &str) -> io::Result<PathBuf> {
    let mut time = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    loop {
        let aside = path.with_added_extension(format!("{label}-{time}"));
        if !aside.try_exists()? {
            return fs::rename(path, &aside).map(|()| aside);
        }
        time += 1;
    }
}

fn create_dir(path: &Path) -> io::Result<()> {
    let Some(parent) = path.parent().filter(|_| !path.is_dir()) else { return Ok(()) };
    create_dir(parent)?;
    let mut builder = DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.recursive(true).create(path)?;
    sync_dir(parent)
}

fn options() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.read(true).write(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options
}

pub(crate) fn sync_dir(path: &Path) -> io::Result<()> {
    // Other systems cannot open a directory.
    if cfg!(unix) { runtime::sync(|| File::open(path)?.sync_all()) } else { Ok(()) }
}

#[cfg(target_os = "linux")]
fn read_cached(file: &File, at: u64, len: usize) -> Option<Vec<u8>> {
    let mut bytes = vec![0; len];
    let read =
        rustix::io::preadv2(file, &mut [io::IoSliceMut::new(&mut bytes)], at, rustix::io::ReadWriteFlags::NOWAIT);
    (read == Ok(len)).then_some(bytes)
}

#[cfg(not(target_os = "linux"))]
fn read_cached(_: &File, _: u64, _: usize) -> Option<Vec<u8>> {
    None
}

#[cfg(unix)]
fn read_at(file: &File, bytes: &mut [u8], at: u64) -> io::Result<()> {
    std::os::unix::fs::FileExt::read_exact_at(file, bytes, at)
}

#[cfg(unix)]
fn write_at(file: &File, bytes: &[u8], at: u64) -> io::Result<()> {
    std::os::unix::fs::FileExt::write_all_at(file, bytes, at)
}

#[cfg(windows)]
fn read_at(file: &File, mut bytes: &mut [u8], mut at: u64) -> io::Result<()> {
    while !bytes.is_empty() {
        match std::os::windows::fs::FileExt::seek_read(file, bytes, at)? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            n => {
                bytes = &mut bytes[n..];
                at += n as u64;
            }
        }
    }
    Ok(())
}

#[cfg(windows)]
fn write_at(file: &File, mut bytes: &[u8], mut at: u64) -> io::Result<()> {
    while !bytes.is_empty() {
        let n = std::os::windows::fs::FileExt::seek_write(file, bytes, at)?;
        bytes = &bytes[n..];
        at += n as u64;
    }
    Ok(())
}
