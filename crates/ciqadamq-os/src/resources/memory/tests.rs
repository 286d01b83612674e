#![allow(clippy::unwrap_used)]

use super::*;

const V1: &str = "cgroup cgroup rw,memory";
const V2: &str = "cgroup2 cgroup2 rw";
const MB: u64 = 1_000_000;
const CONFIGURED: u64 = 900 * MB;
const PAGES: Pages = Pages { resident_bytes: 70 * MB, swapped_bytes: 0 };

/// 100 MB of anonymous memory, 2 MB in a tmpfs, 30 MB of socket buffers, and 120 MB of page cache.
const V2_STATISTICS: &str = "\
anon 100000000
file 122000000
kernel 24000000
kernel_stack 300000
pagetables 600000
sec_pagetables 0
percpu 60000
sock 30000000
vmalloc 40000
shmem 2000000
file_mapped 25000000
file_dirty 8000000
anon_thp 50000000
shmem_thp 0
inactive_anon 101000000
active_anon 1000000
inactive_file 70000000
active_file 50000000
slab_reclaimable 20000000
slab_unreclaimable 3000000
slab 23000000";

/// Only the totals include the children.
const V1_STATISTICS: &str = "\
cache 1000
rss 2000
shmem 0
hierarchical_memory_limit 256000000
total_cache 122000000
total_rss_huge 50000000
total_rss 62000000
total_shmem 2000000
total_inactive_file 70000000
total_active_file 50000000";

/// The limit and the used memory of a process with 1,000 open files, under a directory that stands for the mount.
fn measure(group: &str, root: &str, kind: &str, files: &[(&str, &str)]) -> (u64, u64) {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir_all(dir.path().join("slice/unit")).unwrap();
    for (name, value) in files {
        fs::write(dir.path().join(name), format!("{value}\n")).unwrap();
    }
    let mount = format!("30 24 0:26 {root} {} rw shared:4 - {kind}", dir.path().display());
    let mounts = MountInfos::from_read(mount.as_bytes()).unwrap();
    let groups = ProcessCGroups::from_read(group.as_bytes()).unwrap();
    let limits = MemoryLimit { configured_bytes: CONFIGURED, cgroups: cgroup::find(&groups, &mounts) }.read();
    (limits.lowest_bytes().unwrap(), limits.used_with(PAGES, (!limits.cgroups.is_empty()).then_some(0), 1000).unwrap())
}

#[test]
fn a_service_has_the_lowest_limit_of_its_cgroups() {
    for (unit, slice, lowest) in [("256", "512", 256), ("max", "512", 512), ("max", "max", CONFIGURED)] {
        let files = [("slice/unit/memory.max", unit), ("slice/memory.high", slice)];
        assert_eq!(measure("0::/slice/unit", "/", V2, &files).0, lowest);
    }
}

#[test]
fn a_container_has_the_limit_of_its_mounted_cgroup() {
    assert_eq!(measure("0::/", "/", V2, &[("memory.max", "256")]).0, 256);
    let files = [("memory.limit_in_bytes", "256")];
    assert_eq!(measure("5:cpu:/\n4:memory:/docker/a", "/docker/a", V1, &files).0, 256);
    assert_eq!(measure("4:memory:/docker/b", "/docker/a", V1, &files).0, CONFIGURED);
}

#[test]
fn cgroup_v2_counts_sockets_and_kernel_objects_but_no_caches() {
    let files = [("memory.max", "256000000"), ("memory.stat", V2_STATISTICS)];
    assert_eq!(measure("0::/", "/", V2, &files), (256 * MB, (100 + 2 + 30 + 4 + 1) * MB));
}

#[test]
fn cgroup_v1_counts_sockets_and_kernel_objects_but_no_caches() {
    for (kernel, counted) in [("3000000", 3), ("150000000", 5)] {
        let files = [
            ("memory.limit_in_bytes", "256000000"),
            ("memory.stat", V1_STATISTICS),
            ("memory.kmem.usage_in_bytes", kernel),
            ("memory.kmem.tcp.usage_in_bytes", "30000000"),
        ];
        assert_eq!(measure("4:memory:/", "/", V1, &files), (256 * MB, (64 + 30 + counted) * MB));
    }
}

#[test]
fn neighbours_count_only_when_a_common_cgroup_has_less_room() {
    for (in_slice, used) in [("anon 500000000", 137), ("anon 780000000", 236)] {
        let files = [
            ("slice/unit/memory.max", "256000000"),
            ("slice/unit/memory.stat", V2_STATISTICS),
            ("slice/memory.max", "800000000"),
            ("slice/memory.stat", in_slice),
        ];
        assert_eq!(measure("0::/slice/unit", "/", V2, &files), (256 * MB, used * MB));
    }
}

#[test]
fn the_process_and_its_sockets_count_without_the_figures_of_a_limited_cgroup() {
    let unlimited = [("memory.max", "max"), ("memory.stat", V2_STATISTICS)];
    assert_eq!(measure("0::/", "/", V2, &unlimited), (CONFIGURED, 74 * MB));
    assert_eq!(measure("0::/", "/", V2, &[("memory.max", "256000000")]), (256 * MB, 74 * MB));
}

#[test]
fn a_cgroup_counts_its_pages_in_swap_once() {
    let statistics = "anon 100000000\nswapcached 20000000";
    let files = [("memory.max", "256000000"), ("memory.stat", statistics), ("memory.swap.current", "90000000")];
    assert_eq!(measure("0::/", "/", V2, &files).1, 170 * MB);
    let files = [("memory.limit_in_bytes", "256000000"), ("memory.stat", "total_rss 100000000\ntotal_swap 70000000")];
    assert_eq!(measure("4:memory:/", "/", V1, &files).1, 170 * MB);
}

#[test]
fn the_machine_counts_where_it_has_less_room_than_the_configured_limit() {
    let used = |configured_bytes, available, swapped| {
        let limits = Limits { configured_bytes, machine_bytes: Some(8000 * MB), cgroups: Vec::new() };
        limits.used_with(Pages { swapped_bytes: swapped * MB, ..PAGES }, Some(available * MB), 0).unwrap() / MB
    };
    assert_eq!([used(None, 500, 0), used(None, 500, 100)], [7500, 7600]);
    let limit = Some(CONFIGURED);
    assert_eq!([used(limit, 1000, 0), used(limit, 1000, 100), used(limit, 50, 0)], [70, 170, 850]);
}

#[test]
fn other_programs_need_not_leave_a_tenth_of_a_large_machine() {
    let percent = |available| {
        let limits = Limits { configured_bytes: None, machine_bytes: Some(128_000 * MB), cgroups: Vec::new() };
        limits.used_with(PAGES, Some(available * MB), 0).unwrap() / (1280 * MB)
    };
    assert_eq!([10_000, 4000, 800].map(percent), [0, 50, 90]);
}
