//! Creates the directory of a Compose site, and gives it to the user that the services run as.

use std::collections::BTreeSet;
use std::fmt;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, lchown, symlink};
use std::path::{Path, PathBuf};

use ciqadamq_os::permissions;

use crate::init::files::{cannot_create, require_absent};

/// The user and the group of the broker's image.
const IMAGE_USER: u32 = 10_001;

/// A user and a group, by their numbers.
#[derive(Debug, Clone, Copy)]
pub(super) struct Owner(u32, u32);

impl Owner {
    /// No service should run as root. Any other user cannot give its files away, so the services run as that user.
    pub(super) fn of_services() -> Self {
        match permissions::user_and_group() {
            (0, _) => Self(IMAGE_USER, IMAGE_USER),
            (user, group) => Self(user, group),
        }
    }
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.0, self.1)
    }
}

/// Something to create, at a path within the site.
pub(super) struct Entry {
    path: PathBuf,
    kind: Kind,
}

enum Kind {
    File(String),
    /// A symbolic link with this target.
    Link(String),
    Directory,
}

impl Entry {
    pub(super) fn file(path: &str, text: String) -> Self {
        Self { path: path.into(), kind: Kind::File(text) }
    }

    pub(super) fn link(path: &str, target: String) -> Self {
        Self { path: path.into(), kind: Kind::Link(target) }
    }

    pub(super) fn directory(path: &str) -> Self {
        Self { path: path.into(), kind: Kind::Directory }
    }

    fn create(&self, dir: &Path, owner: Owner) -> io::Result<()> {
        let path = dir.join(&self.path);
        let parent = if matches!(self.kind, Kind::Directory) { &path } else { path.parent().unwrap_or(dir) };
        DirBuilder::new().recursive(true).mode(0o700).create(parent)?;
        match &self.kind {
            Kind::File(text) => write(&path, text)?,
            Kind::Link(target) => symlink(target, &path)?,
            Kind::Directory => {}
        }
        // The files at the top stay the operator's. They tell Docker what to run, so no service's user may change them.
        if parent == dir {
            return Ok(());
        }
        path.ancestors().take_while(|path| *path != dir).try_for_each(|path| lchown(path, Some(owner.0), Some(owner.1)))
    }
}

/// Creates all entries, or none, and replaces nothing. Only their owners can read them.
pub(super) fn create(dir: &Path, entries: &[Entry], owner: Owner) -> anyhow::Result<()> {
    let names = entries.iter().filter_map(|entry| entry.path.components().next());
    let tops: BTreeSet<_> = names.map(|name| dir.join(name)).collect();
    require_absent(tops.iter().cloned())?;
    fs::create_dir_all(dir).map_err(|error| cannot_create(dir, error))?;

    let created = entries
        .iter()
        .try_for_each(|entry| entry.create(dir, owner).map_err(|error| cannot_create(&dir.join(&entry.path), error)));
    if created.is_err()
        && let Err(error) = tops.iter().filter(|path| path.exists()).try_for_each(|path| remove(path))
    {
        eprintln!("warning: `{}` keeps a part of the site: {error}", dir.display());
    }
    created
}

fn write(path: &Path, text: &str) -> io::Result<()> {
    let mode = if path.extension().is_some_and(|extension| extension == "sh") { 0o700 } else { 0o600 };
    let mut file = File::options().mode(mode).write(true).create_new(true).open(path)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()
}

fn remove(path: &Path) -> io::Result<()> {
    if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) }
}
