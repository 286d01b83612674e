//! Reads a cgroup's memory limit, and the memory in it that the kernel cannot reclaim.
//!
//! The cgroup's own total is of no use here: it includes the page cache, which fills any limit and is given up on demand.

use std::fs;
use std::path::{Path, PathBuf};

use procfs_core::ProcessCGroups;
use procfs_core::process::MountInfos;

use super::SOCKET_BYTES;

/// The inode and the directory entry of a socket. Version 2 lists them as reclaimable, also while the socket is open.
const SOCKET_INODE_BYTES: u64 = 1000;
/// Page tables and thread stacks are assumed to take at most the process's pages divided by this.
const PAGE_TABLE_DIVISOR: u64 = 64;

#[derive(Debug, Clone)]
pub(super) struct Cgroup {
    dir: PathBuf,
    version: Version,
}

#[derive(Debug, Clone, Copy)]
enum Version {
    V1,
    V2,
}

/// The process's cgroup and its ancestors.
pub(super) fn find(groups: &ProcessCGroups, mounts: &MountInfos) -> Vec<Cgroup> {
    let mut found = Vec::new();
    for group in groups {
        let controls_memory = group.controllers.iter().any(|name| name == "memory");
        for mount in mounts {
            let version = match mount.fs_type.as_str() {
                "cgroup2" if group.hierarchy == 0 => Version::V2,
                "cgroup" if controls_memory && mount.super_options.contains_key("memory") => Version::V1,
                _ => continue,
            };
            // A container mounts only its own part of the hierarchy.
            let Ok(own) = Path::new(&group.pathname).strip_prefix(&mount.root) else { continue };
            found.extend(own.ancestors().map(|dir| Cgroup { dir: mount.mount_point.join(dir), version }));
        }
    }
    found
}

impl Cgroup {
    /// A cgroup without a limit has the word "max", a huge number, or no such file.
    pub(super) fn limit_bytes(&self) -> Option<u64> {
        let names: &[&str] = match self.version {
            Version::V1 => &["memory.limit_in_bytes"],
            Version::V2 => &["memory.max", "memory.high"],
        };
        names.iter().filter_map(|name| self.number(name)).filter(|bytes| *bytes > 0).min()
    }

    /// Anonymous and shared memory, also in swap, socket buffers and kernel objects. `None` if the statistics cannot be read.
    pub(super) fn unreclaimable_bytes(&self, open_files: u64) -> Option<u64> {
        let statistics = fs::read_to_string(self.dir.join("memory.stat")).ok()?;
        let field = |name: &str| {
            statistics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse::<u64>().ok())
        };
        match self.version {
            Version::V1 => {
                let pages =
                    field("total_rss")? + ["total_shmem", "total_swap"].into_iter().filter_map(field).sum::<u64>();
                let socket_buffers = self.number("memory.kmem.tcp.usage_in_bytes").unwrap_or(0);
                // Version 1 has one figure for all kernel objects. It includes caches of file names, which can be huge
                // and are reclaimable, so cap it at an estimate.
                let objects_max = open_files * SOCKET_BYTES + pages / PAGE_TABLE_DIVISOR;
                let objects = self.number("memory.kmem.usage_in_bytes").unwrap_or(0).min(objects_max);
                Some(pages + socket_buffers + objects)
            }
            Version::V2 => {
                let further =
                    ["shmem", "sock", "slab_unreclaimable", "kernel_stack", "pagetables", "percpu", "vmalloc"];
                let inodes = field("slab_reclaimable").unwrap_or(0).min(open_files * SOCKET_INODE_BYTES);
                // A page that has come back from swap can keep its place there.
                let swap = self.number("memory.swap.current").unwrap_or(0);
                let swapped = swap.saturating_sub(field("swapcached").unwrap_or(0));
                Some(field("anon")? + further.into_iter().filter_map(field).sum::<u64>() + inodes + swapped)
            }
        }
    }

    fn number(&self, file: &str) -> Option<u64> {
        fs::read_to_string(self.dir.join(file)).ok()?.trim().parse().ok()
    }
}
