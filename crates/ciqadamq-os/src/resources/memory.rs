//! The process's memory use and memory limits. Only Linux gives these figures.

mod cgroup;
#[cfg(all(test, unix))]
mod tests;

use std::fs;

use procfs_core::process::MountInfos;
use procfs_core::{FromRead as _, ProcessCGroups};

use self::cgroup::Cgroup;

/// The memory of an idle connection, with its socket.
pub const CONNECTION_BYTES: u64 = 8000 + SOCKET_BYTES;
/// The kernel's objects for an idle socket.
const SOCKET_BYTES: u64 = 4000;

/// The sources of the memory limit.
#[derive(Debug)]
pub struct MemoryLimit {
    configured_bytes: u64,
    cgroups: Vec<Cgroup>,
}

/// The limits at one moment. They can change while the process runs.
#[derive(Debug, Default)]
pub struct Limits {
    /// The configured limit or the machine's memory, whichever is lower.
    process_bytes: Option<u64>,
    /// The cgroups that have a limit below the machine's memory.
    cgroups: Vec<(Cgroup, u64)>,
}

impl MemoryLimit {
    /// Finds the process's cgroups. With 0 as `configured_bytes`, only the system's limits apply.
    pub fn find(configured_bytes: u64) -> Self {
        let groups = ProcessCGroups::from_file("/proc/self/cgroup").ok();
        let mounts = MountInfos::from_file("/proc/self/mountinfo").ok();
        let cgroups = groups.zip(mounts).map(|(groups, mounts)| cgroup::find(&groups, &mounts));
        Self { configured_bytes, cgroups: cgroups.unwrap_or_default() }
    }

    /// Reads the lowest limit.
    pub fn bytes(&self) -> Option<u64> {
        self.read().lowest_bytes()
    }

    /// Reads all limits.
    pub fn read(&self) -> Limits {
        let machine = read_size("/proc/meminfo", "MemTotal:");
        let configured = Some(self.configured_bytes).filter(|bytes| *bytes > 0);
        let limited = self.cgroups.iter().filter_map(|cgroup| {
            let limit = cgroup.limit_bytes().filter(|limit| machine.is_none_or(|machine| *limit < machine))?;
            Some((cgroup.clone(), limit))
        });
        Limits { process_bytes: machine.into_iter().chain(configured).min(), cgroups: limited.collect() }
    }
}

impl Limits {
    /// `None` if no limit is known.
    pub fn lowest_bytes(&self) -> Option<u64> {
        self.cgroups.iter().map(|(_, limit)| *limit).chain(self.process_bytes).min()
    }

    /// Measures how much of the lowest limit is used, which is that limit minus the least room under any limit.
    ///
    /// A cgroup counts what the kernel charges to it and cannot reclaim. The other limits count the resident memory, and
    /// a socket for each open file.
    pub fn used_bytes(&self, open_files: u64) -> Option<u64> {
        self.used_with(resident_bytes()?, open_files)
    }

    fn used_with(&self, resident_bytes: u64, open_files: u64) -> Option<u64> {
        let lowest = self.lowest_bytes()?;
        let own = own_bytes(resident_bytes, open_files);
        let in_cgroups =
            self.cgroups.iter().map(|(cgroup, limit)| (cgroup.unreclaimable_bytes(open_files).unwrap_or(own), *limit));
        let all = in_cgroups.chain(self.process_bytes.map(|limit| (own, limit)));
        all.map(|(used, limit)| used.saturating_sub(limit - lowest)).max()
    }
}

/// The memory of a process with its sockets, but without their buffers.
pub fn own_bytes(resident_bytes: u64, open_files: u64) -> u64 {
    resident_bytes + open_files * SOCKET_BYTES
}

/// The resident memory of this process.
pub fn resident_bytes() -> Option<u64> {
    read_size("/proc/self/status", "VmRSS:")
}

fn read_size(path: &str, label: &str) -> Option<u64> {
    let text = fs::read_to_string(path).ok()?;
    let kilobytes = text.lines().find_map(|line| line.strip_prefix(label)?.strip_suffix("kB"))?;
    Some(kilobytes.trim().parse::<u64>().ok()? * 1024)
}
