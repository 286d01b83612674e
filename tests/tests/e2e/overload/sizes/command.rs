//! Runs the command line, and measures its memory.

use std::fs::{self, File};
use std::io::Read;
use std::path::Path;
use std::process::{ChildStdout, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use ciqadamq_tests::{Cgroup, command};

use super::{MB, Node};

const SAMPLE_PERIOD: Duration = Duration::from_millis(2);
const READ_BYTES: u64 = 16 << 10;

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
    let stderr_file = dir.join("stderr");
    let started = Instant::now();
    let mut command = command(dir);
    command.args(args).stdout(Stdio::piped()).stderr(File::create(&stderr_file).unwrap());
    let mut child = command.spawn().unwrap();
    let pid = child.id();
    if let Some(cgroup) = cgroup {
        fs::write(cgroup.members_file(), pid.to_string()).unwrap();
    }
    let pipe = child.stdout.take().unwrap();
    let reader = thread::spawn(move || read_and_sample(pipe, pid));
    let mut peak_bytes = 0;
    while child.try_wait().unwrap().is_none() {
        peak_bytes = peak_of(pid).unwrap_or(peak_bytes);
        thread::sleep(SAMPLE_PERIOD);
    }
    let (stdout, peak_while_printing) = reader.join().unwrap();
    let peak_bytes = peak_bytes.max(peak_while_printing);
    println!("{args:?}: the command took {} MB, for {:.1?}", peak_bytes / MB, started.elapsed());
    Run { code: child.wait().unwrap().code(), stdout, stderr: fs::read_to_string(stderr_file).unwrap(), peak_bytes }
}

/// A quick command can end between two samples. If it prints more than the pipe holds, it must wait for these.
fn read_and_sample(mut pipe: ChildStdout, pid: u32) -> (String, u64) {
    let (mut output, mut peak_bytes) = (Vec::new(), 0);
    while pipe.by_ref().take(READ_BYTES).read_to_end(&mut output).unwrap() > 0 {
        peak_bytes = peak_of(pid).unwrap_or(peak_bytes);
    }
    (String::from_utf8(output).unwrap(), peak_bytes)
}

/// `None` once the process has ended.
fn peak_of(pid: u32) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let kb = status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?.split_whitespace().next()?;
    Some(kb.parse::<u64>().ok()? << 10)
}
