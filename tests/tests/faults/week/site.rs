//! The servers: one node or three with `configs/chat.toml`, and librdkafka's mock cluster.

use std::fs::{self, Permissions};
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use ciqadamq_tests::kafka::Kafka;
use ciqadamq_tests::{Broker, BrokerOptions, Cluster, Signal, Toml, command, free_addresses, random_token};
use tempfile::TempDir;

use super::ledger::Ledger;
use crate::actor::Node;
use crate::routing::Routing;
use crate::violations::Kind;

/// The store is full at this many messages. The other sizes leave room for a picture in a queue that is not large.
pub const STORE_MESSAGES: usize = 3000;
/// The length of an offline session's queue.
pub const QUEUE_MESSAGES: usize = 150;
/// The name of the Kafka egress in the list of problems.
pub const BRIDGE: &str = "Kafka egress archive";
/// With this key, a node that is cut off closes its connections.
pub const DISCONNECT_KEY: &str = "mqtt.disconnect_without_quorum_secs";
const MEMORY_BYTES: u64 = 256 << 20;
const EGRESS: &str = "rmqtt-bridge-egress-kafka";
/// The filter of the Kafka entry before and after its edit. Both match all letters.
const KAFKA_FILTERS: [&str; 2] = ["chatsync/+", "chatsync/#"];

pub struct Site {
    pub nodes: Vec<Node>,
    brokers: Brokers,
    pub kafka: Kafka,
    /// Whether the binary predates declared groups. It then gets none of the keys that came with them.
    pub is_old_release: bool,
    /// Whether the binary has [`DISCONNECT_KEY`].
    pub disconnects_without_quorum: bool,
    /// The bridge's file and the secrets, which all nodes read.
    files: TempDir,
}

enum Brokers {
    Single(Box<Broker>),
    Cluster(Cluster),
}

impl Site {
    pub fn start(nodes: u8, routing: Routing, adjust: fn(BrokerOptions) -> BrokerOptions) -> Self {
        let kafka = Kafka::start_mock();
        let files = tempfile::Builder::new().prefix("ciqadamq-week-").tempdir().unwrap();
        // The nodes of a cluster may run as other Unix users.
        fs::set_permissions(files.path(), Permissions::from_mode(0o755)).unwrap();
        let help = command(files.path()).args(["groups", "declare", "--help"]).output().unwrap();
        let is_old_release = !help.status.success();
        write(files.path(), "probe.toml", &format!("{DISCONNECT_KEY} = 1"));
        let probe = command(files.path()).args(["check-config", "--config", "probe.toml"]).output().unwrap();
        let disconnects_without_quorum = probe.status.success();
        write_egress(files.path(), &kafka, KAFKA_FILTERS[0], is_old_release);
        let token = random_token();
        write(files.path(), "api-token", &token);
        write(files.path(), "repl-token", &random_token());
        write(files.path(), "pepper", &random_token());

        let amqp = free_addresses::<3>();
        let amqp_of = |node: u8| amqp[usize::from(node) - 1];
        let options_of = |node| {
            let options = adjust(options(files.path(), amqp_of(node))).outside_token(&token);
            if disconnects_without_quorum { options } else { options.unset(DISCONNECT_KEY) }
        };
        let brokers = match nodes {
            1 => Brokers::Single(Box::new(Broker::start(options_of(1)))),
            _ => Brokers::Cluster(Cluster::start(nodes, |node| routing.apply(options_of(node)))),
        };
        let mut site = Self { nodes: Vec::new(), brokers, kafka, is_old_release, disconnects_without_quorum, files };
        for id in 1..=nodes {
            let broker = site.node_mut(id);
            broker.rest.token.clone_from(&token);
            let node = Node { amqp: Some(amqp_of(id)), ..Node::of(id, broker) };
            site.nodes.push(node);
        }
        site
    }

    pub fn ids(&self) -> impl Iterator<Item = u8> + use<> {
        1..=self.nodes.len() as u8
    }

    pub fn node(&self, id: u8) -> &Broker {
        match &self.brokers {
            Brokers::Single(broker) => broker,
            Brokers::Cluster(cluster) => &cluster[id],
        }
    }

    pub fn node_mut(&mut self, id: u8) -> &mut Broker {
        match &mut self.brokers {
            Brokers::Single(broker) => broker,
            Brokers::Cluster(cluster) => &mut cluster[id],
        }
    }

    /// # Panics
    /// If the site has only one node.
    pub fn cluster(&mut self) -> &mut Cluster {
        match &mut self.brokers {
            Brokers::Single(_) => panic!("this step needs a cluster"),
            Brokers::Cluster(cluster) => cluster,
        }
    }

    /// A node for a request that any could take.
    pub fn any_node(&self) -> &Broker {
        self.node(1)
    }

    pub fn write_secret(&self, name: &str, value: &str) {
        write(self.files.path(), name, value);
    }

    /// Sets a key in each node's file.
    pub fn set(&mut self, key: &str, value: impl Into<Toml>) {
        let value = value.into();
        self.ids().for_each(|id| self.node_mut(id).set(key, value.clone()));
    }

    pub fn reload(&self) {
        self.ids().for_each(|id| self.node(id).signal(Signal::Hangup));
    }

    /// Sets the time after which the list of problems names a consumer that hangs or is behind.
    pub fn reload_old_backlog_secs(&mut self, secs: i64) {
        if !self.is_old_release {
            self.set("limits.old_backlog_secs", secs);
            self.reload();
        }
    }

    /// A node reads the file at its next start.
    pub fn widen_kafka_filter(&self) {
        write_egress(self.files.path(), &self.kafka, KAFKA_FILTERS[1], self.is_old_release);
    }

    /// Runs a command of the CLI on a node. The error has its output.
    pub fn command(&self, id: u8, args: &[&str]) -> Result<(), String> {
        let node = self.node(id);
        let config = node.config().display().to_string();
        let output = node.run(&[&["--config", &config], args].concat());
        if output.status.success() {
            return Ok(());
        }
        let text = [output.stdout, output.stderr].concat();
        Err(format!("`{}` on node {id}: {}", args.join(" "), String::from_utf8_lossy(&text).trim()))
    }

    /// Checks the highest memory of a node since its start.
    pub fn check_memory(&self, id: u8, ledger: &Ledger) {
        let peak_bytes = self.node(id).peak_kb().expect("the week needs /proc") << 10;
        let text = format!("node {id} has taken up to {} MB of {}", peak_bytes >> 20, MEMORY_BYTES >> 20);
        if peak_bytes > MEMORY_BYTES {
            ledger.violations.add(Kind::OverMemoryLimit, text);
        } else {
            ledger.violations.say(&format!("  {text}"));
        }
    }
}

/// The times of chat.toml stay, because a week is shorter than its 30 days. Each long outage exceeds the time after
/// which a queue is abandoned.
fn options(files: &Path, amqp: SocketAddr) -> BrokerOptions {
    let chat = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../configs/chat.toml")).unwrap();
    let files = files.display().to_string();
    BrokerOptions::new()
        .set_all(&chat)
        .set("mqtt.abandoned_after_secs", 2)
        .set("mqtt.max_mqueue_len", QUEUE_MESSAGES as i64)
        .set("mqtt.msg_max_msgs", STORE_MESSAGES as i64)
        .set("mqtt.msg_max_bytes", "64MB")
        .set("mqtt.checkpoint_bytes", "4MB")
        .set("limits.input_messages_per_user", 100)
        .set("limits.input_bytes_per_user", "8MB")
        .set("limits.memory_bytes", MEMORY_BYTES as i64)
        .set("rabbitmq.amqp_addr", amqp.to_string())
        .set("plugins.dir", files.as_str())
        .set("plugins.enable", [EGRESS])
        .set("secrets.provider", "files")
        .set("secrets.dir", files)
}

fn write_egress(files: &Path, kafka: &Kafka, filter: &str, is_old_release: bool) {
    let Kafka { addr, topic, .. } = kafka;
    let durable = if is_old_release { "" } else { "durable = true" };
    let text = format!(
        r#"
        [[bridges]]
        enable = true
        name = "archive"
        servers = "{addr}"
        properties = {{ "reconnect.backoff.max.ms" = "500" }}

        [[bridges.entries]]
        local.topic_filter = "{filter}"
        {durable}
        remote.topic = "{topic}"
        remote.key = "${{client_id}}"
        "#
    );
    write(files, &format!("{EGRESS}.toml"), &text);
}

/// Replaces a file at once, so that no node reads a part of it.
fn write(dir: &Path, name: &str, text: &str) {
    let draft = dir.join("draft");
    fs::write(&draft, text).unwrap();
    fs::set_permissions(&draft, Permissions::from_mode(0o644)).unwrap();
    fs::rename(draft, dir.join(name)).unwrap();
}
