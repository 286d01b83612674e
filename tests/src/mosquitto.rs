//! Mosquitto's broker and subscriber as child processes that end with the test.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::process::{Child, Command, Stdio};

use tempfile::NamedTempFile;

use crate::{Account, Broker, Client, Connect, Link, Signal, Version, eventually, free_addresses, programs};

/// A Mosquitto broker on a free loopback port that accepts anonymous clients.
#[derive(Debug)]
pub struct Server {
    addr: SocketAddr,
    _process: Process,
}

impl Server {
    /// Starts Mosquitto with additional configuration lines.
    pub fn start(settings: &str) -> Self {
        let mut command = programs::find("mosquitto");
        let [addr] = free_addresses();
        let config = NamedTempFile::new().unwrap();
        let listener = format!("listener {} {}", addr.port(), addr.ip());
        // Under root, Mosquitto would otherwise change its user, which needs a privilege.
        fs::write(&config, format!("user root\n{listener}\nallow_anonymous true\n{settings}")).unwrap();
        let process = Process::start(command.arg("-c").arg(config.path()));
        eventually("Mosquitto listens", || TcpStream::connect(addr).ok());
        Self { addr, _process: process }
    }

    /// Its first listener.
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Connects a v5 client with a clean session.
    #[track_caller]
    pub fn client(&self, client_id: &str) -> Client {
        Client::connect(&Connect::new(Version::V5, Link::Tcp, client_id), self.addr).accepted().0
    }
}

/// A running `mosquitto_sub -V 5 -q 1`.
#[derive(Debug)]
pub struct Subscriber(Process);

impl Subscriber {
    /// Starts `mosquitto_sub`, and waits until the broker lists its subscription.
    pub fn start(broker: &Broker, account: &Account, args: &[&str]) -> Self {
        const CLIENT_ID: &str = "mosquitto_sub";
        let mut command = programs::find("mosquitto_sub");
        command.args(["-h", &broker.tcp.ip().to_string(), "-p", &broker.tcp.port().to_string(), "-V", "5", "-q", "1"]);
        command.args(["-i", CLIENT_ID, "-u", &account.username, "-P", &account.password]).args(args);
        let process = Process::start(&mut command);
        eventually("mosquitto_sub subscribes", || broker.rest.session(CLIENT_ID).filter(|s| s["subscriptions"] == 1));
        Self(process)
    }

    /// Pauses the subscriber while `action` runs.
    pub fn paused(&self, action: impl FnOnce()) {
        Signal::Stop.send(self.0.child.id());
        action();
        Signal::Continue.send(self.0.child.id());
    }

    /// Waits for the payload `last` and returns the payloads before it.
    ///
    /// # Panics
    /// If the output stops growing first.
    #[track_caller]
    pub fn until(&self, last: &str) -> Vec<String> {
        let mut output = String::new();
        while !output.lines().any(|line| line == last) {
            let what = format!("mosquitto_sub receives more than {} messages", output.lines().count());
            output = eventually(&what, || fs::read_to_string(&self.0.output).ok().filter(|now| *now != output));
        }
        output.lines().take_while(|line| *line != last).map(String::from).collect()
    }
}

#[derive(Debug)]
struct Process {
    child: Child,
    output: NamedTempFile,
}

impl Process {
    fn start(command: &mut Command) -> Self {
        let output = NamedTempFile::new().unwrap();
        let child = command.stdin(Stdio::null()).stdout(output.reopen().unwrap()).spawn().unwrap();
        Self { child, output }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The process may have exited already.
        self.child.kill().ok();
        self.child.wait().ok();
    }
}
