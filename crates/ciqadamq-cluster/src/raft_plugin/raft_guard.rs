//! Listens on `cluster.raft_laddr` in place of the plugin, and forwards only the nodes' connections to it.
//!
//! The raft replicates its members' addresses, so they cannot point to a [`crate::tunnel`] on each node. The source
//! address is all that can be checked, see [`super::sources`].

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use ciqadamq_core::{LogBudget, NodeId, watched};
use ciqadamq_os::dns::Endpoint;
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};
use tracing::{debug, warn};

use super::loopback::Reservation;
use super::sources::Sources;
use crate::config::RaftSettings;
use crate::port;

/// How long resolved addresses are used. This limits the lookups that strangers can cause.
const RESOLVED_FOR: Duration = Duration::from_secs(1);
/// The time limit for one lookup.
const LOOKUP: Duration = Duration::from_secs(2);
/// How long a connection from an unknown address waits for an [introduction](super::introduction).
const INTRODUCTION_WAIT: Duration = Duration::from_secs(3);
/// The connections that may wait for that. Further ones are refused at once.
const WAITING_MAX: usize = 16;

pub(crate) struct RaftGuard {
    /// Where the plugin listens.
    pub plugin: SocketAddr,
    laddr: SocketAddr,
    /// `host:port` of each node's raft.
    configured: Vec<String>,
    /// Holds the plugin's port until the plugin starts.
    reservation: Mutex<Option<TcpSocket>>,
    /// The task that owns the listener.
    accepting: Mutex<Option<JoinHandle<()>>>,
    sources: watch::Sender<Sources>,
    unknown_callers: watch::Sender<()>,
    waiting: Semaphore,
    resolved: tokio::sync::Mutex<Resolved>,
    refusals: LogBudget,
}

struct Resolved {
    addrs: Vec<SocketAddr>,
    expires: Instant,
}

impl RaftGuard {
    pub fn new(settings: &RaftSettings, plugin: Reservation) -> Self {
        let configured = settings.raft_peer_addrs.iter().filter_map(|entry| entry.split_once('@'));
        Self {
            plugin: plugin.addr,
            laddr: settings.laddr,
            configured: configured.map(|(_, addr)| addr.to_owned()).collect(),
            reservation: Mutex::new(Some(plugin.socket)),
            accepting: Mutex::default(),
            sources: watch::Sender::default(),
            unknown_callers: watch::Sender::default(),
            waiting: Semaphore::new(WAITING_MAX),
            resolved: Resolved { addrs: Vec::new(), expires: Instant::now() }.into(),
            refusals: port::refusals(),
        }
    }

    /// Opens the port and releases the plugin's. Call it just before the plugin starts.
    pub fn open(self: &Arc<Self>) -> anyhow::Result<()> {
        let listener = port::bind("cluster.raft_laddr", self.laddr)?;
        let guard = self.clone();
        let serve = move |socket, peer| guard.clone().serve(socket, peer);
        *self.accepting.lock() =
            Some(tokio::spawn(watched("the routing plugin's port", port::accept(listener, port::CONNECTIONS, serve))));
        *self.reservation.lock() = None;
        Ok(())
    }

    /// Returns once the port refuses connections. Open connections stay.
    pub async fn close(&self) {
        let Some(accepting) = self.accepting.lock().take() else { return };
        accepting.abort();
        // The result only says that the task was aborted.
        drop(accepting.await);
    }

    /// Allows the address from which a node has just authenticated.
    pub(crate) fn trust(&self, node: NodeId, boot: u64, ip: IpAddr) {
        self.sources.send_modify(|sources| sources.note(node, boot, ip));
    }

    /// Changes when an unknown address calls.
    pub(crate) fn unknown_callers(&self) -> watch::Receiver<()> {
        self.unknown_callers.subscribe()
    }

    /// Whether `ip` may connect. The nodes' names are resolved only if nothing else allows it.
    pub async fn allows(&self, ip: IpAddr) -> bool {
        if self.sources.borrow().allows(ip, &[]) {
            return true;
        }
        let configured: Vec<IpAddr> = self.raft_addrs().await.iter().map(SocketAddr::ip).collect();
        self.sources.borrow().allows(ip, &configured)
    }

    /// What the nodes' raft addresses resolve to.
    pub(crate) async fn raft_addrs(&self) -> Vec<SocketAddr> {
        // The lock is held during the lookups, so that concurrent connections share them.
        let mut resolved = self.resolved.lock().await;
        if resolved.expires <= Instant::now() {
            let addrs = join_all(self.configured.iter().map(|addr| resolve(addr))).await.concat();
            *resolved = Resolved { addrs, expires: Instant::now() + RESOLVED_FOR };
        }
        resolved.addrs.clone()
    }

    /// Whether a node authenticates from `ip` when it is asked to show its addresses.
    async fn is_introduced(&self, ip: IpAddr) -> bool {
        self.unknown_callers.send_replace(());
        let Ok(_waiting) = self.waiting.try_acquire() else { return false };
        let mut sources = self.sources.subscribe();
        matches!(timeout(INTRODUCTION_WAIT, sources.wait_for(|sources| sources.allows(ip, &[]))).await, Ok(Ok(_)))
    }

    async fn serve(self: Arc<Self>, mut socket: TcpStream, peer: SocketAddr) -> anyhow::Result<()> {
        if !self.allows(peer.ip()).await && !self.is_introduced(peer.ip()).await {
            if let Some(suppressed) = self.refusals.spend() {
                warn!(%peer, suppressed, "connection to the routing raft refused; the address belongs to no node");
            }
            return Ok(());
        }
        socket.set_nodelay(true)?;
        port::relay(&mut socket, self.plugin).await
    }
}

/// Returns nothing on failure: the name of a node that is down may not exist.
async fn resolve(addr: &str) -> Vec<SocketAddr> {
    let lookup = async { Endpoint::parse(addr)?.addresses().await };
    match timeout(LOOKUP, lookup).await.unwrap_or_else(|elapsed| Err(elapsed.into())) {
        Ok(found) => found,
        Err(error) => {
            debug!(addr, %error, "cannot resolve a node's raft address");
            Vec::new()
        }
    }
}
