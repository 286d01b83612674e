//! Runs a script that prints one line for each command.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::thread;

use crate::WAIT;

/// A running script. Dropping it kills the process.
pub struct Script {
    child: Child,
    lines: mpsc::Receiver<String>,
}

impl Script {
    /// Starts the command with pipes for its input and output.
    pub fn start(command: &mut Command) -> Self {
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let (sender, lines) = mpsc::channel();
        let stdout = BufReader::new(child.stdout.take().unwrap());
        thread::spawn(move || stdout.lines().map_while(Result::ok).try_for_each(|line| sender.send(line)));
        Self { child, lines }
    }

    /// Writes a command, and returns the next line of the output.
    #[track_caller]
    pub fn ask(&mut self, command: &str) -> String {
        writeln!(self.child.stdin.as_ref().unwrap(), "{command}").unwrap();
        self.line()
    }

    /// Waits for the next line of the output.
    #[track_caller]
    pub fn line(&mut self) -> String {
        self.lines.recv_timeout(4 * WAIT).expect("the next line")
    }
}

impl Drop for Script {
    fn drop(&mut self) {
        // The process may have exited already.
        self.child.kill().ok();
        self.child.wait().ok();
    }
}
