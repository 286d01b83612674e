//! Finds the file or directory whose owner or mode denies the access, and describes the remedy.

use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt as _;
use std::path::{self, Path, PathBuf};

use ciqadamq_core::shell_path;
use rustix::fs::{Access, access};
use rustix::io::Errno;
use rustix::process::{getegid, geteuid};

const READ: u32 = 0o4;
const WRITE: u32 = 0o2;
const SEARCH: u32 = 0o1;
const GROUP_RIGHTS: u32 = 0o070;
const ROOT: u32 = 0;
const EXPOSURE: &str = "lets all users open the files inside, so first give mode 0600 to secrets that this process does not read, such as .env";

pub fn read_remedy(path: &Path) -> Option<String> {
    let path = path::absolute(path).ok()?;
    let Some(obstacle) = Obstacle::at(&path, READ) else { return closed_ancestor_remedy(&path) };
    let command = obstacle.commands(format!("chown {} {}", own_ids(), shell_path(&path)));
    Some(obstacle.remedy(&command))
}

pub fn directory_remedy(dir: &Path, entries: &[&Path]) -> Option<String> {
    let dir = path::absolute(dir).ok()?;
    if !dir.exists() {
        return closed_ancestor_remedy(&dir).or_else(|| creation_remedy(&dir));
    }
    let entries: Vec<_> = entries.iter().map(|entry| dir.join(entry)).filter(|entry| entry.exists()).collect();
    let obstacle = Obstacle::within(&dir, &entries)?;
    let ids = own_ids();
    // The directory may hold other programs' files too, so the command names our entries if they can be seen.
    let chown = if is_denied(&dir, SEARCH) {
        format!("chown -R {ids} {}", shell_path(&dir))
    } else if entries.is_empty() {
        format!("chown {ids} {}", shell_path(&dir))
    } else {
        let entries: Vec<_> = entries.iter().map(|entry| shell_path(entry)).collect();
        format!("chown {ids} {} && chown -R {ids} {}", shell_path(&dir), entries.join(" "))
    };
    Some(obstacle.remedy(&obstacle.commands(chown)))
}

pub fn directory_obstacle(dir: &Path, entries: &[&Path]) -> Option<String> {
    let entries: Vec<_> = entries.iter().map(|entry| dir.join(entry)).collect();
    let obstacle = if dir.exists() { Obstacle::within(dir, &entries) } else { Obstacle::to_creating(dir) }?;
    Some(describe(&obstacle.path, &obstacle.metadata))
}

pub fn is_on_read_only_mount(path: &Path) -> bool {
    access(path, Access::WRITE_OK) == Err(Errno::ROFS)
}

/// `None` if `chmod 600` alone leaves the file readable for this process.
pub fn handover_remedy(path: &Path) -> Option<String> {
    let metadata = fs::metadata(path).ok()?;
    if [ROOT, metadata.uid()].contains(&geteuid().as_raw()) {
        return None;
    }
    let path = path::absolute(path).ok()?;
    let file = shell_path(&path);
    Some(format!("{}; run `chown {} {file} && chmod 600 {file}`", describe(&path, &metadata), own_ids()))
}

/// A file or directory on which the process lacks a right.
struct Obstacle {
    path: PathBuf,
    metadata: Metadata,
    /// The rights that the process needs, as one digit of a mode.
    needed: u32,
}

impl Obstacle {
    /// A directory needs the right to search it as well.
    fn at(path: &Path, needed: u32) -> Option<Self> {
        let metadata = fs::metadata(path).ok()?;
        let needed = if metadata.is_dir() { needed | SEARCH } else { needed };
        is_denied(path, needed).then(|| Self { path: path.into(), metadata, needed })
    }

    /// The first obstacle to writing to `dir`, or to anything in and below these paths in it.
    fn within(dir: &Path, entries: &[PathBuf]) -> Option<Self> {
        Self::at(dir, READ | WRITE).or_else(|| entries.iter().find_map(|entry| first_unwritable(entry)))
    }

    fn to_creating(dir: &Path) -> Option<Self> {
        Self::at(dir.ancestors().find(|ancestor| ancestor.exists())?, WRITE)
    }

    fn allows_owner(&self) -> bool {
        (self.metadata.mode() >> 6) & self.needed == self.needed
    }

    fn allows_group(&self) -> bool {
        (self.metadata.mode() >> 3) & self.needed == self.needed
    }

    /// `chown` if the process is not the owner, and a `chmod` if the owner lacks the rights too.
    fn commands(&self, chown: String) -> String {
        let rights = if self.needed & WRITE == 0 { "rX" } else { "rwX" };
        let chmod = format!("chmod u+{rights} {}", shell_path(&self.path));
        if self.allows_owner() {
            chown
        } else if self.metadata.uid() == geteuid().as_raw() {
            chmod
        } else {
            format!("{chown} && {chmod}")
        }
    }

    /// Adds Docker's options where they help, but never suggests root's user or group.
    fn remedy(&self, command: &str) -> String {
        let (owner, group) = (self.metadata.uid(), self.metadata.gid());
        let mut text = format!("{}; run `{command}`", describe(&self.path, &self.metadata));
        text += " (for a mount, with the path on the host)";
        if group != ROOT && self.allows_group() && owner != geteuid().as_raw() {
            text += &format!(", or add the process to the group (Docker: --group-add {group})");
        }
        if owner != ROOT && self.allows_owner() {
            text += &format!(", or run the process as the owner (Docker: --user {owner}:{group})");
        }
        text
    }
}

/// Does not follow links to directories, which could form a cycle.
fn first_unwritable(path: &Path) -> Option<Obstacle> {
    Obstacle::at(path, READ | WRITE).or_else(|| {
        let entries = fs::read_dir(path).ok()?.flatten();
        let mut entries = entries.filter(|entry| entry.file_type().is_ok_and(|kind| !kind.is_symlink()));
        entries.find_map(|entry| first_unwritable(&entry.path()))
    })
}

/// The remedy if the process may not search a directory above `path`. That directory belongs to somebody else, so the
/// remedy only adds the search permission. Its mode may be all that protects its files, so the remedy opens it only to
/// the process's group, unless another group uses it.
fn closed_ancestor_remedy(path: &Path) -> Option<String> {
    let obstacle = path.ancestors().skip(1).find_map(|ancestor| Obstacle::at(ancestor, SEARCH))?;
    let dir = shell_path(&obstacle.path);
    let group = getegid().as_raw();
    let is_group_unused = obstacle.metadata.mode() & GROUP_RIGHTS == 0;
    if is_group_unused || obstacle.metadata.gid() == group {
        let remedy = obstacle.remedy(&format!("chgrp {group} {dir} && chmod g+x {dir}"));
        return Some(format!("{remedy}; `chmod a+x` works too, but {EXPOSURE}"));
    }
    Some(format!("{}; `chmod a+x` {EXPOSURE}", obstacle.remedy(&format!("chmod a+x {dir}"))))
}

fn creation_remedy(dir: &Path) -> Option<String> {
    let obstacle = Obstacle::to_creating(dir)?;
    let (user, group) = user_and_group();
    Some(obstacle.remedy(&format!("install -d -m 700 -o {user} -g {group} {}", shell_path(dir))))
}

/// The numbers of the user and the group that own this process's new files.
pub fn user_and_group() -> (u32, u32) {
    (geteuid().as_raw(), getegid().as_raw())
}

/// Asks the kernel, which also considers the process's supplementary groups and the file's ACL.
fn is_denied(path: &Path, needed: u32) -> bool {
    let rights = [(READ, Access::READ_OK), (WRITE, Access::WRITE_OK), (SEARCH, Access::EXEC_OK)];
    let wanted = rights.into_iter().filter(|(bit, _)| needed & bit != 0).map(|(_, right)| right);
    access(path, wanted.collect()) == Err(Errno::ACCESS)
}

fn describe(path: &Path, metadata: &Metadata) -> String {
    format!(
        "`{}` has owner {}:{} and mode {:04o}, and this process runs as user {}",
        path.display(),
        metadata.uid(),
        metadata.gid(),
        metadata.mode() & 0o7777,
        own_ids()
    )
}

fn own_ids() -> String {
    format!("{}:{}", geteuid().as_raw(), getegid().as_raw())
}
