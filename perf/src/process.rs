//! Programs that are started here and end with us, and what a process costs, as the system accounts it.

use std::fs;
use std::io::{self, Read as _};
use std::ops::{Deref, DerefMut};
use std::process::{Child, Command, Stdio};
use std::sync::OnceLock;
use std::time::{Duration, Instant};

/// Between two looks at a program that is to end.
const LOOK: Duration = Duration::from_millis(20);

/// A program that was started here. When this is dropped, it and all that it started are killed.
///
/// On Linux it is killed, too, if this process is.
#[derive(Debug)]
pub struct Started(Child);

impl Started {
    /// Starts a program in a process group of its own: a Ctrl-C on the terminal is for us, who end it in order.
    pub fn new(command: &mut Command) -> io::Result<Self> {
        #[cfg(unix)]
        std::os::unix::process::CommandExt::process_group(command, 0);
        #[cfg(target_os = "linux")]
        end_with_us(command);
        command.spawn().map(Self)
    }

    /// Asks it to end.
    pub fn terminate(&self) {
        #[cfg(unix)]
        signal(self.id(), nix::sys::signal::Signal::SIGTERM);
    }

    /// Waits for its end without blocking the thread. The caller limits the time.
    pub async fn exited(&mut self) -> io::Result<()> {
        while self.try_wait()?.is_none() {
            tokio::time::sleep(LOOK).await;
        }
        Ok(())
    }

    /// Its processes.
    pub fn pids(&self) -> Vec<u32> {
        descendants(self.id())
    }
}

impl Deref for Started {
    type Target = Child;
    fn deref(&self) -> &Child {
        &self.0
    }
}

impl DerefMut for Started {
    fn deref_mut(&mut self) -> &mut Child {
        &mut self.0
    }
}

impl Drop for Started {
    fn drop(&mut self) {
        // As long as it lives: then nobody knows any more whose they were, and its number may be another's.
        #[cfg(unix)]
        if matches!(self.0.try_wait(), Ok(None)) {
            for pid in self.pids() {
                signal(pid, nix::sys::signal::Signal::SIGKILL);
            }
        }
        // It may have ended by itself; then there is nothing to kill, and waiting returns at once.
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

/// A process that has just ended need not be ended.
#[cfg(unix)]
fn signal(pid: u32, signal: nix::sys::signal::Signal) {
    let Ok(pid) = i32::try_from(pid) else { return };
    nix::sys::signal::kill(nix::unistd::Pid::from_raw(pid), signal).ok();
}

#[cfg(target_os = "linux")]
fn end_with_us(command: &mut Command) {
    use nix::sys::{prctl, signal::Signal};
    let asked = || prctl::set_pdeathsig(Signal::SIGKILL).map_err(io::Error::from);
    // SAFETY: between fork and exec it makes one system call, and takes neither memory nor a lock.
    unsafe { std::os::unix::process::CommandExt::pre_exec(command, asked) };
}

/// While it lives, what a started program leaves behind when it ends becomes ours; when it is dropped, all of that is killed:
/// the daemons that launchers like to start.
#[derive(Debug)]
pub struct Household(());

impl Household {
    /// To be made once, before anything is started.
    pub fn new() -> Self {
        #[cfg(target_os = "linux")]
        nix::sys::prctl::set_child_subreaper(true).ok();
        Self(())
    }
}

impl Drop for Household {
    fn drop(&mut self) {
        #[cfg(unix)]
        for pid in descendants(std::process::id()).into_iter().skip(1) {
            signal(pid, nix::sys::signal::Signal::SIGKILL);
        }
    }
}

/// What a program prints, if it ends within a time.
pub fn output(command: &mut Command, within: Duration) -> io::Result<String> {
    let mut program = Started::new(command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()))?;
    let began = Instant::now();
    while program.try_wait()?.is_none() {
        if began.elapsed() > within {
            return Err(io::ErrorKind::TimedOut.into());
        }
        std::thread::sleep(LOOK);
    }
    let mut text = Vec::new();
    if let Some(stdout) = program.stdout.take() {
        // A pipe holds so much; whoever prints more is not asked for its version.
        stdout.take(64 * 1024).read_to_end(&mut text)?;
    }
    Ok(String::from_utf8_lossy(&text).into_owned())
}

/// CPU time of these processes together since they began, user and system. `None` where the system does not tell.
pub fn cpu(pids: &[u32]) -> Option<Duration> {
    if pids.is_empty() {
        return None;
    }
    pids.iter().map(|pid| cpu_of(*pid)).sum()
}

/// Resident memory of these processes together. KiB.
pub fn resident_kb(pids: &[u32]) -> Option<u64> {
    if pids.is_empty() {
        return None;
    }
    pids.iter().map(|pid| status_kb(*pid, "VmRSS:")).sum()
}

/// The most resident memory that a process has had since its start or [`reset_peak`]. KiB.
pub fn peak_kb(pid: u32) -> Option<u64> {
    status_kb(pid, "VmHWM:")
}

/// Makes [`peak_kb`] start again from the present resident memory.
pub fn reset_peak(pid: u32) -> io::Result<()> {
    fs::write(format!("/proc/{pid}/clear_refs"), "5")
}

/// Reads the process's CPU clock, which counts nanoseconds. `/proc/PID/stat` counts only steps of 10 ms.
#[cfg(target_os = "linux")]
fn cpu_of(pid: u32) -> Option<Duration> {
    use nix::libc;
    // The system takes 0 for the caller.
    let pid = libc::pid_t::try_from(pid).ok().filter(|pid| *pid > 0)?;
    let mut clock = 0;
    let mut time = libc::timespec::default();
    // SAFETY: each call only writes through its pointer, which refers to a live local of the right type.
    let is_read =
        unsafe { libc::clock_getcpuclockid(pid, &mut clock) == 0 && libc::clock_gettime(clock, &mut time) == 0 };
    is_read.then(|| Duration::new(time.tv_sec as u64, time.tv_nsec as u32))
}

#[cfg(not(target_os = "linux"))]
fn cpu_of(_: u32) -> Option<Duration> {
    None
}

/// What the system calls a process: the file it runs, its first 15 bytes. `None` where the system does not tell.
pub fn name(pid: u32) -> Option<String> {
    fs::read_to_string(format!("/proc/{pid}/comm")).ok().map(|name| name.trim_end().to_owned())
}

fn status_kb(pid: u32, field: &str) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    status.lines().find_map(|line| line.strip_prefix(field))?.split_whitespace().next()?.parse().ok()
}

/// The children of a process, as a launcher that is a script has them.
pub fn descendants(pid: u32) -> Vec<u32> {
    let mut all = vec![pid];
    let mut next = 0;
    while let Some(parent) = all.get(next).copied() {
        let children = fs::read_to_string(format!("/proc/{parent}/task/{parent}/children")).unwrap_or_default();
        all.extend(children.split_whitespace().filter_map(|child| child.parse::<u32>().ok()));
        next += 1;
    }
    all
}

/// The number of cores available at the first call. It is cached because the system reports only the pinned cores after [`pin`].
pub fn core_count() -> usize {
    static COUNT: OnceLock<usize> = OnceLock::new();
    *COUNT.get_or_init(|| std::thread::available_parallelism().map_or(1, usize::from))
}

/// Binds the calling thread, and what it starts from now on, to some cores. `false` where that is not possible.
#[cfg(target_os = "linux")]
pub fn pin(cores: &[usize]) -> bool {
    use nix::sched::{CpuSet, sched_setaffinity};
    let mut set = CpuSet::new();
    cores.iter().all(|core| set.set(*core).is_ok()) && sched_setaffinity(nix::unistd::Pid::from_raw(0), &set).is_ok()
}

/// Elsewhere the system decides.
#[cfg(not(target_os = "linux"))]
pub fn pin(_: &[usize]) -> bool {
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(target_os = "linux")]
    fn only_an_existing_process_has_cpu_time() {
        assert!(cpu(&[std::process::id()]).is_some_and(|time| !time.is_zero()));
        for pid in [0, 100_000_000, u32::MAX] {
            assert_eq!(cpu(&[pid]), None, "{pid}");
        }
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn pinning_does_not_change_the_core_count() {
        let before = core_count();
        let pinned = std::thread::spawn(|| {
            assert!(pin(&[nix::sched::sched_getcpu().unwrap()]));
            core_count()
        });
        assert_eq!(pinned.join().unwrap(), before);
    }

    /// A launcher that stays, as a script, over a program of its own.
    #[test]
    #[cfg(target_os = "linux")]
    fn a_program_is_killed_with_all_that_it_started() {
        let launcher = Started::new(Command::new("sh").args(["-c", "sleep 1000 & sleep 1000"])).unwrap();
        let began = Instant::now();
        while launcher.pids().len() < 3 {
            assert!(began.elapsed() < Duration::from_secs(10), "it starts nothing");
            std::thread::sleep(LOOK);
        }
        let pids = launcher.pids();
        drop(launcher);
        // One that nobody has waited for yet is still named, as a zombie.
        let is_alive = |pid: &u32| {
            fs::read_to_string(format!("/proc/{pid}/stat"))
                .is_ok_and(|stat| !stat.contains(") Z ") && !stat.contains(") X "))
        };
        while pids.iter().any(is_alive) {
            assert!(began.elapsed() < Duration::from_secs(10), "{pids:?} live on");
            std::thread::sleep(LOOK);
        }
    }

    #[test]
    #[cfg(unix)]
    fn a_program_that_does_not_end_is_not_waited_for() {
        assert_eq!(output(Command::new("echo").arg("1.2"), Duration::from_secs(10)).unwrap(), "1.2\n");
        let error = output(Command::new("sleep").arg("1000"), Duration::from_millis(50)).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn our_own_costs_are_known() {
        let me = std::process::id();
        assert!(resident_kb(&[me]).is_some_and(|kb| kb > 0));
        assert!(cpu(&[me]).is_some());
        assert_eq!(descendants(me).first(), Some(&me));
        // Of the process, not of the test's thread.
        assert!(name(me).is_some_and(|name| name.starts_with("ciqadamq_perf")), "{:?}", name(me));
    }
}
