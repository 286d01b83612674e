//! Times the phases of a task, and runs phases in the background.
//!
//! A phase belongs to the thread that runs it. Every program that the thread starts through [`spawn`] and [`wait`]
//! counts towards the phase's CPU time, together with the processes that this program waits for.

use std::cell::{Cell, RefCell};
use std::fmt::Write as _;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};

use crate::cargo::target_directory;

thread_local! {
    /// The CPU time of the programs that this thread has waited for.
    static CPU_TIME: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    /// The log of the background phase that this thread runs.
    static LOG: RefCell<Option<File>> = const { RefCell::new(None) };
}

/// The phases of one run. A failed phase does not stop the others; [`Phases::finish`] reports it.
pub struct Phases {
    started: Instant,
    reports: PathBuf,
    finished: Mutex<Vec<Phase>>,
}

struct Phase {
    name: String,
    /// When the phase began, measured from the start of the run.
    start: Duration,
    wall: Duration,
    cpu: Duration,
    error: Option<String>,
}

impl Phases {
    /// Starts a run, whose reports replace those in `target/reports/TASK`.
    pub fn start(task: &str) -> anyhow::Result<Self> {
        let reports = target_directory()?.join("reports").join(task);
        if reports.exists() {
            fs::remove_dir_all(&reports).with_context(|| reports.display().to_string())?;
        }
        fs::create_dir_all(&reports).with_context(|| reports.display().to_string())?;
        Ok(Self { started: Instant::now(), reports, finished: Mutex::default() })
    }

    /// Runs a phase. Returns `None` if it fails.
    pub fn run<T>(&self, name: &str, work: impl FnOnce() -> anyhow::Result<T>) -> Option<T> {
        let start = self.started.elapsed();
        eprintln!("-- {name}: starts after {} s", start.as_secs());
        let cpu_before = CPU_TIME.get();
        let outcome = work();
        let phase = Phase {
            name: name.into(),
            start,
            wall: self.started.elapsed() - start,
            cpu: CPU_TIME.get() - cpu_before,
            error: outcome.as_ref().err().map(|error| format!("{error:#}")),
        };
        if let Some(error) = &phase.error {
            eprintln!("{name} failed: {error}");
        }
        self.finished.lock().unwrap_or_else(PoisonError::into_inner).push(phase);
        outcome.ok()
    }

    /// Runs a phase at the lowest priority, so that it takes only the CPU time that the tests leave. Its output is
    /// printed in one piece when it ends. Do not run a test here that waits on a real clock.
    pub fn run_in_background<T>(&self, name: &str, work: impl FnOnce() -> anyhow::Result<T>) -> Option<T> {
        self.run(name, || {
            let path = self.report(name, "log");
            LOG.set(Some(File::create(&path).with_context(|| path.display().to_string())?));
            let outcome = work();
            LOG.set(None);
            let log = fs::read(&path).with_context(|| path.display().to_string())?;
            let text = format!("\n== {name}\n{}== end of {name}\n", String::from_utf8_lossy(&log));
            io::stderr().lock().write_all(text.as_bytes())?;
            outcome
        })
    }

    /// The path for a report of this run.
    pub fn report(&self, name: &str, extension: &str) -> PathBuf {
        self.reports.join(format!("{}.{extension}", name.replace(' ', "-")))
    }

    /// Prints and saves the table of phases. Fails if one of them has failed.
    pub fn finish(self) -> anyhow::Result<()> {
        let path = self.report("phases", "txt");
        let mut phases = self.finished.into_inner().unwrap_or_else(PoisonError::into_inner);
        phases.sort_by_key(|phase| phase.start);
        let table = table(&phases, self.started.elapsed());
        eprintln!("\n{table}The reports are in {}.", self.reports.display());
        fs::write(&path, table).with_context(|| path.display().to_string())?;
        let describe = |phase: &Phase| Some(format!("{}: {}", phase.name, phase.error.as_ref()?));
        let failures: Vec<String> = phases.iter().filter_map(describe).collect();
        ensure!(failures.is_empty(), "{}", failures.join("\n"));
        Ok(())
    }
}

/// Prints a line, or writes it to the log of a background phase.
pub fn say(line: &str) {
    let is_logged = LOG.with_borrow(|log| log.as_ref().is_some_and(|mut log| writeln!(log, "{line}").is_ok()));
    if !is_logged {
        eprintln!("{line}");
    }
}

/// Starts a program. A background phase lowers its priority and logs its output, except the output that is captured.
pub fn spawn(command: &mut Command, captures_stdout: bool) -> io::Result<Child> {
    if let Some(log) = LOG.with_borrow(|log| log.as_ref().map(File::try_clone)).transpose()? {
        command.stdout(log.try_clone()?).stderr(log);
        lower_priority(command);
    }
    if captures_stdout {
        command.stdout(std::process::Stdio::piped());
    }
    command.spawn()
}

/// Waits for a program, and adds its CPU time to this thread's phase.
#[cfg(unix)]
pub fn wait(child: Child) -> io::Result<ExitStatus> {
    use std::os::unix::process::ExitStatusExt as _;

    let pid = libc::pid_t::try_from(child.id()).map_err(io::Error::other)?;
    let mut status = 0;
    // SAFETY: `rusage` consists of integers, for which zero is valid.
    let mut usage: libc::rusage = unsafe { std::mem::zeroed() };
    // SAFETY: both pointers are to local values. We own the child, so nothing else waits for it.
    while unsafe { libc::wait4(pid, &raw mut status, 0, &raw mut usage) } < 0 {
        let error = io::Error::last_os_error();
        if error.kind() != io::ErrorKind::Interrupted {
            return Err(error);
        }
    }
    let duration = |time: libc::timeval| Duration::from_secs_f64(time.tv_sec as f64 + time.tv_usec as f64 / 1e6);
    CPU_TIME.set(CPU_TIME.get() + duration(usage.ru_utime) + duration(usage.ru_stime));
    Ok(ExitStatus::from_raw(status))
}

/// Waits for a program. Its CPU time is not known here.
#[cfg(not(unix))]
pub fn wait(mut child: Child) -> io::Result<ExitStatus> {
    child.wait()
}

#[cfg(unix)]
fn lower_priority(command: &mut Command) {
    use std::os::unix::process::CommandExt as _;

    // SAFETY: the closure makes one system call, and neither allocates nor locks.
    unsafe {
        command.pre_exec(|| {
            // Ignore a failure, because the program also works at its normal priority.
            libc::setpriority(libc::PRIO_PROCESS, 0, 19);
            Ok(())
        });
    }
}

#[cfg(not(unix))]
fn lower_priority(_: &mut Command) {}

fn table(phases: &[Phase], wall: Duration) -> String {
    let cpu = phases.iter().map(|phase| phase.cpu).sum();
    let total = Phase { name: "total".into(), start: Duration::ZERO, wall, cpu, error: None };
    let mut table = format!("{:<28}{:>8}{:>8}{:>8}\n", "phase", "start s", "wall s", "CPU s");
    for phase in phases.iter().chain([&total]) {
        let [start, wall, cpu] = [phase.start, phase.wall, phase.cpu].map(|time| time.as_secs());
        let verdict = if phase.error.is_some() { "  FAILED" } else { "" };
        // Writing to a string cannot fail.
        let _ = writeln!(table, "{:<28}{start:>8}{wall:>8}{cpu:>8}{verdict}", phase.name);
    }
    table
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;
    use crate::cargo::{execute, output};

    fn phases(dir: &tempfile::TempDir) -> Phases {
        Phases { started: Instant::now(), reports: dir.path().into(), finished: Mutex::default() }
    }

    fn shell(script: &str) -> Command {
        let mut shell = Command::new("sh");
        shell.args(["-c", script]);
        shell
    }

    #[test]
    fn a_failed_phase_fails_the_run_and_hides_no_other() -> anyhow::Result<()> {
        let dir = tempfile::tempdir()?;
        let phases = phases(&dir);
        assert_eq!(phases.run("first", || execute(&mut shell("exit 3"))), None);
        assert_eq!(phases.run("second", || execute(&mut shell("true"))), Some(()));
        let error = phases.finish().err().context("the run passed")?;
        assert_eq!(error.to_string(), "first: `sh -c exit 3` failed: exit status: 3");

        let table = fs::read_to_string(dir.path().join("phases.txt"))?;
        let rows = table.lines().skip(1).map(|row| (row.split(' ').next(), row.ends_with("FAILED")));
        assert!(rows.eq([(Some("first"), true), (Some("second"), false), (Some("total"), false)]), "{table}");
        Ok(())
    }

    #[test]
    fn a_phase_counts_the_cpu_time_of_its_own_programs() -> anyhow::Result<()> {
        let dir = tempfile::tempdir()?;
        let phases = phases(&dir);
        phases.run("busy", || execute(&mut shell("i=0; while [ $i -lt 20000 ]; do i=$((i + 1)); done")));
        phases.run("idle", || Ok(()));
        let finished = phases.finished.into_inner().unwrap_or_else(PoisonError::into_inner);
        assert!(finished[0].cpu > Duration::ZERO);
        assert_eq!(finished[1].cpu, Duration::ZERO);
        Ok(())
    }

    #[test]
    fn a_background_phase_has_the_lowest_priority_and_a_log() -> anyhow::Result<()> {
        let dir = tempfile::tempdir()?;
        let priority = phases(&dir).run_in_background("some check", || {
            execute(&mut shell("echo out; echo error >&2"))?;
            output(&mut Command::new("nice"))
        });
        assert_eq!(priority.as_deref(), Some("19"));
        assert!(fs::read_to_string(dir.path().join("some-check.log"))?.contains("\nout\nerror\n"));
        Ok(())
    }
}
