//! Removes former members from the voters of the routing raft.
//!
//! `rmqtt-cluster-raft` adds every node that starts it, and never removes one. Only members of the user directory start
//! it (see [`super::formation`]). A node that was removed from the directory must also leave this raft, or it would
//! count as an unresponsive voter forever. The leader of the users' raft removes it, because that node is unique and
//! knows the members.
//!
//! The plugin has no call for a removal, so this module uses the raft's gRPC call with which a joining node removes its
//! earlier self.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use ciqadamq_core::{NodeId, RaftRole};
use ciqadamq_os::ticks::sleep_to_tick;
use parking_lot::Mutex;
use serde::Deserialize;
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout};
use tonic::Request;
use tonic::client::Grpc;
use tonic::codec::ProstCodec;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Endpoint;
use tracing::{info, warn};

use crate::member::Member;

/// The plugin's name in the plugin manager.
const PLUGIN: &str = "rmqtt-cluster-raft";
/// The interval between checks.
const EVERY: Duration = Duration::from_millis(500);
/// The interval while nothing suggests a change. Reading the status involves three threads.
const SETTLED_EVERY: Duration = Duration::from_secs(5);
/// The timeout of a call to the plugin or to a raft.
const ANSWER: Duration = Duration::from_secs(2);
/// The consecutive checks that must find a voter to be a non-member. A node that was just added may appear in this raft
/// first.
const LOOKS: u32 = 6;

/// The status of the routing raft, as the plugin reports it.
#[derive(Debug, Clone, Deserialize)]
pub(crate) struct RoutesRaft {
    id: NodeId,
    pub(crate) leader_id: NodeId,
    role: u8,
    /// The other voters, and possibly this node.
    peers: BTreeMap<NodeId, Option<Voter>>,
}

#[derive(Debug, Clone, Deserialize)]
struct Voter {
    /// The address of its raft.
    addr: String,
}

/// The plugin's attributes in the plugin manager.
#[derive(Deserialize)]
struct Attributes {
    raft_status: Option<RoutesRaft>,
}

impl RoutesRaft {
    /// This node's role.
    pub(crate) fn role(&self) -> RaftRole {
        match self.role {
            3 => RaftRole::Leader,
            // 4 is a pre-candidate.
            2 | 4 => RaftRole::Candidate,
            _ => RaftRole::Follower,
        }
    }

    /// The voters, sorted.
    pub(crate) fn voters(&self) -> Vec<NodeId> {
        let others = self.peers.keys().copied().chain([self.id]);
        others.collect::<BTreeSet<_>>().into_iter().collect()
    }
}

impl Member {
    /// Checks the voters until this node detaches. While it leads the users' raft, it removes the voters that are not
    /// members.
    pub(crate) async fn keep_voters(self: Arc<Self>, latest: Arc<Mutex<Option<RoutesRaft>>>) {
        let mut strangers: BTreeMap<NodeId, u32> = BTreeMap::new();
        let mut looked = Instant::now();
        // The voters of a raft that this node has left do not matter.
        while !self.liveness.own().is_detached() {
            let known = latest.lock().clone();
            if looked.elapsed() < SETTLED_EVERY && known.is_some_and(|raft| self.is_settled(&raft)) {
                sleep_to_tick(EVERY).await;
                continue;
            }
            looked = Instant::now();
            let raft = self.look_at_raft().await;
            let seen = raft.as_ref().map(|raft| self.strangers(raft)).unwrap_or_default();
            *latest.lock() = raft.clone();
            strangers =
                seen.into_iter().map(|node| (node, strangers.get(&node).map_or(1, |looks| looks + 1))).collect();
            let due = strangers.iter().find(|(_, looks)| **looks >= LOOKS).map(|(node, _)| *node);
            if let (Some(node), Some(raft)) = (due, raft) {
                match self.take_out(&raft, node).await {
                    Ok(()) => info!(node, "node is no longer a member; asked the routing leader to remove it"),
                    Err(error) => {
                        let error = format!("{error:#}");
                        warn!(
                            node,
                            error, "node is no longer a member, but could not be removed from the routing cluster yet"
                        );
                    }
                }
                strangers.clear();
            }
            sleep_to_tick(EVERY).await;
        }
    }

    /// Whether a status names the present leader, and the members as voters.
    fn is_settled(&self, raft: &RoutesRaft) -> bool {
        raft.leader_id != 0 && raft.leader_id == self.liveness.own().leader && raft.voters() == self.members()
    }

    /// The plugin's raft status, or `None` before it runs.
    async fn look_at_raft(&self) -> Option<RoutesRaft> {
        let (scx, runtime) = (self.scx.clone(), Handle::current());
        // The plugin manager returns a plugin under a blocking lock, which must not be held across an await on the
        // runtime's threads.
        let asked = tokio::task::spawn_blocking(move || {
            runtime.block_on(async {
                let entry = scx.plugins.get(PLUGIN).filter(|entry| entry.active())?;
                let info = timeout(ANSWER, entry.to_info(PLUGIN)).await.ok()?.ok()?;
                serde_json::from_slice::<Attributes>(&info.attrs).ok()?.raft_status
            })
        });
        // Treat a panic in the plugin as no status.
        asked.await.ok().flatten()
    }

    /// The voters that are not members of the user directory. Empty unless this node leads the users' raft.
    fn strangers(&self, raft: &RoutesRaft) -> Vec<NodeId> {
        let users = self.deps.users.raft();
        if users.role != RaftRole::Leader {
            return Vec::new();
        }
        let is_member = |node: &NodeId| users.voters.contains(node) || users.learners.contains(node);
        raft.voters().into_iter().filter(|node| !is_member(node)).collect()
    }

    /// Asks the routing leader to remove a node, which may be that leader itself. The next check shows the result.
    async fn take_out(&self, raft: &RoutesRaft, node: NodeId) -> anyhow::Result<()> {
        // Confirm with a quorum first, because a leader that has lost its quorum may have an outdated membership.
        self.deps.directory.up_to_date().await?;
        anyhow::ensure!(self.strangers(raft).contains(&node), "the node has since been added, or the leader changed");
        let leader = raft.leader_id;
        if leader == 0 && 2 * self.strangers(raft).len() >= raft.voters().len() {
            // The remaining members can never elect a leader. A new process forms the routes among them alone.
            self.request_restart(format!(
                "removed node {node} stopped while the routing cluster still needed its vote"
            ));
        }
        let known = raft.peers.get(&leader).and_then(Option::as_ref).map(|voter| voter.addr.clone());
        let prefix = format!("{leader}@");
        let configured = || self.config.raft.raft_peer_addrs.iter().find_map(|entry| entry.strip_prefix(&prefix));
        // Behind NAT, the guard would not recognise this node's own address.
        let local = (leader == self.config.node).then(|| self.raft_guard.plugin.to_string());
        let addr = local.or(known).or_else(|| configured().map(str::to_owned));
        let addr = addr.context("the routing cluster has no leader")?;
        let endpoint = Endpoint::from_shared(format!("http://{addr}"))?.connect_timeout(ANSWER).timeout(ANSWER);
        let mut raft = Grpc::new(endpoint.connect().await?);
        raft.ready().await?;
        let change = prost::Message::encode_to_vec(&ConfChange { change_type: REMOVE_NODE, node_id: node });
        let path = PathAndQuery::from_static("/raftservice.RaftService/ChangeConfig");
        let codec = ProstCodec::<Bytes, RaftResponse>::default();
        raft.unary(Request::new(Bytes { inner: change }), path, codec).await?;
        Ok(())
    }
}

/// `ConfChangeType::RemoveNode`
const REMOVE_NODE: i32 = 1;

/// rmqtt-raft's `eraftpb.ConfChange`, without two fields. Omitting the id lets the leader choose it, and omitting the
/// context marks an orderly departure.
#[derive(Clone, PartialEq, prost::Message)]
struct ConfChange {
    #[prost(int32, tag = "2")]
    change_type: i32,
    #[prost(uint64, tag = "3")]
    node_id: u64,
}

/// rmqtt-raft's `raftservice.ConfChange`.
#[derive(Clone, PartialEq, prost::Message)]
struct Bytes {
    #[prost(bytes = "vec", tag = "1")]
    inner: Vec<u8>,
}

/// rmqtt-raft's `raftservice.RaftResponse`, whose contents are ignored.
#[derive(Clone, PartialEq, prost::Message)]
struct RaftResponse {}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn the_plugins_raft_status_is_parsed() {
        let told = r#"{"raft_status": {"id": 1, "leader_id": 2, "uncommitteds": 0, "role": 1, "propose_rate": 0.5,
            "peers": {"2": {"addr": "127.0.0.2:6003", "available": true}, "3": null}}, "client_states": 0}"#;
        let raft = serde_json::from_str::<Attributes>(told).unwrap().raft_status.unwrap();
        assert_eq!((raft.leader_id, raft.role(), raft.voters()), (2, RaftRole::Follower, vec![1, 2, 3]));
    }
}
