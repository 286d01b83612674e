//! Keeps only a few of the store's immutable files open, however many there are.
//!
//! A [`CachedFile`] stays readable after its name is removed or given to another file, as an open file would. It then
//! has a hard link in [`RETIRED`] until it is dropped.

use std::collections::{BTreeMap, VecDeque};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

pub(super) const RETIRED: &str = "retired";
const OPEN_MAX: usize = 32;

/// Numbers the links of all stores, because a file can outlive its store and a successor has the same directory.
static NEXT_LINK: AtomicU64 = AtomicU64::new(0);

pub(super) struct FileCache {
    retired: PathBuf,
    named: Mutex<BTreeMap<PathBuf, Weak<CachedFile>>>,
    /// In the order in which they were opened.
    open: Mutex<VecDeque<Weak<CachedFile>>>,
}

pub(super) struct CachedFile(Mutex<Place>);

struct Place {
    /// `None` if the file has no name, and must therefore stay open.
    path: Option<PathBuf>,
    is_retired: bool,
    file: Option<Arc<File>>,
}

impl FileCache {
    pub(super) fn new(store: &Path) -> Self {
        Self { retired: store.join(RETIRED), named: Mutex::default(), open: Mutex::default() }
    }

    /// A handle to the file that has this path now. It is opened when it is read.
    pub(super) fn handle(&self, path: PathBuf) -> Arc<CachedFile> {
        let mut named = self.named.lock();
        named.get(&path).and_then(Weak::upgrade).unwrap_or_else(|| {
            let place = Place { path: Some(path.clone()), is_retired: false, file: None };
            let cached = Arc::new(CachedFile(Mutex::new(place)));
            named.insert(path, Arc::downgrade(&cached));
            cached
        })
    }

    /// Opens a file unless it is open, and closes the oldest one beyond the limit.
    pub(super) fn open(&self, cached: &Arc<CachedFile>) -> io::Result<Arc<File>> {
        let mut place = cached.0.lock();
        if let Some(file) = &place.file {
            return Ok(file.clone());
        }
        let file: Arc<File> = place.open()?;
        drop(place);
        let mut open = self.open.lock();
        open.push_back(Arc::downgrade(cached));
        let oldest = if open.len() > OPEN_MAX { open.pop_front() } else { None };
        drop(open);
        if let Some(oldest) = oldest.and_then(|oldest| oldest.upgrade()) {
            oldest.0.lock().close();
        }
        Ok(file)
    }

    /// Renames any file of the store.
    pub(super) fn rename(&self, from: &Path, to: PathBuf) -> io::Result<()> {
        self.retire(&to)?;
        let Some(cached) = self.find(from) else { return fs::rename(from, to) };
        let mut place = cached.0.lock();
        fs::rename(from, &to)?;
        place.path = Some(to.clone());
        drop(place);
        let mut named = self.named.lock();
        named.remove(from);
        named.insert(to, Arc::downgrade(&cached));
        Ok(())
    }

    /// Removes any file or directory of the store. The files in a directory do not stay readable.
    pub(super) fn remove(&self, path: &Path) -> io::Result<()> {
        if path.is_dir() {
            self.named.lock().retain(|file, _| !file.starts_with(path));
            return fs::remove_dir_all(path);
        }
        self.retire(path)?;
        fs::remove_file(path)
    }

    /// Makes the handles of a file independent of its path.
    fn retire(&self, path: &Path) -> io::Result<()> {
        if let Some(cached) = self.find(path) {
            let link = self.retired.join(NEXT_LINK.fetch_add(1, Ordering::Relaxed).to_string());
            let mut place = cached.0.lock();
            let is_linked = fs::create_dir_all(&self.retired).and_then(|()| fs::hard_link(path, &link)).is_ok();
            if !is_linked && place.file.is_none() && path.try_exists()? {
                // The disk is full, or its file system has no hard links.
                place.open()?;
            }
            place.path = is_linked.then_some(link);
            place.is_retired = true;
        }
        self.named.lock().remove(path);
        Ok(())
    }

    fn find(&self, path: &Path) -> Option<Arc<CachedFile>> {
        self.named.lock().get(path)?.upgrade()
    }
}

impl CachedFile {
    /// The file, if it is open and nobody is opening or renaming it.
    pub(super) fn if_open(&self) -> Option<Arc<File>> {
        self.0.try_lock()?.file.clone()
    }
}

impl Place {
    fn open(&mut self) -> io::Result<Arc<File>> {
        let file: File = File::open(self.path.as_ref().ok_or(io::ErrorKind::NotFound)?)?;
        Ok(self.file.insert(Arc::new(file)).clone())
    }

    fn close(&mut self) {
        if self.path.is_some() {
            self.file = None;
        }
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        if let Some(link) = self.path.as_ref().filter(|_| self.is_retired) {
            // The next start removes a link that is left.
            drop(fs::remove_file(link));
        }
    }
}

#[cfg(all(test, unix))]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::os::unix::fs::FileExt as _;

    use super::*;

    #[test]
    fn few_files_are_open_and_all_stay_readable_after_a_rename_or_removal() {
        for can_link in [true, false] {
            let dir = tempfile::tempdir().unwrap();
            let cache = FileCache::new(dir.path());
            if !can_link {
                fs::write(&cache.retired, []).unwrap();
            }
            let path = |number: u8| dir.path().join(number.to_string());
            (0..100).for_each(|number| fs::write(path(number), [number]).unwrap());
            let files: Vec<_> = (0..100).map(|number| cache.handle(path(number))).collect();
            cache.rename(&path(0), path(1)).unwrap();
            (50..100).for_each(|number| cache.remove(&path(number)).unwrap());

            for number in (0..100).chain(0..100) {
                let mut content = [0];
                cache.open(&files[usize::from(number)]).unwrap().read_exact_at(&mut content, 0).unwrap();
                assert_eq!(content, [number]);
            }
            let open = files.iter().filter(|cached| cached.0.lock().file.is_some()).count();
            assert_eq!(open, if can_link { OPEN_MAX } else { OPEN_MAX + 51 });
            drop(files);
            assert_eq!(fs::read_dir(&cache.retired).into_iter().flatten().count(), 0);
        }
    }
}
