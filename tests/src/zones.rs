//! Nodes that are far apart. Each has a network namespace of its own, and a relay delays the packets between them.
//!
//! The clients have one more namespace, with a direct link to each node. No address exists outside these namespaces.
//! This needs Linux, root, `ip` and `/dev/net/tun`, but not the kernel's netem. The benchmarks in `perf` use it too.

mod relay;
#[cfg_attr(not(target_os = "linux"), path = "zones/unsupported.rs")]
mod system;

use std::fs::File;
use std::io;
use std::net::{Ipv4Addr, UdpSocket};
use std::time::{Duration, Instant};

use crate::{WAIT, programs};
use relay::Relay;
pub(crate) use system::bind_mounts;

/// Large packets keep the relay cheap.
const MTU: usize = 65_000;
const PINGS: usize = 11;

/// The namespaces of the nodes, which are numbered from 1. Drop this on the thread that has created it.
#[derive(Debug)]
pub struct Zones {
    namespaces: Vec<File>,
    relay: Relay,
    _among_clients: Visit,
}

impl Zones {
    /// The address at which the nodes reach the namespace of the clients.
    pub const CLIENTS: Ipv4Addr = Self::address(100);

    /// Creates the namespaces. The calling thread is in that of the clients until the drop, and so are the threads and
    /// processes that it starts.
    ///
    /// # Errors
    /// If a requirement is missing.
    pub fn create(nodes: u8, round_trip: Duration) -> io::Result<Self> {
        let among_clients = Visit::new_namespace()?;
        let clients = system::namespace()?;
        let mut namespaces = Vec::new();
        let mut devices = Vec::new();
        for node in 1..=nodes {
            let address = Self::address(node);
            let visit = Visit::new_namespace()?;
            namespaces.push(system::namespace()?);
            devices.push((address, system::open_tun("nodes")?));
            ip(&format!("address add {address}/24 dev nodes"))?;
            ip(&format!("link set nodes mtu {MTU} txqueuelen 10000 up"))?;
            ip(&format!("link add clients type veth peer name node{node} netns {}", system::path(&clients)))?;
            ip(&format!("address add {address} peer {} dev clients", Self::CLIENTS))?;
            ip("link set clients up")?;
            drop(visit);
            ip(&format!("address add {} peer {address} dev node{node}", Self::CLIENTS))?;
            ip(&format!("link set node{node} up"))?;
        }
        Ok(Self { namespaces, relay: Relay::start(devices, round_trip / 2)?, _among_clients: among_clients })
    }

    /// The address of a node, for the clients and for the other nodes.
    pub const fn address(node: u8) -> Ipv4Addr {
        Ipv4Addr::new(10, 83, 0, node)
    }

    pub(crate) fn nodes(&self) -> impl Iterator<Item = u8> + use<> {
        1..=self.namespaces.len() as u8
    }

    /// Runs `work` in the namespace of a node. The sockets and processes that it creates stay there.
    ///
    /// # Errors
    /// If the thread cannot enter the namespace, or `work` fails.
    pub fn inside<T>(&self, node: u8, work: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        let _visit = Visit::begin(|| system::enter(&self.namespaces[usize::from(node) - 1]))?;
        work()
    }

    /// Makes the relay drop, or pass again, all packets between this node and the others.
    pub fn set_partitioned(&self, node: u8, is_partitioned: bool) {
        self.relay.set_partitioned(usize::from(node) - 1, is_partitioned);
    }

    /// The median time that a datagram takes from node 1 to node 2 and back.
    ///
    /// # Errors
    /// If one does not arrive.
    pub fn measure_round_trip(&self) -> io::Result<Duration> {
        let bind = |node| self.inside(node, || UdpSocket::bind((Self::address(node), 0)));
        let (first, second) = (bind(1)?, bind(2)?);
        let mut times = Vec::new();
        for _ in 0..PINGS {
            let began = Instant::now();
            for (from, to) in [(&first, &second), (&second, &first)] {
                to.set_read_timeout(Some(WAIT))?;
                from.send_to(&[0], to.local_addr()?)?;
                to.recv(&mut [0])?;
            }
            times.push(began.elapsed());
        }
        times.sort_unstable();
        Ok(times[PINGS / 2])
    }
}

/// A thread's stay in another namespace. It returns when this is dropped.
#[derive(Debug)]
struct Visit {
    home: File,
}

impl Visit {
    fn begin(leave: impl FnOnce() -> io::Result<()>) -> io::Result<Self> {
        let home = system::namespace()?;
        leave()?;
        Ok(Self { home })
    }

    fn new_namespace() -> io::Result<Self> {
        let visit = Self::begin(system::enter_new)?;
        ip("link set lo up")?;
        Ok(visit)
    }
}

impl Drop for Visit {
    fn drop(&mut self) {
        system::enter(&self.home).expect("the thread returns to its network namespace");
    }
}

fn ip(arguments: &str) -> io::Result<()> {
    let program = programs::locate("ip").ok_or_else(|| io::Error::other("`ip` is not on PATH"))?;
    let output = std::process::Command::new(program).args(arguments.split(' ')).output()?;
    if output.status.success() {
        return Ok(());
    }
    Err(io::Error::other(format!("ip {arguments}: {}", String::from_utf8_lossy(&output.stderr).trim())))
}
