//! The memory that the process has, and may have. Only Linux gives these figures.

use std::fs;
use std::path::{Path, PathBuf};

use procfs_core::process::MountInfos;
use procfs_core::{FromRead as _, ProcessCGroups};

/// The sources of the memory limit.
#[derive(Debug)]
pub struct MemoryLimit {
    configured_bytes: u64,
    cgroup_files: Vec<PathBuf>,
}

impl MemoryLimit {
    /// Finds the process's cgroups. With 0 as `configured_bytes`, only the system's limits apply.
    pub fn find(configured_bytes: u64) -> Self {
        let groups: Option<ProcessCGroups> = ProcessCGroups::from_file("/proc/self/cgroup").ok();
        let mounts: Option<MountInfos> = MountInfos::from_file("/proc/self/mountinfo").ok();
        let files: Option<Vec<PathBuf>> = groups.zip(mounts).map(|(groups, mounts)| limit_files(&groups, &mounts));
        Self { configured_bytes, cgroup_files: files.unwrap_or_default() }
    }

    /// Reads the lowest limit, which can change while the process runs.
    pub fn bytes(&self) -> Option<u64> {
        // A cgroup without a limit has the word "max", or no such file.
        let read = |path: &PathBuf| fs::read_to_string(path).ok()?.trim().parse::<u64>().ok();
        let machine: Option<u64> = read_size("/proc/meminfo", "MemTotal:");
        let limits = self.cgroup_files.iter().filter_map(read).chain(machine).chain([self.configured_bytes]);
        limits.filter(|bytes| *bytes > 0).min()
    }
}

/// The resident memory of this process.
pub fn resident_bytes() -> Option<u64> {
    read_size("/proc/self/status", "VmRSS:")
}

/// The files with the limits of the process's cgroup and of its ancestors, for both versions of cgroups.
fn limit_files(groups: &ProcessCGroups, mounts: &MountInfos) -> Vec<PathBuf> {
    let mut files: Vec<PathBuf> = Vec::new();
    for group in groups {
        let controls_memory: bool = group.controllers.iter().any(|name| name == "memory");
        for mount in mounts {
            let names: &[&str] = match mount.fs_type.as_str() {
                "cgroup2" if group.hierarchy == 0 => &["memory.max", "memory.high"],
                "cgroup" if controls_memory && mount.super_options.contains_key("memory") => &["memory.limit_in_bytes"],
                _ => continue,
            };
            // A container mounts only its own part of the hierarchy.
            let Ok(own) = Path::new(&group.pathname).strip_prefix(&mount.root) else { continue };
            for dir in own.ancestors() {
                files.extend(names.iter().map(|name| mount.mount_point.join(dir).join(name)));
            }
        }
    }
    files
}

fn read_size(path: &str, label: &str) -> Option<u64> {
    let text: String = fs::read_to_string(path).ok()?;
    let kilobytes: &str = text.lines().find_map(|line| line.strip_prefix(label)?.strip_suffix("kB"))?;
    Some(kilobytes.trim().parse::<u64>().ok()? * 1024)
}

#[cfg(all(test, unix))]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    const V1: &str = "cgroup cgroup rw,memory";
    const V2: &str = "cgroup2 cgroup2 rw";

    /// The limit of a process that is configured with 9000 bytes, under a directory that stands for the mount.
    fn limit(group: &str, root: &str, kind: &str, files: &[(&str, &str)]) -> u64 {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir_all(dir.path().join("slice/unit")).unwrap();
        for (name, value) in files {
            fs::write(dir.path().join(name), format!("{value}\n")).unwrap();
        }
        let mount = format!("30 24 0:26 {root} {} rw shared:4 - {kind}", dir.path().display());
        let mounts = MountInfos::from_read(mount.as_bytes()).unwrap();
        let groups = ProcessCGroups::from_read(group.as_bytes()).unwrap();
        MemoryLimit { configured_bytes: 9000, cgroup_files: limit_files(&groups, &mounts) }.bytes().unwrap()
    }

    #[test]
    fn a_service_has_the_lowest_limit_of_its_cgroups() {
        for (unit, slice, lowest) in [("256", "512", 256), ("max", "512", 512), ("max", "max", 9000)] {
            let files = [("slice/unit/memory.max", unit), ("slice/memory.high", slice)];
            assert_eq!(limit("0::/slice/unit", "/", V2, &files), lowest);
        }
    }

    #[test]
    fn a_container_has_the_limit_of_its_mounted_cgroup() {
        assert_eq!(limit("0::/", "/", V2, &[("memory.max", "256")]), 256);
        let files = [("memory.limit_in_bytes", "256")];
        assert_eq!(limit("5:cpu:/\n4:memory:/docker/a", "/docker/a", V1, &files), 256);
        assert_eq!(limit("4:memory:/docker/b", "/docker/a", V1, &files), 9000);
    }
}
