//! An external server, such as a web application or its proxy.

use std::ffi::OsString;
use std::fs::{self, DirEntry, File};
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::{Child, Command};
use std::thread;
use std::time::Duration;

use crate::{Signal, eventually_within, happens_within};

/// How long a start may take on a busy machine.
const START: Duration = Duration::from_secs(60);
/// How long a server gets to end its workers.
const END: Duration = Duration::from_secs(5);
/// A failed test shows this many lines of the log.
const SHOWN_LINES: usize = 20;

/// A process that listens on a TCP port. Dropping the value ends it.
#[derive(Debug)]
pub struct Server {
    command: Command,
    process: Child,
    addr: SocketAddr,
    log: PathBuf,
}

impl Server {
    /// Returns when the process listens at `addr`. Its output goes to the file `log`.
    #[track_caller]
    pub fn start(mut command: Command, addr: SocketAddr, log: PathBuf) -> Self {
        let file = File::create(&log).unwrap();
        command.stdout(file.try_clone().unwrap()).stderr(file);
        let mut server = Self { process: command.spawn().unwrap(), command, addr, log };
        server.wait_until_listening();
        server
    }

    /// Sends a signal to the main process.
    pub fn signal(&self, signal: Signal) {
        signal.send(self.process.id());
    }

    /// Sends SIGKILL to the main process, which leaves any worker processes running.
    #[track_caller]
    pub fn kill(&mut self) {
        self.assert_running();
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }

    /// Runs the same command again, and returns when the process listens.
    #[track_caller]
    pub fn start_again(&mut self) {
        self.process = self.command.spawn().unwrap();
        self.wait_until_listening();
    }

    #[track_caller]
    fn wait_until_listening(&mut self) {
        eventually_within(START, &format!("{} listens", self.addr), || {
            self.assert_running();
            TcpStream::connect(self.addr).ok()
        });
    }

    #[track_caller]
    fn assert_running(&mut self) {
        assert_eq!(self.process.try_wait().unwrap(), None, "{:?} has ended by itself", self.command.get_program());
    }

    fn has_ended(&mut self) -> bool {
        !matches!(self.process.try_wait(), Ok(None))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if thread::panicking() {
            let log = fs::read_to_string(&self.log).unwrap_or_default();
            let lines: Vec<_> = log.lines().collect();
            let tail = &lines[lines.len().saturating_sub(SHOWN_LINES)..];
            eprintln!("--- end of {}:\n{}\n---", self.log.display(), tail.join("\n"));
        }
        // At SIGINT, gunicorn and PHP-FPM end their workers without waiting for open requests.
        if cfg!(unix) && !self.has_ended() {
            self.signal(Signal::Int);
            happens_within(END, || self.has_ended());
        }
        // A worker that was still starting misses that signal. It would keep the port after the main process.
        let workers = if self.has_ended() { Vec::new() } else { children_of(self.process.id()) };
        // Each process may have exited already.
        self.process.kill().ok();
        self.process.wait().ok();
        if !workers.is_empty() {
            Command::new("sh").args(["-c", "kill -KILL \"$@\"", "kill"]).args(workers).status().ok();
            happens_within(END, || TcpStream::connect(self.addr).is_err());
        }
    }
}

/// The ids of a process's children. There are none without `/proc`.
fn children_of(parent: u32) -> Vec<OsString> {
    let line = format!("\nPPid:\t{parent}\n");
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    let is_child =
        |entry: &DirEntry| fs::read_to_string(entry.path().join("status")).is_ok_and(|text| text.contains(&line));
    processes.filter(is_child).map(|entry| entry.file_name()).collect()
}
