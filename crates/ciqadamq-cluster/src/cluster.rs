//! The calls that start and stop this node's part in the cluster, and its responses to other nodes.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use async_trait::async_trait;
use ciqadamq_core::{Condition, Forwarding, FrameHandler, InternalService, NodeId, ServiceError, watched};
use ciqadamq_gate::{ClientTls, ServerTls};
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use rmqtt::context::ServerContext;
use rmqtt::grpc::GrpcClients;
use rmqtt::router::DefaultRouter;
use tokio::sync::OnceCell;

use crate::config::ClusterConfig;
use crate::forwarder::Forwarder;
use crate::link::Links;
use crate::member::{CONDITION, ClusterDeps, Member};
use crate::metrics::ClusterMetrics;
use crate::raft_plugin::formation::{self, Promise, Role};
use crate::raft_plugin::introduction;
use crate::raft_plugin::leader_search::LeaderSearch;
use crate::raft_plugin::loopback::{LoopbackPorts, Reservation};
use crate::raft_plugin::table::Table;
use crate::raft_plugin::voters::RoutesRaft;
use crate::raft_plugin::watch::RoutingHealth;
use crate::routes::LocalFilters;
use crate::wire::{Answer, Ask, Phase, VERSION_MISMATCH};
use crate::{port, tunnel};

/// This node's part in the cluster. Its tasks run until the runtime ends.
pub struct Cluster {
    pub(crate) member: Arc<Member>,
    pub(crate) links: Arc<Links>,
    /// The latest status of the plugin's raft, once it runs.
    pub(crate) raft: Arc<Mutex<Option<RoutesRaft>>>,
    pub(crate) leader_search: LeaderSearch,
    filters: Arc<LocalFilters>,
    forwarder: OnceCell<Arc<Forwarder>>,
    promise: Promise,
    /// The ports of the tunnels, until [`Self::listen`] opens them.
    tunnels: Mutex<BTreeMap<NodeId, Reservation>>,
    pub(crate) tunnel_addrs: BTreeMap<NodeId, SocketAddr>,
}

impl Cluster {
    /// Declares the `routes` readiness condition. Nothing runs yet. With `tls`, links in both directions must use TLS.
    ///
    /// `scx` must have been built with [`LoopbackPorts::plugin_settings`].
    pub fn new(
        scx: ServerContext,
        config: ClusterConfig,
        deps: ClusterDeps,
        metrics: ClusterMetrics,
        tls: Option<(ServerTls, ClientTls)>,
        ports: LoopbackPorts,
    ) -> Arc<Self> {
        let member = Arc::new(Member::new(scx, config, deps, metrics, tls, ports.raft));
        Arc::new(Self {
            links: Arc::new(Links::new(member.clone())),
            raft: Arc::default(),
            leader_search: LeaderSearch::new(ports.leader_search.socket),
            filters: Arc::new(LocalFilters::new(member.liveness.own().boot)),
            forwarder: OnceCell::new(),
            promise: Promise::default(),
            tunnel_addrs: ports.tunnels.iter().map(|(node, tunnel)| (*node, tunnel.addr)).collect(),
            tunnels: Mutex::new(ports.tunnels),
            member,
        })
    }

    /// Opens the port for the other nodes, and checks that `raft` can be opened when the routing plugin starts.
    ///
    /// A future is compiled in the crate that awaits it, and the launcher has a low optimisation level. Boxing this
    /// future makes the tasks that receive messages compile in this crate instead.
    ///
    /// # Errors
    /// If either port cannot be opened.
    pub fn listen(self: &Arc<Self>, addr: SocketAddr, raft: SocketAddr) -> BoxFuture<'_, anyhow::Result<()>> {
        Box::pin(async move {
            if self.member.config.has_plugin {
                // The plugin would end the process without naming the port.
                drop(port::bind("cluster.raft_laddr", raft)?);
            }
            let tunnels = std::mem::take(&mut *self.tunnels.lock());
            for (node, reservation) in tunnels {
                tunnel::open(self.member.clone(), node, reservation.socket)?;
            }
            port::open(self.member.clone(), self.links.clone(), self.filters.clone(), addr).await
        })
    }

    /// Starts probing the other nodes, and waits until `rmqtt-cluster-raft` may start.
    ///
    /// `admitted` resolves when this node is a member of the user directory and has caught up. The internal service must
    /// be offered and the API open. A node with that plugin opens the raft's port before this returns.
    ///
    /// # Errors
    /// After `join_max_retries` attempts, or if that port cannot be opened.
    pub async fn form(self: &Arc<Self>, admitted: impl Future<Output = ()>) -> anyhow::Result<()> {
        let member = &self.member;
        for node in &member.others {
            tokio::spawn(watched("the liveness of a node", member.liveness.clone().follow(*node)));
            tokio::spawn(watched("the introduction to a node", introduction::request(member.clone(), *node)));
        }
        tokio::spawn(watched("the reach of the nodes", member.clone().watch_reach(self.links.clone())));
        let say = |why: String| member.deps.health.set(CONDITION, Condition::Unmet(why));
        if !member.config.has_plugin {
            return formation::wait_for_admission(member, admitted, say).await;
        }
        if formation::form(member, &self.promise, admitted, say).await? == Role::Starter {
            self.leader_search.report_no_leader()?;
        }
        member.raft_guard.open()
    }

    /// Takes the router of `rmqtt-cluster-raft` out of the engine, and leaves a `DefaultRouter` for local sessions.
    ///
    /// Call it after that plugin has started and before any client subscribes. Later calls return the same object.
    pub async fn take_routing(&self) -> Arc<dyn Forwarding> {
        self.forwarder().await.clone()
    }

    /// Makes the clients with which rmqtt's plugins call the other nodes. `rmqtt-cluster-raft` makes its own, so only a
    /// node without it needs these.
    ///
    /// # Errors
    /// If rmqtt cannot make a client.
    pub async fn grpc_clients(&self) -> anyhow::Result<GrpcClients> {
        tunnel::clients(&self.member, &self.tunnel_addrs).await
    }

    /// Waits until a majority follows one leader, this node included. It also returns when the node can serve from
    /// direct announcements instead.
    pub async fn works(&self) {
        let serves = |verdict: &RoutingHealth| !matches!(verdict, RoutingHealth::Waits(_) | RoutingHealth::Restart(_));
        // The sender lives as long as `self`.
        drop(self.member.verdict.subscribe().wait_for(serves).await);
    }

    /// Starts exchanging frames and filters. Returns when both flow to and from every live node that serves, or after
    /// 5 s. Later calls do nothing. The future is boxed for the same reason as that of [`Self::listen`].
    pub fn start_forwarding(&self, handler: Arc<dyn FrameHandler>) -> BoxFuture<'_, ()> {
        Box::pin(async move { self.forwarder().await.start(handler).await })
    }

    /// Waits until the routing cluster needs a restart of this process, and returns the reason.
    pub async fn restart_wanted(&self) -> String {
        let mut wanted = self.member.restart.subscribe();
        // The sender lives as long as `self`.
        wanted.wait_for(Option::is_some).await.ok().and_then(|why| why.clone()).unwrap_or_default()
    }

    /// Tells the others that this node is about to end.
    pub fn leave(&self) {
        self.member.liveness.set_phase(Phase::Leaving);
    }

    /// Tells the others that this node has no clients any more, so that they stop forwarding messages to it, and their
    /// subscriptions stop waiting for it. Takes at most half a second.
    pub async fn report_drained(&self) {
        if let Some(forwarder) = self.forwarder.get() {
            forwarder.give_up_leases().await;
        }
        join_all(self.member.others.iter().map(|node| self.member.liveness.report_drained(*node))).await;
    }

    async fn forwarder(&self) -> &Arc<Forwarder> {
        let take = || async {
            let scx = &self.member.scx;
            let local = Box::new(DefaultRouter::new(Some(scx.clone())));
            let router = std::mem::replace(&mut *scx.extends.router_mut().await, local);
            let table = self.member.config.has_plugin.then(|| Table::new(router));
            Arc::new(Forwarder::new(self.member.clone(), self.links.clone(), self.filters.clone(), table))
        };
        self.forwarder.get_or_init(take).await
    }

    async fn answer(&self, ask: Ask) -> Result<Answer, ServiceError> {
        let liveness = &self.member.liveness;
        Ok(match ask {
            Ask::State(caller) => {
                liveness.probed_by(&caller);
                Answer::State(liveness.own())
            }
            Ask::Promise { candidate, boot } => {
                let own = liveness.own();
                let is_free = own.phase == Phase::Waiting || own.is_detached();
                Answer::Promised(is_free && self.promise.give(candidate, boot))
            }
            Ask::Sessions | Ask::End => return Err(ServiceError::BadRequest(VERSION_MISMATCH.into())),
            Ask::Introduce { to } => {
                introduction::introduce(&self.member, to).await;
                Answer::Introduced
            }
            Ask::Drained { node, boot } => {
                if liveness.note_drained(node, boot) {
                    self.filters.end_lease(node);
                }
                Answer::Noted
            }
        })
    }
}

#[async_trait]
impl InternalService for Cluster {
    async fn call(&self, body: Vec<u8>) -> Result<Vec<u8>, ServiceError> {
        self.call_from(body, "", "").await
    }

    async fn call_from(&self, body: Vec<u8>, _by: &str, peer: &str) -> Result<Vec<u8>, ServiceError> {
        let ask = Ask::decode(&body)?;
        if let (Ask::State(caller), Ok(peer)) = (&ask, peer.parse()) {
            self.member.note_authenticated(caller.node, caller.boot, peer);
        }
        self.answer(ask).await?.encode().map_err(|error| ServiceError::Unavailable(error.to_string()))
    }
}
