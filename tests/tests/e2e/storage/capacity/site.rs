//! The users, the devices and the backend of a site that fills its store.

use std::fs;
use std::net::SocketAddr;
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use ciqadamq_tests::mqtt::{Publish, kind};
use ciqadamq_tests::{
    Account, Broker, BrokerOptions, Client, Connect, Link, Security, TlsFiles, Version, free_addresses,
};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::Value;

pub const MIB: u64 = 1 << 20;
const THREADS: usize = 32;
const BACKENDS: usize = 4;
/// The kernel's memory for an idle socket, which the process's own figures leave out.
const SOCKET_BYTES: u64 = 4000;
const SESSION_SECS: u32 = 30 * 86_400;

pub struct Site {
    /// A handle for the node, which stays valid through its restarts.
    node: Broker,
    root: Account,
}

/// A node's listener for WebSocket over TLS, which is the most expensive kind of connection.
pub struct Phones {
    addr: SocketAddr,
}

/// The preset, for a memory in MiB and a disk in GiB. The test's phones send no pings.
pub fn preset(memory: u64, disk: u64) -> BrokerOptions {
    BrokerOptions::new()
        .set("preset.name", "chat")
        .set("preset.memory", format!("{memory}MB"))
        .set("preset.disk", format!("{disk}GB"))
        .set("mqtt.max_keepalive_secs", 0)
}

pub fn userid(user: usize) -> String {
    format!("6f1c2a9e-73b4-4d58-9a60-{user:012}")
}

impl Site {
    pub fn of(node: &Broker) -> Self {
        let handle = Broker::external([node.tcp, node.ws, node.rest.addr], &node.rest.token);
        Self { root: node.superuser("root"), node: handle }
    }

    pub fn create_users(&self, users: Range<usize>) -> Vec<Account> {
        let create = |user: &usize| Some(self.node.create(&userid(*user), &userid(*user), false, false));
        in_threads(&Vec::from_iter(users), create)
    }

    /// Creates users with this many absent devices each, until the store refuses a session.
    pub fn leave_sessions(&self, users: Range<usize>, devices: usize) -> Vec<Account> {
        let mut accounts = Vec::new();
        for first in users.clone().step_by(1000) {
            let batch = self.create_users(first..users.end.min(first + 1000));
            let is_admitted = self.leave_devices(&batch, 0..devices, |userid| format!("chat/{userid}/#"));
            accounts.extend(batch);
            if !is_admitted {
                break;
            }
        }
        accounts
    }

    /// Gives users who have one absent device some more.
    pub fn leave_further_sessions(&self, accounts: &[Account], devices: usize, filter: fn(&str) -> String) {
        assert!(self.leave_devices(accounts, 1..devices + 1, filter));
    }

    /// Publishes the messages with these numbers. The store must take all.
    #[track_caller]
    pub fn publish(&self, numbers: Range<usize>, message: impl Fn(usize) -> Publish + Sync) {
        assert!(self.try_publish(numbers, &message), "a message was refused: {}", self.status());
    }

    /// Publishes `step` messages at a time, until the store has dropped or refused one.
    pub fn fill(&self, first: usize, step: usize, message: impl Fn(usize) -> Publish + Sync) {
        let mut steps = (first..).step_by(step);
        steps.find(|at| !self.try_publish(*at..at + step, &message) || self.status()["evicted"] != 0);
    }

    /// Adds this many MB to the log, and nothing to the store.
    pub fn write_to_log(&self, megabytes: usize) {
        let retained = |bytes| Publish::new("state/replaced", vec![b'x'; bytes], 1).retained();
        self.publish(0..megabytes * 10, |_| retained(100_000));
        self.publish(0..1, |_| retained(0));
    }

    pub fn back_up(&self, node: &Broker) {
        node.cli("backup site.backup", 0);
        fs::remove_file(node.dir().join("site.backup")).unwrap();
    }

    pub fn status(&self) -> Value {
        self.node.rest.get("/api/v1/store?limit=1").json()
    }

    /// The part of a limit that is in use.
    pub fn ratio(&self, field: &str) -> f64 {
        let status = self.status();
        status[field].as_f64().unwrap() / status[format!("{field}_max")].as_f64().unwrap()
    }

    pub fn sessions(&self) -> usize {
        self.node.rest.metric("ciqadamq_session_store_sessions", &[]) as usize
    }

    #[track_caller]
    pub fn assert_holds(&self, messages: usize) {
        let status = self.status();
        assert!(status["messages"] == messages && status["evicted"] == 0, "{status}");
    }

    /// Prints and returns the node's highest memory since the last call, without the program's file, which a cgroup reclaims.
    pub fn report(&self, step: &str, node: &Broker, connections: usize) -> u64 {
        let own = |kilobytes: Option<u64>| (kilobytes.unwrap() - node.program_kb().unwrap()) << 10;
        let [peak, now] = [node.peak_kb(), node.resident_kb()].map(|kb| own(kb) + connections as u64 * SOCKET_BYTES);
        fs::write(format!("/proc/{}/clear_refs", node.pid()), "5").unwrap();
        let status = self.status();
        let charged = status["memory_bytes"].as_u64().unwrap_or(0);
        println!(
            "{step}: peak {} MiB, now {} MiB, charged {} MiB; {} messages, {} sessions, {connections} connections",
            peak / MIB,
            now / MIB,
            charged / MIB,
            status["messages"],
            self.sessions(),
        );
        peak
    }

    /// Returns whether the store has admitted every session.
    fn leave_devices(&self, accounts: &[Account], devices: Range<usize>, filter: fn(&str) -> String) -> bool {
        let leave = |account: &Account, device: usize| {
            let mut client = self.node.connect(&login(account, device)).into_client()?;
            client.subscribe(&[&filter(&account.userid), "fanout/#"]);
            client.disconnect();
            Some(())
        };
        let admitted = in_threads(accounts, |account| devices.clone().try_for_each(|device| leave(account, device)));
        admitted.len() == accounts.len()
    }

    /// Returns whether the store has taken every message.
    fn try_publish(&self, numbers: Range<usize>, message: &(impl Fn(usize) -> Publish + Sync)) -> bool {
        let has_refused = AtomicBool::new(false);
        in_threads(&Vec::from_iter(0..BACKENDS), |backend| {
            let login = self.root.connect(Version::V5, &format!("backend-{backend}")).keep_alive(0);
            let mut client = self.node.connect_when_available(&login).0;
            let mut numbers = numbers.clone().skip(*backend).step_by(BACKENDS).peekable();
            while numbers.peek().is_some() {
                let window = numbers.by_ref().take(500);
                for id in Vec::from_iter(window.map(|number| client.send_publish(&message(number)))) {
                    has_refused.fetch_or(client.expect_ack(kind::PUBACK, id) >= 0x80, Ordering::Relaxed);
                }
            }
            client.disconnect();
            Some(())
        });
        !has_refused.into_inner()
    }
}

impl Phones {
    /// What the formula allows for one.
    pub const CONNECTION_BYTES: u64 = 15_000;

    pub fn listen() -> Self {
        let [addr] = free_addresses();
        Self { addr }
    }

    /// Writes the listener's certificate into a node's directory.
    pub fn install_certificate(dir: &Path) {
        TlsFiles::issue(&["localhost"]).install(dir);
    }

    /// This many connections, or as many as one process may have on this machine.
    pub fn within_open_files(wanted: usize) -> usize {
        let allowed = getrlimit(Resource::Nofile).maximum.map_or(wanted, |files| files as usize - 1000);
        wanted.min(allowed)
    }

    pub fn options(&self, options: BrokerOptions) -> BrokerOptions {
        options
            .set("mqtt.wss_addr", self.addr.to_string())
            .set("mqtt.tls_cert", TlsFiles::CHAIN)
            .set("mqtt.tls_key", TlsFiles::KEY)
    }

    /// Connects one device of each user, with a persistent session.
    pub fn connect(&self, accounts: &[Account]) -> Vec<Client> {
        let maximum = getrlimit(Resource::Nofile).maximum;
        setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).unwrap();
        let mut node = Broker::external([self.addr; 3], "");
        node.security = Security::Tls;
        in_threads(accounts, |account| {
            let mut client = node.connect_when_available(&Connect { link: Link::ws(), ..login(account, 9) }).0;
            client.subscribe(&[&format!("chat/{}/#", account.userid), "fanout/#"]);
            Some(client)
        })
    }
}

fn login(account: &Account, device: usize) -> Connect {
    let client_id = format!("{device}{}", &account.userid[1..]);
    account.connect(Version::V5, &client_id).persistent(SESSION_SECS).keep_alive(0)
}

/// Keeps the order of the items.
fn in_threads<T: Sync, U: Send>(items: &[T], work: impl Fn(&T) -> Option<U> + Sync) -> Vec<U> {
    thread::scope(|scope| {
        let parts = items.chunks(items.len().div_ceil(THREADS).max(1));
        let threads = Vec::from_iter(parts.map(|part| scope.spawn(|| Vec::from_iter(part.iter().filter_map(&work)))));
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    })
}
