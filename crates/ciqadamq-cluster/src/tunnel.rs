//! Carries rmqtt's gRPC calls to another node over authenticated connections.
//!
//! rmqtt cannot authenticate, so it is given a loopback address for each node. See [`crate::LoopbackPorts`].

use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use ciqadamq_core::{NodeId, watched};
use rmqtt::grpc::{GrpcClient, GrpcClients};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;
use tracing::debug;

use crate::link::dial;
use crate::link::handshake::GRPC;
use crate::member::Member;
use crate::port;

/// Connections to one node at once. rmqtt needs one or two, and further ones wait in the backlog.
const CONNECTIONS: usize = 16;
/// How long a connection waits for the node. It is then closed, and rmqtt connects again after 3 s.
const WAIT: Duration = Duration::from_secs(10);
/// Calls to one node at once.
const CALLS: usize = 128;

struct Tunnel {
    member: Arc<Member>,
    node: NodeId,
}

/// Forwards the connections to `socket` to `node`, for as long as the process runs.
pub(crate) fn open(member: Arc<Member>, node: NodeId, socket: TcpSocket) -> anyhow::Result<()> {
    let listener = socket.listen(port::BACKLOG).with_context(|| format!("cannot listen for calls to node {node}"))?;
    let tunnel = Arc::new(Tunnel { member, node });
    tokio::spawn(watched(
        "the tunnel to a node",
        port::accept(listener, CONNECTIONS, move |local, _| tunnel.clone().forward(local)),
    ));
    Ok(())
}

/// Makes a gRPC client for each tunnel. The clients connect by themselves.
pub(crate) async fn clients(member: &Member, tunnels: &BTreeMap<NodeId, SocketAddr>) -> anyhow::Result<GrpcClients> {
    let Member { scx, config, .. } = member;
    let mut clients = HashMap::default();
    for (node, addr) in tunnels {
        let addr = addr.to_string();
        let client = GrpcClient::new(&addr, config.raft.node_grpc_timeout, CALLS, &scx.circuit_breaker_config).await?;
        clients.insert(*node, (addr.into(), client));
    }
    Ok(Arc::new(clients))
}

impl Tunnel {
    async fn forward(self: Arc<Self>, mut local: TcpStream) -> anyhow::Result<()> {
        local.set_nodelay(true)?;
        // The links to the node fail for the same reasons, and warn of them.
        let report = |error| debug!(node = self.node, error = format!("{error:#}"), "cannot forward gRPC to node");
        let connecting = dial::retry(|failures| dial::authenticated(&self.member, self.node, GRPC, failures), report);
        let mut remote = timeout(WAIT, connecting).await.context("the node was not reached in time")?;
        copy_bidirectional(&mut local, &mut remote).await?;
        Ok(())
    }
}
