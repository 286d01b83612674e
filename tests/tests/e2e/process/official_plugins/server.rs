//! An outside server that ends with the test.

use std::io::{BufRead as _, BufReader};
use std::net::{SocketAddr, TcpStream};
use std::process::{Child, Command, Stdio};

use ciqadamq_tests::{eventually, free_addresses};
use tempfile::TempDir;

pub struct Server {
    pub addr: SocketAddr,
    child: Child,
    _dir: TempDir,
}

impl Server {
    /// Starts a server in an empty directory, and waits until it listens. `args` receives a free loopback address.
    pub fn start(mut command: Command, args: fn(SocketAddr) -> String) -> Self {
        let ([addr], dir) = (free_addresses(), TempDir::new().unwrap());
        let child = command.args(args(addr).split(' ')).current_dir(&dir).stdout(Stdio::null()).spawn().unwrap();
        let server = Self { addr, child, _dir: dir };
        eventually("the server listens", || TcpStream::connect(addr).ok());
        server
    }

    /// Starts a server that chooses its own address, and prints it as its first line.
    pub fn start_and_read_address(command: &mut Command) -> Self {
        let dir = TempDir::new().unwrap();
        let child = command.current_dir(&dir).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let mut server = Self { addr: SocketAddr::from(([127, 0, 0, 1], 0)), child, _dir: dir };
        let mut line = String::new();
        BufReader::new(server.child.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
        server.addr = line.trim().parse().expect("the server prints its address");
        server
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // The process may have exited already.
        self.child.kill().ok();
        self.child.wait().ok();
    }
}
