//! A process on the backend's machine: the application, or its proxy.

use std::fs::{self, File};
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::{Child, Command};
use std::thread;

use ciqadamq_tests::{Signal, eventually_within};

use crate::violations::PATIENCE;

/// A failed run shows this many lines of the log.
const SHOWN_LINES: usize = 20;

/// Dropping the value kills the process.
pub struct Server {
    command: Command,
    process: Child,
    addr: SocketAddr,
    log: PathBuf,
}

impl Server {
    /// Returns when the process listens at `addr`.
    pub fn start(mut command: Command, addr: SocketAddr, log: PathBuf) -> Self {
        let file = File::create(&log).unwrap();
        command.stdout(file.try_clone().unwrap()).stderr(file);
        let mut server = Self { process: command.spawn().unwrap(), command, addr, log };
        server.wait_until_listening();
        server
    }

    pub fn signal(&self, signal: Signal) {
        signal.send(self.process.id());
    }

    pub fn kill(&mut self) {
        self.assert_running();
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }

    pub fn start_again(&mut self) {
        self.process = self.command.spawn().unwrap();
        self.wait_until_listening();
    }

    fn wait_until_listening(&mut self) {
        eventually_within(PATIENCE, &format!("{} listens", self.addr), || {
            self.assert_running();
            TcpStream::connect(self.addr).ok()
        });
    }

    fn assert_running(&mut self) {
        assert_eq!(self.process.try_wait().unwrap(), None, "{:?} has ended by itself", self.command.get_program());
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // The process may have exited already.
        self.process.kill().ok();
        self.process.wait().ok();
        if thread::panicking() {
            let log = fs::read_to_string(&self.log).unwrap_or_default();
            let lines: Vec<_> = log.lines().collect();
            let tail = &lines[lines.len().saturating_sub(SHOWN_LINES)..];
            eprintln!("--- end of {}:\n{}\n---", self.log.display(), tail.join("\n"));
        }
    }
}
