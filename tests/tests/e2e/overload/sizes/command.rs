//! Runs the command line, and measures its memory.

use std::fs::{self, File};
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use ciqadamq_tests::{Cgroup, command};

use super::{MB, Node};

const SAMPLE_PERIOD: Duration = Duration::from_millis(2);

/// A command that has ended.
pub(super) struct Run {
    pub(super) code: Option<i32>,
    pub(super) stdout: String,
    pub(super) stderr: String,
    /// The highest resident memory up to the last sample.
    pub(super) peak_bytes: u64,
}

impl Node {
    /// Runs a command that must succeed. In the node's cgroup, it runs as it does under `docker exec`.
    #[track_caller]
    pub(super) fn command(&self, args: &[&str], cgroup: Option<&Cgroup>) -> Run {
        let config = self.broker.config();
        let done = run(self.broker.dir(), &[args, &["--config", config.to_str().unwrap()]].concat(), cgroup);
        assert_eq!(done.code, Some(0), "{args:?}: {}", done.stderr);
        done
    }
}

pub(super) fn run(dir: &Path, args: &[&str], cgroup: Option<&Cgroup>) -> Run {
    let [stdout, stderr] = ["stdout", "stderr"].map(|name| dir.join(name));
    let started = Instant::now();
    let mut command = command(dir);
    command.args(args).stdout(File::create(&stdout).unwrap()).stderr(File::create(&stderr).unwrap());
    let mut child = command.spawn().unwrap();
    if let Some(cgroup) = cgroup {
        fs::write(cgroup.members_file(), child.id().to_string()).unwrap();
    }
    let mut peak_bytes = 0;
    while child.try_wait().unwrap().is_none() {
        peak_bytes = peak_of(child.id()).unwrap_or(peak_bytes);
        sleep(SAMPLE_PERIOD);
    }
    println!("{args:?}: the command took {} MB, for {:.1?}", peak_bytes / MB, started.elapsed());
    let [stdout, stderr] = [stdout, stderr].map(|path| fs::read_to_string(path).unwrap());
    Run { code: child.wait().unwrap().code(), stdout, stderr, peak_bytes }
}

/// `None` once the process has ended.
fn peak_of(pid: u32) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let kb = status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?.split_whitespace().next()?;
    Some(kb.parse::<u64>().ok()? << 10)
}
