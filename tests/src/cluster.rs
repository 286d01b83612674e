//! Several brokers as one cluster: node `n` on 127.0.0.`n`, all with the same ports, or in [`Zones`].

mod links;
mod members;

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::broker::{Broker, Signal, random_token};
use crate::detour::Detour;
use crate::http::HttpError;
use crate::options::{BrokerOptions, Toml};
use crate::site::{Site, SiteOptions};
use crate::wait::{eventually, pause_since};
use crate::zones::Zones;
use crate::{free_addresses, programs};

pub use links::Partition;
pub use members::Role;

/// How long a cluster may take to form, or to recover. Development builds on a busy machine are slow.
const FORMED: Duration = Duration::from_secs(90);

const NEEDS_PACKET_FILTER: &str =
    "this test needs root and iptables; declare PACKET_FILTER in xtask/src/requirements.rs";

/// A cluster of brokers; node `n` is `cluster[n]`, from 1.
#[derive(Debug)]
pub struct Cluster {
    nodes: Vec<Broker>,
    /// The port for messages between nodes.
    grpc: u16,
    /// Packet filters that partition a node. `None` without the right to use iptables.
    cuts: Option<Cuts>,
    /// In zones, the relay partitions a node instead.
    zones: Option<Arc<Zones>>,
    site: Option<Site>,
}

impl Cluster {
    /// Starts three nodes with the harness's defaults, and waits until they are ready.
    #[track_caller]
    pub fn start_default() -> Self {
        Self::start(3, |_| BrokerOptions::new())
    }

    /// Starts `nodes` nodes and waits until they are ready. `options` returns each node's options.
    ///
    /// # Panics
    /// If they do not get ready.
    #[track_caller]
    pub fn start(nodes: u8, options: impl Fn(u8) -> BrokerOptions) -> Self {
        let mut cluster = Self::prepare(nodes, options);
        cluster.launch();
        cluster
    }

    /// Like [`Self::start`], but without rmqtt-cluster-raft, which takes most of the time of a start. Tests of routing,
    /// faults, upgrades and the main job must keep that plugin, because it is the default.
    #[track_caller]
    pub fn start_lean(nodes: u8, options: impl Fn(u8) -> BrokerOptions) -> Self {
        Self::start(nodes, |n| options(n).without_routing_plugin())
    }

    /// Configures the nodes of [`Self::start_lean`] without starting them.
    pub fn prepare_lean(nodes: u8, options: impl Fn(u8) -> BrokerOptions) -> Self {
        Self::prepare(nodes, |n| options(n).without_routing_plugin())
    }

    /// Starts all nodes of a prepared cluster, and waits until they are ready.
    #[track_caller]
    pub fn launch(&mut self) {
        for node in &mut self.nodes {
            node.spawn();
        }
        self.wait_ready();
    }

    /// Configures `nodes` nodes without starting them.
    pub fn prepare(nodes: u8, options: impl Fn(u8) -> BrokerOptions) -> Self {
        Self::prepare_with(nodes, None, options)
    }

    /// Configures nodes with this round trip between them, if one is given. Only the calling thread, and the threads
    /// that it starts later, reach such nodes. They support [`Self::cut_off`], but no [`Partition`] and no [`Detour`].
    ///
    /// # Panics
    /// If a requirement of [`Zones`] is missing.
    pub fn prepare_with(nodes: u8, round_trip: Option<Duration>, options: impl Fn(u8) -> BrokerOptions) -> Self {
        let ports = free_ports(nodes);
        let zones = round_trip.map(|time| Arc::new(Zones::create(nodes, time).expect("zones need root on Linux")));
        let cuts = if zones.is_some() { None } else { Cuts::new(&ports[2..], nodes) };
        Self::configure(nodes, ports, zones, cuts, options)
    }

    /// Starts three default nodes that cannot be partitioned. Even for root, it changes no firewall rule, and runs no
    /// node as another user, who might not reach the binary.
    #[track_caller]
    pub fn start_unprivileged() -> Self {
        let mut cluster = Self::configure(3, free_ports(3), None, None, |_| BrokerOptions::new());
        cluster.launch();
        cluster
    }

    fn configure(
        nodes: u8,
        ports: [u16; 5],
        zones: Option<Arc<Zones>>,
        cuts: Option<Cuts>,
        options: impl Fn(u8) -> BrokerOptions,
    ) -> Self {
        let ip = if zones.is_some() { Zones::address } else { ip };
        let token = random_token();
        let list = |port: u16, scheme: &str| {
            let all: Vec<String> = (1..=nodes).map(|n| format!("\"{n}@{scheme}{}:{port}\"", ip(n))).collect();
            Toml(format!("[{}]", all.join(", ")))
        };
        let node = |n: u8| {
            let at = ports.map(|port| SocketAddr::from((ip(n), port)));
            let mut options = options(n);
            options.uid = cuts.as_ref().map(|cuts| cuts.uid(n));
            options.zone = zones.clone().map(|zones| (zones, n));
            if !Self::has_routing_plugin() {
                options = options.without_routing_plugin();
            }
            let options = options
                .set("cluster.enabled", true)
                .set("cluster.node_id", i64::from(n))
                .set("cluster.leader_id", 1)
                .set("cluster.grpc_laddr", at[3].to_string())
                .set("cluster.raft_laddr", at[4].to_string())
                .set("cluster.node_grpc_addrs", list(ports[3], ""))
                .set("cluster.raft_peer_addrs", list(ports[4], ""))
                .set("cluster.node_api_addrs", list(ports[2], "http://"));
            Broker::at([at[0], at[1], at[2]], &token, options)
        };
        Self { nodes: (1..=nodes).map(node).collect(), grpc: ports[3], cuts, zones, site: None }
    }

    /// Starts the three nodes of a [`Site`] without a backend, and waits until they are ready.
    #[track_caller]
    pub fn start_site() -> Self {
        let mut cluster = Self::prepare_site(&SiteOptions::default(), |_| BrokerOptions::new());
        cluster.launch();
        cluster
    }

    /// Configures the three nodes of a [`Site`]. The keys of `options` are edits of the files that `init` has written.
    /// The nodes are in zones, with the limits that [`Self::prepare_with`] names.
    ///
    /// # Panics
    /// If a requirement of [`Zones`] is missing, or `init` fails.
    #[track_caller]
    pub fn prepare_site(plan: &SiteOptions, options: impl Fn(u8) -> BrokerOptions) -> Self {
        let zones =
            Arc::new(Zones::create(Site::HOSTS.len() as u8, Duration::ZERO).expect("a site needs root on Linux"));
        let (site, nodes) = Site::create(&zones, plan, options);
        Self { nodes, grpc: Site::LINK_PORT, cuts: None, zones: Some(zones), site: Some(site) }
    }

    /// The name servers and the shared files.
    ///
    /// # Panics
    /// If the cluster is not from [`Self::prepare_site`].
    #[track_caller]
    pub fn site(&self) -> &Site {
        self.site.as_ref().expect("the cluster is a site")
    }

    /// The network of nodes that have a round trip between them.
    pub fn zones(&self) -> Option<&Zones> {
        self.zones.as_deref()
    }

    /// Whether new clusters run rmqtt-cluster-raft. The variable `CIQADAMQ_NO_ROUTING_PLUGIN` turns it off.
    pub fn has_routing_plugin() -> bool {
        std::env::var_os("CIQADAMQ_NO_ROUTING_PLUGIN").is_none()
    }

    /// Routes the other nodes' messages for node `n` through a proxy. Call it before they start.
    pub fn detour(&mut self, n: u8) -> Detour {
        self.reroute(&format!("{n}@"), SocketAddr::from((ip(n), self.grpc)))
    }

    /// Like [`Self::detour`], for their calls to its API, which carry the logs and snapshots.
    pub fn detour_api(&self, n: u8) -> Detour {
        self.reroute(&format!("{n}@http://"), self[n].rest.addr)
    }

    /// Puts the address of a new proxy wherever the nodes' files have `target` after `prefix`.
    fn reroute(&self, prefix: &str, target: SocketAddr) -> Detour {
        let detour = Detour::to(target);
        let [straight, around] = [target, detour.addr].map(|addr| format!("{prefix}{addr}"));
        for node in &self.nodes {
            let config = std::fs::read_to_string(node.config()).unwrap();
            std::fs::write(node.config(), config.replace(&straight, &around)).unwrap();
        }
        detour
    }

    /// Runs independent cases on one cluster, which saves a start for each. A case begins without users or sessions.
    pub fn run_cases(&self, cases: &[fn(&Self)]) {
        let list = |node: &Broker, kind: &str| {
            node.rest.get(&format!("/api/v1/{kind}?limit=1000")).json()[kind].as_array().unwrap().clone()
        };
        for case in cases {
            for user in list(&self[1], "users") {
                self[1].rest.delete_user(user["username"].as_str().unwrap());
            }
            eventually("the previous case's users and sessions are gone", || {
                let is_empty = |node| list(node, "users").is_empty() && list(node, "sessions").is_empty();
                self.nodes.iter().all(is_empty).then_some(())
            });
            case(self);
        }
    }

    /// All nodes, in order.
    pub fn nodes(&self) -> &[Broker] {
        &self.nodes
    }

    /// The numbers of all nodes.
    pub fn ids(&self) -> impl Iterator<Item = u8> + use<> {
        1..=self.nodes.len() as u8
    }

    /// Waits until all nodes that run are ready.
    ///
    /// # Panics
    /// If they do not become ready.
    #[track_caller]
    pub fn wait_ready(&mut self) {
        let since = Instant::now();
        // Check each node twice, because a node may restart itself to form a new routing cluster with the later ones.
        for n in self.ids().chain(self.ids()) {
            let node = &mut self[n];
            while node.runs() && !node.is_ready() {
                assert!(since.elapsed() < FORMED, "node {n} is not ready after {FORMED:?}: {}", why(node));
                pause_since(since);
            }
            assert!(node.runs(), "node {n} ended:\n{}", node.log());
        }
    }

    /// Waits until the response of node `n` to `/ready` contains `text`.
    ///
    /// # Panics
    /// If the text does not appear in time.
    #[track_caller]
    pub fn wait_why(&self, n: u8, text: &str) {
        let since = Instant::now();
        let node = &self[n];
        while !ready_text(node).is_ok_and(|said| said.contains(text)) {
            assert!(since.elapsed() < FORMED, "node {n} does not say that {text}, but {}", why(node));
            pause_since(since);
        }
    }

    /// Runs a command with the configuration of node `n`, and returns its output.
    ///
    /// # Panics
    /// If it fails.
    #[track_caller]
    pub fn order(&self, n: u8, args: &[&str]) -> String {
        let config = self[n].config().display().to_string();
        let output = self[n].run(&[&["--config", &config], args].concat());
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        assert!(output.status.success(), "{args:?}: {text}{}", String::from_utf8_lossy(&output.stderr));
        text
    }

    /// The node that leads the routing cluster, as node `n` sees it.
    pub fn routes_leader(&self, n: u8) -> Option<u8> {
        let metrics = self[n].rest.try_call("GET", "/metrics", None).ok()?.text();
        let line = metrics.lines().find_map(|line| line.strip_prefix("ciqadamq_cluster_routes_leader "))?;
        line.trim().parse::<u8>().ok().filter(|node| *node > 0)
    }

    /// Kills a node with SIGKILL.
    #[track_caller]
    pub fn kill(&mut self, n: u8) {
        self[n].kill9();
    }

    /// Pauses a node's process until [`Self::resume`]. Its sockets stay open.
    #[track_caller]
    pub fn stop(&self, n: u8) {
        self[n].signal(Signal::Stop);
    }

    /// Whether nodes can be partitioned. The packet filters identify nodes by their Unix users, which needs root.
    ///
    /// # Panics
    /// As [`programs::optional`] does.
    #[track_caller]
    pub fn can_cut(&self) -> bool {
        programs::optional("PACKET_FILTER", self.cuts.is_some() || self.zones.is_some())
    }

    /// Partitions a node from all others in both directions. Its clients still reach it, but outside zones
    /// its API does not respond.
    ///
    /// # Panics
    /// Without root and iptables.
    pub fn cut_off(&mut self, n: u8) {
        match &self.zones {
            Some(zones) => zones.set_partitioned(n, true),
            None => self.cuts.as_mut().expect(NEEDS_PACKET_FILTER).cut(n),
        }
    }

    /// Partitions each of these nodes from all others, and returns when it has ended that after `time`.
    pub fn cut_off_for(&mut self, nodes: &[u8], time: Duration) {
        nodes.iter().for_each(|n| self.cut_off(*n));
        std::thread::sleep(time);
        nodes.iter().for_each(|n| self.mend(*n));
    }

    /// Ends the partition of a node.
    pub fn mend(&mut self, n: u8) {
        match &self.zones {
            Some(zones) => zones.set_partitioned(n, false),
            None => self.cuts.as_mut().unwrap().mend(n),
        }
    }

    /// Resumes a paused node.
    #[track_caller]
    pub fn resume(&self, n: u8) {
        self[n].signal(Signal::Continue);
    }
}

fn ready_text(node: &Broker) -> Result<String, HttpError> {
    node.rest.ready().map(|response| response.text())
}

/// Explains why a node is not ready, and falls back to its log if the API does not respond. Use this only in failure
/// messages: a test that waited on it could match the log before the API listens.
fn why(node: &Broker) -> String {
    ready_text(node).unwrap_or_else(|error| format!("{error:?}\n{}", node.log()))
}

impl std::ops::Index<u8> for Cluster {
    type Output = Broker;
    fn index(&self, n: u8) -> &Broker {
        &self.nodes.deref()[usize::from(n) - 1]
    }
}

impl std::ops::IndexMut<u8> for Cluster {
    fn index_mut(&mut self, n: u8) -> &mut Broker {
        &mut self.nodes.deref_mut()[usize::from(n) - 1]
    }
}

fn ip(n: u8) -> Ipv4Addr {
    Ipv4Addr::new(127, 0, 0, n)
}

/// Ports for MQTT, WebSocket, the API, gRPC and raft that are free on the addresses of all nodes.
fn free_ports(nodes: u8) -> [u16; 5] {
    [(); 5].map(|()| {
        let free_everywhere = |port: &u16| (2..=nodes).all(|n| TcpListener::bind((ip(n), *port)).is_ok());
        let candidates = (0..100).map(|_| free_addresses::<1>()[0].port());
        candidates.into_iter().find(free_everywhere).expect("a port that is free on all addresses")
    })
}

/// Packet filters that drop a node's requests and responses to the other nodes.
#[derive(Debug)]
struct Cuts {
    base: u32,
    ports: String,
    cut: Vec<u8>,
}

impl Cuts {
    /// `None` without the right to use iptables.
    fn new(ports: &[u16], nodes: u8) -> Option<Self> {
        let ports: Vec<String> = ports.iter().map(u16::to_string).collect();
        // Unused user ids, which differ between tests.
        let base = 1_000_000 + u32::from(ports[0].parse::<u16>().ok()?) * 16;
        let mut cuts = Self { base, ports: ports.join(","), cut: Vec::new() };
        let may = cuts.filter("-I", nodes + 1) && cuts.filter("-D", nodes + 1);
        cuts.cut.clear();
        may.then_some(cuts)
    }

    fn uid(&self, n: u8) -> u32 {
        self.base + u32::from(n)
    }

    fn filter(&self, action: &str, n: u8) -> bool {
        let uid = self.uid(n).to_string();
        let Some(iptables) = programs::locate("iptables") else { return false };
        let mut command = std::process::Command::new(iptables);
        command.args(["-w", action, "OUTPUT", "-o", "lo", "-p", "tcp", "-m", "owner", "--uid-owner", &uid]);
        command.args(["-m", "multiport", "--ports", &self.ports, "-j", "DROP"]);
        command.stdout(std::process::Stdio::null()).stderr(std::process::Stdio::null());
        command.status().is_ok_and(|status| status.success())
    }

    fn cut(&mut self, n: u8) {
        assert!(self.filter("-I", n), "node {n} cannot be cut off");
        self.cut.push(n);
    }

    fn mend(&mut self, n: u8) {
        if self.cut.contains(&n) {
            assert!(self.filter("-D", n), "node {n} cannot be mended");
            self.cut.retain(|other| *other != n);
        }
    }
}

impl Drop for Cuts {
    fn drop(&mut self) {
        for n in self.cut.clone() {
            self.filter("-D", n);
        }
    }
}
