//! [`Forwarding`] on top of the routes and the links.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use ciqadamq_core::{Confirmation, Forwarding, FrameHandler, NodeId, watched};
use ciqadamq_os::ticks::sleep_to_tick;
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tracing::warn;

use crate::link::Links;
use crate::member::Member;
use crate::raft_plugin::reconcile::Reconciler;
use crate::raft_plugin::table::Table;
use crate::routes::{LocalFilters, Match, RemoteFilters, feed};

/// How long a starting node waits for its links.
const START_LIMIT: Duration = Duration::from_secs(5);
const START_POLL: Duration = Duration::from_millis(10);
const PRUNE_EVERY: Duration = Duration::from_secs(1);
/// After this many rounds of pruning without a leader, this node may be in a minority. The majority then removes routes
/// that it still needs, but no sooner than 10 s after the partition began.
const LEADERLESS_ROUNDS: u64 = 5;

pub(crate) struct Forwarder {
    member: Arc<Member>,
    links: Arc<Links>,
    local: Arc<LocalFilters>,
    remote: BTreeMap<NodeId, Arc<RemoteFilters>>,
    /// The tasks that keep `remote` current.
    feeds: Mutex<JoinSet<()>>,
    /// `None` without `rmqtt-cluster-raft`. The announcements are then never pruned.
    table: Option<Arc<Table>>,
}

impl Forwarder {
    pub fn new(member: Arc<Member>, links: Arc<Links>, local: Arc<LocalFilters>, table: Option<Table>) -> Self {
        let remote = member.others.iter().map(|node| (*node, Arc::new(RemoteFilters::new(*node)))).collect();
        Self { member, links, local, remote, feeds: Mutex::default(), table: table.map(Arc::new) }
    }

    pub async fn start(self: &Arc<Self>, handler: Arc<dyn FrameHandler>) {
        if !self.links.start(handler) {
            return;
        }
        let (liveness, deadline) = (&self.member.liveness, Instant::now() + START_LIMIT);
        for (node, remote) in &self.remote {
            self.feeds
                .lock()
                .spawn(watched("the routes of another node", feed::follow(self.member.clone(), *node, remote.clone())));
        }
        liveness.update(|state| state.serves = true);
        // This makes the node a target of the others, including those that start at the same moment.
        join_all(self.member.others.iter().map(|node| liveness.probe(*node))).await;
        if let Some(table) = &self.table {
            tokio::spawn(watched(
                "the routes of this node",
                Reconciler::new(self.member.clone(), self.local.clone(), table.clone()).run(),
            ));
        }
        tokio::spawn(watched("unused routes", self.clone().prune()));
        while let Some(node) = self.unlinked() {
            if Instant::now() >= deadline {
                warn!(node, "starting without a link to node; messages for it are queued");
                return;
            }
            sleep(START_POLL).await;
        }
    }

    /// Stops following the other nodes' filters. This node forwards every message to all of them from now on.
    pub(crate) async fn give_up_leases(&self) {
        let mut feeds = std::mem::take(&mut *self.feeds.lock());
        feeds.shutdown().await;
        self.remote.values().for_each(|remote| remote.reset());
    }

    /// A live, serving node with which frames or filters do not flow in both directions yet.
    fn unlinked(&self) -> Option<NodeId> {
        let views = self.member.liveness.views();
        self.live_nodes().into_iter().filter(|node| views[node].dead_since.is_none()).find(|node| {
            !(self.links.has_connected(*node) && self.remote[node].is_current() && self.local.is_known_to(*node))
        })
    }

    /// Drops unused local filters, and announcements that the table has made redundant.
    async fn prune(self: Arc<Self>) {
        let mut leaderless = 0;
        loop {
            sleep_to_tick(PRUNE_EVERY).await;
            self.local.expire(Instant::now());
            let Some(table) = &self.table else { continue };
            leaderless = if self.member.has_leader() { 0 } else { leaderless + 1 };
            for remote in self.remote.values() {
                match leaderless {
                    0 => remote.prune(table, Instant::now()).await,
                    LEADERLESS_ROUNDS => remote.reload.notify_waiters(),
                    _ => remote.extend_hold(),
                }
            }
        }
    }
}

#[async_trait]
impl Forwarding for Forwarder {
    fn add_filter(&self, filter: &str) {
        self.local.add(filter);
    }

    fn remove_filter(&self, filter: &str) {
        self.local.remove(filter);
    }

    async fn announced(&self) {
        self.local.announced().await;
    }

    async fn nodes_for(&self, topic: &str) -> Vec<NodeId> {
        let mut nodes = self.live_nodes();
        // Announcements come first: a filter moves from there to the table, so the other order could miss it.
        let (now, mut parsed) = (Instant::now(), None);
        let mut found = Vec::new();
        nodes.retain(|node| {
            let announced = self.remote[node].matches(topic, &mut parsed, now);
            if announced == Match::Possible {
                found.push(*node);
            }
            announced == Match::AskTable
        });
        if let Some(table) = self.table.as_ref().filter(|_| !nodes.is_empty()) {
            table.retain_matching(&mut nodes, topic).await;
        }
        nodes.append(&mut found);
        nodes
    }

    fn live_nodes(&self) -> Vec<NodeId> {
        self.member.liveness.targets()
    }

    fn absent_nodes(&self) -> Vec<NodeId> {
        self.member.liveness.non_targets()
    }

    async fn routes(&self, topic: Option<&str>, limit: usize) -> Vec<(NodeId, String)> {
        let mut nodes = self.live_nodes();
        let mut routes: BTreeSet<_> = nodes.iter().flat_map(|node| self.remote[node].list(topic, limit)).collect();
        nodes.retain(|node| !self.remote[node].is_complete());
        routes.extend(self.table.iter().flat_map(|table| table.list(&nodes, topic, limit)));
        routes.into_iter().take(limit).collect()
    }

    async fn send(&self, node: NodeId, frame: Vec<u8>) -> bool {
        self.links.send(node, frame, None).await
    }

    async fn send_confirmed(&self, node: NodeId, frame: Vec<u8>, confirmations: &mut Vec<Confirmation>) -> bool {
        self.links.send(node, frame, Some(confirmations)).await
    }

    async fn flush(&self) {
        self.links.flush().await;
    }
}
