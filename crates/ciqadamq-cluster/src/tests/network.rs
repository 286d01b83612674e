//! Starts two nodes, each on its own runtime and behind a proxy that can fail.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use ciqadamq_core::{Forwarding, NodeId, Secret};
use rmqtt::context::ServerContext;
use rmqtt::router::DefaultRouter;
use tokio::io::{AsyncReadExt as _, copy};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::fakes::{Broker, Inbox, Services};
use crate::raft_plugin::watch::RoutingHealth;
use crate::{Cluster, ClusterConfig, ClusterDeps, ClusterMetrics, LoopbackPorts};

pub const OPEN: u64 = u64::MAX;

pub async fn eventually(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !condition().await {
        assert!(Instant::now() < deadline, "timed out: {what}");
        sleep(Duration::from_millis(10)).await;
    }
}

pub struct Network {
    pub services: Arc<Services>,
    /// One table for both nodes, in place of the raft.
    pub table: DefaultRouter,
    /// The bytes that a caller may send before its connection is cut. A change cuts all connections.
    pub allowance: watch::Sender<u64>,
    /// Reservations of each node's port and raft port.
    ports: [[TcpSocket; 2]; 2],
    proxies: Vec<String>,
}

pub struct Node {
    pub cluster: Arc<Cluster>,
    pub forwarding: Arc<dyn Forwarding>,
    pub inbox: Arc<Inbox>,
    runtime: Option<Runtime>,
}

impl Network {
    pub async fn new() -> Self {
        let ports = [[reserve(), reserve()], [reserve(), reserve()]];
        let (allowance, mut proxies) = (watch::Sender::new(OPEN), Vec::new());
        for (node, [port, _]) in (1..).zip(&ports) {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            proxies.push(format!("{node}@{}", listener.local_addr().unwrap()));
            tokio::spawn(proxy(listener, port.local_addr().unwrap(), allowance.clone()));
        }
        Self { services: Arc::default(), table: DefaultRouter::new(None), allowance, ports, proxies }
    }

    /// Two forwarding nodes whose routes have no leader.
    pub async fn pair() -> (Self, Node, Node) {
        let network = Self::new().await;
        let (one, two) = tokio::join!(network.start(1), network.start(2));
        (network, one, two)
    }

    pub fn addrs(&self, node: NodeId) -> [SocketAddr; 2] {
        self.ports[node as usize - 1].each_ref().map(|socket| socket.local_addr().unwrap())
    }

    pub fn config(&self, node: NodeId) -> ClusterConfig {
        let mut config = crate::config::test_config(node);
        config.nodes = vec![1, 2];
        config.raft.laddr = self.addrs(node)[1];
        config.raft.node_grpc_addrs = self.proxies.clone();
        config.raft.raft_peer_addrs = [1, 2].map(|node| format!("{node}@{}", self.addrs(node)[1])).into();
        config
    }

    pub async fn cluster(&self, node: NodeId) -> Arc<Cluster> {
        self.cluster_with(node, &["token"]).await
    }

    pub async fn cluster_with(&self, node: NodeId, credentials: &[&str]) -> Arc<Cluster> {
        let config = self.config(node);
        let ports = LoopbackPorts::reserve(&config).unwrap();
        let settings = ports.plugin_settings().to_toml(node);
        let credentials: Vec<_> = credentials.iter().map(|text| Secret::new(*text)).collect();
        let builder = ServerContext::new().node_id(node).busy_check_enable(false);
        let scx = builder.plugins_config_map_add("rmqtt-cluster-raft", settings).build().await;
        let broker = Arc::new(Broker);
        let deps = ClusterDeps {
            peers: self.services.clone(),
            health: Arc::default(),
            users: broker.clone(),
            directory: broker,
            credentials: Arc::new(move || credentials.clone()),
        };
        let metrics = ClusterMetrics::new(&prometheus::Registry::new()).unwrap();
        let cluster = Cluster::new(scx, config, deps, metrics, None, ports);
        self.services.0.lock().insert(node, cluster.clone());
        cluster
    }

    pub async fn start(&self, node: NodeId) -> Node {
        let (cluster, [port, raft], inbox) = (self.cluster(node).await, self.addrs(node), Arc::<Inbox>::default());
        *cluster.member.scx.extends.router_mut().await = Box::new(self.table.clone());
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        runtime.spawn(cluster.member.liveness.clone().follow(3 - node));
        let (starting, handler) = (cluster.clone(), inbox.clone());
        let started = runtime.spawn(async move {
            starting.listen(port, raft).await.unwrap();
            starting.start_forwarding(handler).await;
        });
        started.await.unwrap();
        Node { forwarding: cluster.take_routing().await, cluster, inbox, runtime: Some(runtime) }
    }

    pub async fn kill(&self, mut node: Node) {
        self.services.0.lock().remove(&node.cluster.member.config.node);
        let runtime = node.runtime.take();
        tokio::task::spawn_blocking(|| drop(runtime)).await.unwrap();
    }
}

impl Node {
    pub fn set_leader(&self) {
        let member = &self.cluster.member;
        member.verdict.send_replace(RoutingHealth::Works { leader: member.config.node });
    }

    /// Stops the node's tasks until the result is dropped.
    pub async fn pause(&self) -> impl Sized {
        let ((resume, resumed), (paused, is_paused)) =
            (std::sync::mpsc::channel::<()>(), tokio::sync::oneshot::channel());
        self.runtime.as_ref().unwrap().spawn(async move { (paused.send(()), resumed.recv()) });
        is_paused.await.unwrap();
        resume
    }

    pub async fn subscribe(&self, filter: &str) {
        self.forwarding.add_filter(filter);
        self.forwarding.announced().await;
    }

    pub async fn received(&self, count: usize) -> Vec<Vec<u8>> {
        eventually("the frames arrive", async || self.inbox.0.lock().await.len() >= count).await;
        self.inbox.0.lock().await.clone()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// Keeps a port from being assigned to others, while a node can still listen on it.
fn reserve() -> TcpSocket {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    socket
}

async fn proxy(listener: TcpListener, to: SocketAddr, allowance: watch::Sender<u64>) {
    while let Ok((mut caller, _)) = listener.accept().await {
        let mut allowance = allowance.subscribe();
        tokio::spawn(async move {
            let Ok(mut called) = TcpStream::connect(to).await else { return };
            let ((requests, mut back), (mut responses, mut forth)) = (caller.split(), called.split());
            let mut requests = requests.take(*allowance.borrow());
            tokio::select! {
                biased;
                _ = allowance.changed() => {}
                _ = copy(&mut requests, &mut forth) => {}
                _ = copy(&mut responses, &mut back) => {}
            }
        });
    }
}
