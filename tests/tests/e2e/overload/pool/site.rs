//! One or three nodes of the preset `chat`, with an HTTP group, AMQP and RabbitMQ's management API.

use std::net::SocketAddr;

use ciqadamq_tests::http_group::Application;
use ciqadamq_tests::{Account, Broker, BrokerOptions, Cgroup, Client, Cluster, Connect, Version, free_addresses};

use super::MIB;

/// How the nodes' memory is limited.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Limit {
    /// Only by the configuration, so the test compares the peak with it.
    Configured,
    Cgroup,
}

pub struct Site {
    nodes: Nodes,
    pub amqp: Vec<SocketAddr>,
    pub management: Vec<SocketAddr>,
    pub root: Account,
    pub app: Application,
    memory_bytes: u64,
    /// These come after the nodes, which must end first.
    pub cgroups: Vec<Cgroup>,
}

enum Nodes {
    One(Box<Broker>),
    Three(Cluster),
}

impl Site {
    pub fn single(mebibytes: u64, limit: Limit) -> Self {
        Self::start(1, mebibytes, limit, |options| options)
    }

    pub fn start(count: usize, mebibytes: u64, limit: Limit, edit: impl Fn(BrokerOptions) -> BrokerOptions) -> Self {
        let memory_bytes = mebibytes * MIB;
        let app = Application::start();
        let (amqp, management): (Vec<_>, Vec<_>) = (0..count).map(|_| free_addresses::<2>().into()).unzip();
        let cgroups: Vec<_> =
            (0..count).filter(|_| limit == Limit::Cgroup).map(|_| Cgroup::with_memory(memory_bytes)).collect();
        let options = |at: usize| {
            let options = preset(&app, memory_bytes)
                .set("rabbitmq.amqp_addr", SocketAddr::to_string(&amqp[at]))
                .set("rabbitmq.management_addr", SocketAddr::to_string(&management[at]));
            edit(cgroups.get(at).into_iter().fold(options, BrokerOptions::cgroup))
        };
        let nodes = match count {
            1 => Nodes::One(Box::new(Broker::start(options(0)))),
            _ => Nodes::Three(Cluster::start_lean(count as u8, |node| options(usize::from(node) - 1))),
        };
        let root = nodes.all()[0].superuser("root");
        Self { nodes, amqp, management, root, app, memory_bytes, cgroups }
    }

    /// The node with this number, which wraps around.
    pub fn node(&self, number: usize) -> &Broker {
        let all = self.nodes.all();
        &all[number % all.len()]
    }

    pub fn connect(&self, number: usize, login: &Connect) -> Client {
        self.node(number).connect_when_available(login).0
    }

    /// A clean session of the superuser.
    pub fn backend(&self, client_id: &str) -> Client {
        self.connect(0, &self.root.connect(Version::V5, client_id).keep_alive(0))
    }

    /// The sum of a metric over the nodes.
    pub fn metric(&self, name: &str) -> f64 {
        self.nodes.all().iter().map(|node| node.rest.metric(name, &[])).sum()
    }

    /// No node was killed, or has taken more than its limit.
    #[track_caller]
    pub fn assert_within_limit(&self) {
        assert_eq!(self.cgroups.iter().map(Cgroup::kills).sum::<u64>(), 0, "the kernel has killed a node");
        let peaks: Vec<u64> = self.nodes.all().iter().map(|node| node.peak_kb().unwrap() >> 10).collect();
        println!("peak resident memory: {peaks:?} of {} MiB", self.memory_bytes / MIB);
        // The resident memory includes the program's file, which a cgroup may reclaim.
        assert!(!self.cgroups.is_empty() || peaks.iter().all(|peak| peak * MIB < self.memory_bytes), "{peaks:?}");
    }
}

impl Nodes {
    fn all(&self) -> &[Broker] {
        match self {
            Self::One(node) => std::slice::from_ref(node),
            Self::Three(cluster) => cluster.nodes(),
        }
    }
}

/// The store and the queues are large enough for a whole job, so a missing message is a loss.
fn preset(app: &Application, memory_bytes: u64) -> BrokerOptions {
    app.options()
        .set("http_groups.app.filters", ["chatsync/+"])
        .set("preset.name", "chat")
        .set("preset.memory", memory_bytes as i64)
        .set("preset.disk", "40GB")
        .set("mqtt.msg_max_bytes", "20GB")
        .set("mqtt.msg_max_msgs", 2_000_000)
        .set("mqtt.max_mqueue_bytes", "2048MB")
        .set("mqtt.max_mqueue_len", 32_767)
        .set("mqtt.max_packet_size", "16MB")
}
