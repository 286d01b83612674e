//! The port for the other nodes: the engine's calls and our connections share it.
//!
//! The engine listens on a loopback port of its own, and gets the connections from the other nodes' [`crate::tunnel`]s.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use ciqadamq_core::{LogBudget, NodeId, watched};
use ciqadamq_gate::{Duplex, bind_socket};
use rmqtt::context::ServerContext;
use tokio::io::AsyncReadExt as _;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tracing::{debug, warn};

use crate::link::handshake::{self, Caller, FILTERS, FRAMES, GREETING, GRPC, Magic};
use crate::link::{Links, Socket};
use crate::member::Member;
use crate::routes::{LocalFilters, feed};
use crate::wire::VERSION_MISMATCH;

/// The first bytes of an HTTP/2 connection.
const HTTP2: &[u8] = b"PRI * HTTP/2.0\r\n";
/// The first byte of a TLS handshake.
const TLS: u8 = 0x16;
/// The maximum number of open connections. Each node needs only a few.
pub(crate) const CONNECTIONS: usize = 1024;
/// Connections that wait to be accepted.
pub(crate) const BACKLOG: u32 = 1024;
/// How long the engine may take to listen.
const ENGINE: Duration = Duration::from_secs(5);
/// How long a connection waits for a probe to show that its caller belongs to this cluster.
const PROBED: Duration = Duration::from_secs(2);
/// The pause after `accept` fails, for example because too many files are open.
const PAUSE: Duration = Duration::from_millis(100);
/// Refused connections that are logged per minute.
const REFUSALS_LOGGED: u32 = 5;

struct Port {
    member: Arc<Member>,
    links: Arc<Links>,
    filters: Arc<LocalFilters>,
    engine: SocketAddr,
    refusals: LogBudget,
}

/// Opens the port, starts the engine's server behind it, and serves both for ever.
pub(crate) async fn open(
    member: Arc<Member>,
    links: Arc<Links>,
    filters: Arc<LocalFilters>,
    addr: SocketAddr,
) -> anyhow::Result<()> {
    let listener = bind("cluster.grpc_laddr", addr)?;
    let engine = start_engine(&member.scx).await?;
    let port = Arc::new(Port { member, links, filters, engine, refusals: refusals() });
    tokio::spawn(watched(
        "the cluster's port",
        accept(listener, CONNECTIONS, move |socket, peer| port.clone().serve(socket, peer)),
    ));
    Ok(())
}

/// The budget for logging the connections that one port refuses.
pub(crate) fn refusals() -> LogBudget {
    LogBudget::new(REFUSALS_LOGGED, Duration::from_secs(60))
}

/// Opens a listener. `key` names the address's setting in an error.
pub(crate) fn bind(key: &str, addr: SocketAddr) -> anyhow::Result<TcpListener> {
    let listen = || {
        let socket = bind_socket(addr)?;
        // Accepted sockets inherit this, so a host that vanishes does not hold a slot for ever.
        socket.set_keepalive(true)?;
        socket.listen(BACKLOG)
    };
    listen().with_context(|| format!("{key}: {addr} cannot be opened"))
}

/// Starts rmqtt's gRPC server on loopback. rmqtt does not report a port that the system chose, so this finds a free one
/// first.
async fn start_engine(scx: &ServerContext) -> anyhow::Result<SocketAddr> {
    let addr = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).and_then(|probe| probe.local_addr())?;
    scx.node.start_grpc_server(scx.clone(), addr, true, false);
    let since = Instant::now();
    while TcpStream::connect(addr).await.is_err() {
        if since.elapsed() > ENGINE {
            bail!("the engine does not listen for other nodes");
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Ok(addr)
}

/// Serves each connection in a task of its own. Beyond `limit`, connections wait in the backlog.
pub(crate) async fn accept<F>(listener: TcpListener, limit: usize, serve: impl Fn(TcpStream, SocketAddr) -> F)
where
    F: Future<Output = anyhow::Result<()>> + Send + 'static,
{
    let slots = Arc::new(Semaphore::new(limit));
    loop {
        // The semaphore is never closed.
        let Ok(slot) = slots.clone().acquire_owned().await else { return };
        match listener.accept().await {
            Ok((socket, mut peer)) => {
                // A listener on `[::]` sees an IPv4 node at an IPv4-mapped address.
                peer.set_ip(peer.ip().to_canonical());
                let serving = serve(socket, peer);
                tokio::spawn(async move {
                    if let Err(error) = serving.await {
                        debug!(%peer, error = format!("{error:#}"), "a node's connection ended");
                    }
                    drop(slot);
                });
            }
            Err(error) => {
                warn!(%error, "cannot accept a connection from another node");
                tokio::time::sleep(PAUSE).await;
            }
        }
    }
}

/// Connects `socket` to a local server until both have finished.
pub(crate) async fn relay(socket: &mut impl Duplex, server: SocketAddr) -> anyhow::Result<()> {
    let mut server = TcpStream::connect(server).await?;
    server.set_nodelay(true)?;
    tokio::io::copy_bidirectional(socket, &mut server).await?;
    Ok(())
}

impl Port {
    async fn serve(self: Arc<Self>, socket: TcpStream, peer: SocketAddr) -> anyhow::Result<()> {
        socket.set_nodelay(true)?;
        let mut first = [0];
        timeout(GREETING, socket.peek(&mut first)).await.context("the peer sent no data in time")??;
        let is_tls = first == [TLS];
        let mut socket: Socket = match &self.member.tls {
            Some((tls, _)) if is_tls => {
                Box::new(timeout(GREETING, tls.accept(socket)).await.context("no handshake in time")??)
            }
            _ => Box::new(socket),
        };
        let mut magic = Magic::default();
        timeout(GREETING, socket.read_exact(&mut magic)).await.context("the peer sent no data in time")??;
        if magic == *HTTP2 {
            self.refused(peer, None, "the gRPC call is not authenticated");
            return Ok(());
        }
        if is_tls != self.member.tls.is_some() {
            self.refused(peer, None, "only one side uses TLS; set api.tls_cert on all nodes or on none");
            return Ok(());
        }
        if ![FRAMES, FILTERS, GRPC].contains(&&magic) {
            let reason =
                if magic.starts_with(b"CIQADAMQ-") { VERSION_MISMATCH } else { "the peer uses an unknown protocol" };
            self.refused(peer, None, reason);
            return Ok(());
        }
        let caller = timeout(GREETING, handshake::hello(&mut socket)).await.context("no greeting in time")??;
        let authenticated = self.authenticate(&mut socket, &magic, &caller).await;
        authenticated.inspect_err(|error| self.refused(peer, Some(caller.node), &format!("{error:#}")))?;
        self.member.note_authenticated(caller.node, caller.boot, peer);
        match &magic {
            FRAMES => self.links.receive(socket, &caller).await,
            FILTERS => feed::serve(&self.filters, socket, caller.node).await,
            _ => relay(&mut socket, self.engine).await,
        }
    }

    async fn authenticate(&self, socket: &mut Socket, magic: &Magic, caller: &Caller) -> anyhow::Result<()> {
        ensure!(self.member.others.contains(&caller.node), "node {} is not known", caller.node);
        let credentials = (self.member.deps.credentials)();
        let answer = handshake::answer(socket, magic, caller, self.member.config.node, &credentials);
        timeout(GREETING, answer).await.context("the peer did not authenticate in time")??;
        let seen = timeout(PROBED, self.member.liveness.boot_seen(caller.node, caller.boot)).await;
        seen.context("no probe has shown this process; it may belong to another cluster with the same token")
    }

    fn refused(&self, peer: SocketAddr, node: Option<NodeId>, reason: &str) {
        if let Some(suppressed) = self.refusals.spend() {
            warn!(%peer, node, reason, suppressed, "connection from a node refused");
        }
    }
}
