//! A real limit of memory or CPU time: a child of the test's own cgroup. It needs cgroup v1, and the right to create one.

use std::fs;
use std::path::PathBuf;

use crate::broker::random_token;

/// The period of a CPU quota, as Docker and Kubernetes set it.
const PERIOD_MICROS: u32 = 100_000;

/// A memory or CPU cgroup. Dropping the value removes the cgroup, so drop its broker first.
#[derive(Debug)]
pub struct Cgroup {
    dir: PathBuf,
}

impl Cgroup {
    /// Creates a cgroup with this limit, and without swap.
    ///
    /// # Panics
    /// If the system does not allow that.
    pub fn with_memory(bytes: u64) -> Self {
        let cgroup = Self::create("memory");
        // Version 1 counts socket buffers only once they have a limit.
        for (file, value) in [("limit_in_bytes", bytes), ("kmem.tcp.limit_in_bytes", bytes), ("swappiness", 0)] {
            fs::write(cgroup.dir.join(format!("memory.{file}")), value.to_string()).unwrap();
        }
        cgroup
    }

    /// Creates a cgroup with a quota of this many cores. The kernel stops all of its threads for the rest of each
    /// 100 ms in which they have used the quota.
    ///
    /// # Panics
    /// If the system does not allow that.
    pub fn with_cpu(cores: f64) -> Self {
        let cgroup = Self::create("cpu");
        fs::write(cgroup.dir.join("cpu.cfs_period_us"), PERIOD_MICROS.to_string()).unwrap();
        let quota_micros = cores * f64::from(PERIOD_MICROS);
        fs::write(cgroup.dir.join("cpu.cfs_quota_us"), format!("{quota_micros:.0}")).unwrap();
        cgroup
    }

    /// The number of its processes that the kernel has killed for lack of memory.
    pub fn kills(&self) -> u64 {
        let control = fs::read_to_string(self.dir.join("memory.oom_control")).unwrap();
        control.lines().find_map(|line| line.strip_prefix("oom_kill ")).unwrap().parse().unwrap()
    }

    /// A process joins by writing 0 to this file.
    pub fn members_file(&self) -> PathBuf {
        self.dir.join("cgroup.procs")
    }

    fn create(controller: &str) -> Self {
        let groups = fs::read_to_string("/proc/self/cgroup").unwrap();
        let own = groups.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
            controllers.split(',').any(|name| name == controller).then_some(path)
        });
        let parent = PathBuf::from(format!("/sys/fs/cgroup/{controller}{}", own.expect("cgroup v1 is needed")));
        let dir = parent.join(format!("ciqadamq-{}", random_token()));
        fs::create_dir(&dir).unwrap();
        Self { dir }
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir(&self.dir) {
            eprintln!("cannot remove {}: {error}", self.dir.display());
        }
    }
}
