//! Finds a configuration file that is mounted at the image's usual path, while the node reads another one.
//!
//! The Compose file of 2.4.0 mounted the configuration there, so a site's override file may still do so. A file that
//! merely exists there says nothing: the image and the Debian package both install one.

use std::fs;
use std::path::{Path, PathBuf};

use crate::Source;

const DIRECTORY: &str = "/etc/ciqadamq";
const FILE: &str = "/etc/ciqadamq/ciqadamq.toml";

/// There is no warning on a system without `/proc`.
pub(crate) fn warning(source: &Source) -> Option<String> {
    let file = Path::new(FILE);
    if !file.is_file() {
        return None;
    }
    // Other mount points may have names that are not UTF-8.
    let table = fs::read("/proc/self/mountinfo").ok()?;
    let table = String::from_utf8_lossy(&table);
    let mounts: Vec<_> = table.lines().filter_map(Mount::parse).collect();
    let is_mounted = |path: &str| mounts.iter().any(|mount| mount.point == Path::new(path) && !mount.is_own(&mounts));

    // A mounted directory may hold a file for each node.
    let used = source.path().and_then(|path| std::path::absolute(path).ok());
    let uses_directory = used.as_deref().and_then(Path::parent) == Some(Path::new(DIRECTORY));
    let is_for_this_node = is_mounted(FILE) || is_mounted(DIRECTORY) && !uses_directory;
    let is_ignored = is_for_this_node && !used.is_some_and(|used| have_same_content(&used, file));
    is_ignored.then(|| {
        format!(
            "`{FILE}` is mounted but not used, because the configuration comes from {source}; name the mounted file in \
             CIQADAMQ_CONFIG or --config, or remove the mount"
        )
    })
}

/// One line of `/proc/self/mountinfo`. Special characters in its paths stay escaped.
struct Mount<'a> {
    id: &'a str,
    parent_id: &'a str,
    device: &'a str,
    /// The path of the mounted file or directory within its file system.
    root: &'a Path,
    point: &'a Path,
}

impl<'a> Mount<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let mut fields = line.split(' ');
        Some(Self {
            id: fields.next()?,
            parent_id: fields.next()?,
            device: fields.next()?,
            root: Path::new(fields.next()?),
            point: Path::new(fields.next()?),
        })
    }

    /// Whether it mounts a path on itself, as systemd does to make that path read-only.
    fn is_own(&self, all: &[Self]) -> bool {
        let parent = all.iter().find(|parent| parent.id == self.parent_id && parent.device == self.device);
        parent.and_then(|parent| parent.path_in_file_system(self.point)).is_some_and(|covered| covered == self.root)
    }

    fn path_in_file_system(&self, path: &Path) -> Option<PathBuf> {
        Some(self.root.join(path.strip_prefix(self.point).ok()?))
    }
}

fn have_same_content(first: &Path, second: &Path) -> bool {
    fs::read(first).is_ok_and(|first| fs::read(second).is_ok_and(|second| first == second))
}
