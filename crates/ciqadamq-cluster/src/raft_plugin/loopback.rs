//! The loopback ports that keep `rmqtt-cluster-raft` off the network.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};

use anyhow::Context as _;
use ciqadamq_core::NodeId;
use tokio::net::TcpSocket;

use super::leader_search::NO_NODE;
use crate::config::{ClusterConfig, RaftSettings};

/// Reserved loopback ports: one for the plugin's raft, one for its search for a leader, and one for its gRPC calls to
/// each other node.
///
/// The plugin's settings are fixed when the engine's context is built, so the ports must be known before that. Build the
/// context with [`Self::plugin_settings`], and then pass this value to [`Cluster::new`](crate::Cluster::new).
#[derive(Debug)]
pub struct LoopbackPorts {
    pub(crate) raft: Reservation,
    pub(crate) leader_search: Reservation,
    pub(crate) tunnels: BTreeMap<NodeId, Reservation>,
    settings: RaftSettings,
}

impl LoopbackPorts {
    /// Reserves the ports on 127.0.0.1. They refuse connections until the cluster uses them.
    ///
    /// # Errors
    /// If the system has no free port.
    pub fn reserve(config: &ClusterConfig) -> anyhow::Result<Self> {
        let raft = Reservation::new()?;
        let mut tunnels = BTreeMap::new();
        let mut node_grpc_addrs = Vec::new();
        for entry in &config.raft.node_grpc_addrs {
            let node = entry.split_once('@').and_then(|(node, _)| node.parse().ok());
            match node.filter(|node| *node != config.node) {
                Some(node) => {
                    let tunnel = Reservation::new()?;
                    node_grpc_addrs.push(format!("{node}@{}", tunnel.addr));
                    tunnels.insert(node, tunnel);
                }
                // The plugin uses this node's entry only as its name.
                None => node_grpc_addrs.push(entry.clone()),
            }
        }
        let leader_search = Reservation::new()?;
        let mut settings = RaftSettings { laddr: raft.addr, node_grpc_addrs, ..config.raft.clone() };
        settings.raft_peer_addrs.push(format!("{NO_NODE}@{}", leader_search.addr));
        Ok(Self { raft, leader_search, tunnels, settings })
    }

    /// The settings for the plugin, with these ports. The [`ClusterConfig`] must keep the real addresses.
    pub fn plugin_settings(&self) -> &RaftSettings {
        &self.settings
    }
}

/// A socket that is bound and does not listen.
#[derive(Debug)]
pub(crate) struct Reservation {
    pub socket: TcpSocket,
    pub addr: SocketAddr,
}

impl Reservation {
    fn new() -> anyhow::Result<Self> {
        let reserve = || {
            let socket = TcpSocket::new_v4()?;
            socket.bind((Ipv4Addr::LOCALHOST, 0).into())?;
            socket.local_addr().map(|addr| Self { socket, addr })
        };
        reserve().context("cannot reserve a loopback port for the routing plugin")
    }
}
