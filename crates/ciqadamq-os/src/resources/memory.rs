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
/// The machine's available memory counts as a fraction of at most this much. A tenth of a large machine would be far more
/// than other programs need to leave free.
const MACHINE_SCALE_MAX: u64 = 8_000_000_000;

/// The sources of the memory limit.
#[derive(Debug)]
pub struct MemoryLimit {
    configured_bytes: u64,
    cgroups: Vec<Cgroup>,
}

/// The limits at one moment. They can change while the process runs.
#[derive(Debug, Default)]
pub struct Limits {
    configured_bytes: Option<u64>,
    machine_bytes: Option<u64>,
    /// The cgroups that have a limit below the machine's memory.
    cgroups: Vec<(Cgroup, u64)>,
}

/// The process's own pages.
#[derive(Debug, Clone, Copy)]
struct Pages {
    resident_bytes: u64,
    /// These count as used. Swap would otherwise hide the growth of a node until it is too slow to keep its quorum.
    swapped_bytes: u64,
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
        let machine = machine_size("MemTotal:");
        let configured = Some(self.configured_bytes).filter(|bytes| *bytes > 0);
        let limited = self.cgroups.iter().filter_map(|cgroup| {
            let limit = cgroup.limit_bytes().filter(|limit| machine.is_none_or(|machine| *limit < machine))?;
            Some((cgroup.clone(), limit))
        });
        Limits { configured_bytes: configured, machine_bytes: machine, cgroups: limited.collect() }
    }
}

impl Limits {
    /// `None` if no limit is known.
    pub fn lowest_bytes(&self) -> Option<u64> {
        self.cgroups.iter().map(|(_, limit)| *limit).chain(self.configured_bytes).chain(self.machine_bytes).min()
    }

    /// Measures how much of the lowest limit is used, which is that limit minus the least room under any limit.
    ///
    /// A cgroup counts what the kernel charges to it and cannot reclaim. The other limits count [`own_bytes`]. Without a
    /// cgroup's limit, the room is also limited by what the kernel calls available, which covers other processes and the
    /// buffers of sockets.
    pub fn used_bytes(&self, open_files: u64) -> Option<u64> {
        self.used_with(Pages::read()?, machine_size("MemAvailable:"), open_files)
    }

    fn used_with(&self, pages: Pages, available_bytes: Option<u64>, open_files: u64) -> Option<u64> {
        let lowest = self.lowest_bytes()?;
        let own = pages.with_sockets(open_files);
        let in_cgroups =
            self.cgroups.iter().map(|(cgroup, limit)| (cgroup.unreclaimable_bytes(open_files).unwrap_or(own), *limit));
        // Under a cgroup's limit, whoever has set that limit has also provided the memory.
        let available_bytes = available_bytes.filter(|_| self.cgroups.is_empty());
        let on_machine = available_bytes.map(|available| {
            let scale = lowest.div_ceil(MACHINE_SCALE_MAX);
            let room = available.saturating_sub(pages.swapped_bytes).saturating_mul(scale);
            (lowest.saturating_sub(room), lowest)
        });
        let of_process = self.machine_bytes.into_iter().chain(self.configured_bytes).map(|limit| (own, limit));
        let all = in_cgroups.chain(on_machine).chain(of_process);
        all.map(|(used, limit)| used.saturating_sub(limit - lowest)).max()
    }
}

impl Pages {
    fn read() -> Option<Self> {
        let status = fs::read_to_string("/proc/self/status").ok()?;
        Some(Self {
            resident_bytes: size_in(&status, "VmRSS:")?,
            swapped_bytes: size_in(&status, "VmSwap:").unwrap_or(0),
        })
    }

    fn with_sockets(self, open_files: u64) -> u64 {
        self.resident_bytes + self.swapped_bytes + open_files * SOCKET_BYTES
    }
}

/// The resident and the swapped memory of this process, with a socket for each open file but without their buffers.
pub fn own_bytes(open_files: u64) -> Option<u64> {
    Some(Pages::read()?.with_sockets(open_files))
}

/// The resident memory of this process.
pub fn resident_bytes() -> Option<u64> {
    Some(Pages::read()?.resident_bytes)
}

fn machine_size(label: &str) -> Option<u64> {
    size_in(&fs::read_to_string("/proc/meminfo").ok()?, label)
}

fn size_in(text: &str, label: &str) -> Option<u64> {
    let kilobytes = text.lines().find_map(|line| line.strip_prefix(label)?.strip_suffix("kB"))?;
    Some(kilobytes.trim().parse::<u64>().ok()? * 1024)
}
