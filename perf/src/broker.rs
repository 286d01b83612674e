//! The brokers that can be measured: how each is started, alone or as several nodes, on free ports, in a directory that is gone afterwards.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use ciqadamq_tests::Zones;
use clap::ValueEnum;
use tempfile::TempDir;
use tokio::net::TcpStream;

use crate::api::{self, Api};
use crate::config::{Place, configure};
use crate::mqtt::{ANSWER, Connection};
use crate::process::{self, Started};
use crate::rabbitmq;
use crate::transport::{Listeners, Transport};
use crate::users::{self, Users};

/// How long a start may take; RabbitMQ needs half of it on a busy machine.
const START: Duration = Duration::from_secs(300);
/// How long one question during the start may take: who does not answer is asked again.
const PROBE: Duration = Duration::from_secs(2);
/// How long an ordered end may take.
const END: Duration = Duration::from_secs(20);
/// How long a program may take to say its version.
const VERSION: Duration = Duration::from_secs(10);

/// What runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Kind {
    /// this repository's broker, with logins and the access rule
    #[value(skip)]
    Own,
    /// this repository's broker with mqtt.tcp_nodelay = true
    OwnNodelay,
    /// Mosquitto, everybody allowed
    Mosquitto,
    /// FlashMQ with one thread, everybody allowed
    Flashmq,
    /// The MQTT listener of NATS, everybody allowed; JetStream syncs before each acknowledgement
    Nats,
    /// rmqttd, everybody allowed, its own defaults
    Rmqttd,
    /// ciqadamq 1.0, with logins and the access rule
    Ciqadamq,
    /// RabbitMQ with its MQTT plugin, everybody allowed; without QoS 2
    Rabbitmq,
}

impl Kind {
    /// As it stands in charts and files.
    pub fn name(self) -> &'static str {
        match self {
            Self::Own => "ciqadamq",
            Self::OwnNodelay => "ciqadamq-nodelay",
            Self::Mosquitto => "mosquitto",
            Self::Flashmq => "flashmq",
            Self::Nats => "nats",
            Self::Rmqttd => "rmqttd",
            Self::Ciqadamq => "ciqadamq-1.0",
            Self::Rabbitmq => "rabbitmq",
        }
    }

    /// The program, unless an environment variable names another.
    fn program(self, own: Option<&Path>) -> PathBuf {
        let variable = match self {
            Self::Own | Self::OwnNodelay => return own.unwrap_or(Path::new("ciqadamq")).into(),
            Self::Mosquitto => "PERF_MOSQUITTO",
            Self::Flashmq => "PERF_FLASHMQ",
            Self::Nats => "PERF_NATS",
            Self::Rmqttd => "PERF_RMQTTD",
            Self::Ciqadamq => "PERF_CIQADAMQ",
            Self::Rabbitmq => "PERF_RABBITMQ",
        };
        let usual = match self {
            Self::Mosquitto => "mosquitto",
            Self::Flashmq => "flashmq",
            Self::Nats => "nats-server",
            Self::Rmqttd => "rmqttd",
            Self::Rabbitmq => return given(variable).unwrap_or_else(rabbitmq::usual),
            Self::Own | Self::OwnNodelay | Self::Ciqadamq => "ciqadamq",
        };
        given(variable).unwrap_or_else(|| usual.into())
    }

    /// What to do when the program is not there.
    fn remedy(self) -> &'static str {
        match self {
            Self::Own | Self::OwnNodelay => "is it installed?",
            Self::Mosquitto => "install the package `mosquitto`, or name the program in PERF_MOSQUITTO",
            Self::Flashmq => "put it on the PATH, or name the program in PERF_FLASHMQ",
            Self::Nats => "put nats-server 2.10 or later on the PATH, or name the program in PERF_NATS",
            Self::Rmqttd => "put it on the PATH, or name the program in PERF_RMQTTD",
            Self::Ciqadamq => "put it on the PATH, or name the program in PERF_CIQADAMQ",
            Self::Rabbitmq => "install the package `rabbitmq-server`, or name the program in PERF_RABBITMQ",
        }
    }

    /// The highest QoS it grants. RabbitMQ grants QoS 1 where 2 is asked for (rabbitmq-server#10373).
    pub fn qos_max(self) -> u8 {
        if self == Self::Rabbitmq { 1 } else { 2 }
    }

    pub fn is_own(self) -> bool {
        matches!(self, Self::Own | Self::OwnNodelay)
    }

    /// Whether several nodes can be made of it.
    pub fn clusters(self) -> bool {
        self.has_users() || self == Self::Rmqttd
    }

    /// Whether this tool can configure a WebSocket listener for it.
    pub fn has_websocket(self) -> bool {
        self.has_users() || matches!(self, Self::Mosquitto | Self::Flashmq)
    }

    fn has_users(self) -> bool {
        self.is_own() || self == Self::Ciqadamq
    }
}

/// How brokers are started.
#[derive(Debug, Clone)]
pub struct Setup {
    /// the binary of this repository's broker
    pub own: Option<PathBuf>,
    /// a program and its arguments, under which the broker runs; empty for none
    pub wrapper: Vec<OsString>,
    /// cores of brokers, and of the load; `None` = the system decides
    pub cores: Option<(Vec<usize>, Vec<usize>)>,
    /// devices of each user
    pub devices_per_user: usize,
    /// users that have to exist
    pub users: usize,
    /// environment of our broker, such as allocator settings under test
    pub env: Vec<(String, String)>,
    /// nodes of a cluster; 1 is a broker outside one
    pub nodes: u8,
    /// what stands at the end of our broker's `[mqtt]`
    pub mqtt: String,
    /// what stands at the end of our broker's `[cluster]`
    pub cluster: String,
    /// options of `ciqadamq init`, which then configures our broker's single node instead of `mqtt` and `cluster`
    pub init: Option<Vec<String>>,
    /// what stands at the end of the file that `ciqadamq init` writes
    pub sections: String,
    /// whether our broker has an AMQP listener
    pub has_amqp: bool,
    /// the subscribers' transport
    pub transport: Transport,
    /// the network namespaces of the nodes; `None` puts them on the loopback interface
    pub zones: Option<Rc<Zones>>,
    /// where the broker's temporary directory is created
    pub data: PathBuf,
}

impl Setup {
    /// One node of the `ciqadamq` on the `PATH`, for so many users with one device each.
    pub fn of(users: usize) -> Self {
        Self {
            own: None,
            wrapper: Vec::new(),
            cores: None,
            devices_per_user: 1,
            users,
            env: Vec::new(),
            nodes: 1,
            mqtt: String::new(),
            cluster: String::new(),
            init: None,
            sections: String::new(),
            has_amqp: false,
            transport: Transport::Tcp,
            zones: None,
            data: std::env::temp_dir(),
        }
    }
}

/// A running broker: one node, or several as a cluster.
pub struct Broker {
    pub kind: Kind,
    /// what it says about its version
    pub version: String,
    /// where the nodes take MQTT clients
    pub listeners: Listeners,
    pub users: Rc<Users>,
    /// each node's REST API, if it is a ciqadamq
    pub apis: Vec<Api>,
    places: Vec<Place>,
    commands: Vec<Command>,
    running: Vec<Started>,
    // ended after what runs, which needs it
    epmds: Vec<Started>,
    zones: Option<Rc<Zones>>,
    dir: TempDir,
}

impl Broker {
    /// Starts one and waits until it takes clients, and its users exist.
    pub async fn start(kind: Kind, setup: &Setup) -> anyhow::Result<Self> {
        let result = Self::try_start(kind, setup).await;
        result.with_context(|| format!("{} cannot be measured", kind.name()))
    }

    async fn try_start(kind: Kind, setup: &Setup) -> anyhow::Result<Self> {
        let clusters = kind.clusters() || (kind == Kind::Rabbitmq && setup.zones.is_some());
        anyhow::ensure!(setup.nodes == 1 || clusters, "several nodes are made of ciqadamq and rmqttd only");
        let places = if setup.zones.is_some() { Place::in_zones(setup.nodes) } else { Place::several(setup.nodes)? };
        let token = users::random();
        let program = kind.program(setup.own.as_deref());
        let mut broker = Self {
            kind,
            version: version(kind, &program),
            listeners: Listeners {
                tcp: places.iter().map(|place| place.mqtt).collect(),
                tls: places.iter().map(|place| place.tls).collect(),
                websocket: places.iter().map(|place| place.ws).collect(),
            },
            users: Rc::new(Users::anonymous(setup.devices_per_user)),
            apis: places.iter().map(|place| Api { addr: place.api, token: token.clone() }).collect(),
            places: places.clone(),
            commands: Vec::new(),
            running: Vec::new(),
            epmds: Vec::new(),
            zones: setup.zones.clone(),
            dir: tempfile::Builder::new().prefix("ciqadamq-perf-").tempdir_in(&setup.data)?,
        };
        if kind == Kind::Rabbitmq {
            let zones = setup.zones.as_deref();
            for (node, place) in places.iter().enumerate() {
                let start = |command: &mut Command| on_network(zones, node, || Started::new(command));
                broker.epmds.push(rabbitmq::start_epmd(place, start).await?);
            }
            broker.version = on_network(zones, 0, || Ok(rabbitmq::version(&program, broker.dir.path(), &places[0])))?;
        }
        for node in 0..places.len() {
            let dir = broker.node_dir(node);
            fs::create_dir(&dir)?;
            let log = File::create(dir.join("log"))?;
            let line: Vec<_> = setup.wrapper.iter().map(Path::new).chain([program.as_path()]).collect();
            let mut command = Command::new(line[0]);
            command.args(&line[1..]);
            command.current_dir(&dir).stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
            configure(kind, &dir, &places, node, setup, &token, &mut command)?;
            if kind.is_own() {
                command.envs(setup.env.iter().map(|(name, value)| (name, value)));
            }
            broker.launch(node, &mut command, setup, line[0])?;
            broker.commands.push(command);
            if kind == Kind::Rmqttd {
                // Its nodes join the first, or end.
                broker.wait(node, &places[node]).await?;
            }
        }
        for (node, place) in places.iter().enumerate() {
            broker.wait(node, place).await?;
        }
        if kind.has_users() {
            let users = Users::anonymous(setup.devices_per_user).create(&broker.apis[0], setup.users).await?;
            broker.users = Rc::new(users);
        }
        Ok(broker)
    }

    fn launch(&mut self, node: usize, command: &mut Command, setup: &Setup, program: &Path) -> anyhow::Result<()> {
        // What is started has the cores of who starts it.
        if let Some((broker, _)) = &setup.cores {
            process::pin(broker);
        }
        let child = on_network(self.zones.as_deref(), node, || Started::new(command));
        if let Some((_, load)) = &setup.cores {
            process::pin(load);
        }
        let child =
            child.with_context(|| format!("`{}` cannot be started; {}", program.display(), self.kind.remedy()))?;
        self.running.push(child);
        Ok(())
    }

    /// The AMQP listener of a node, if [`Setup::has_amqp`] is set.
    pub fn amqp_addr(&self, node: usize) -> std::net::SocketAddr {
        self.places[node].amqp
    }

    /// The program of a node.
    pub fn process(&mut self, node: usize) -> &mut Started {
        &mut self.running[node]
    }

    /// Kills a node without warning, and waits until it is gone.
    pub fn kill(&mut self, node: usize) -> anyhow::Result<()> {
        self.running[node].kill()?;
        self.running[node].wait()?;
        Ok(())
    }

    /// Starts a killed node with its old data, on the caller's cores, and waits until it takes clients.
    pub async fn restart(&mut self, node: usize) -> anyhow::Result<()> {
        self.start_again(node)?;
        self.wait_until_ready(node).await
    }

    /// Starts a killed node, and does not wait for it.
    pub fn start_again(&mut self, node: usize) -> anyhow::Result<()> {
        self.running[node] = on_network(self.zones.as_deref(), node, || Started::new(&mut self.commands[node]))?;
        Ok(())
    }

    /// Waits until a node takes clients.
    pub async fn wait_until_ready(&mut self, node: usize) -> anyhow::Result<()> {
        let place = self.places[node];
        self.wait(node, &place).await
    }

    async fn wait(&mut self, node: usize, place: &Place) -> anyhow::Result<()> {
        let began = Instant::now();
        while !self.takes_clients(place).await {
            if let Some(status) = self.running[node].try_wait()? {
                bail!("node {} ended with {status}:\n{}", node + 1, self.log(node));
            }
            if began.elapsed() > START {
                bail!("node {} is not ready after {START:?}:\n{}", node + 1, self.log(node));
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        Ok(())
    }

    async fn takes_clients(&self, place: &Place) -> bool {
        let probe = async {
            if self.kind.is_own() {
                return api::is_ok(place.api, "/ready").await;
            }
            if self.kind == Kind::Ciqadamq {
                // It does not say when it is ready.
                return api::is_ok(place.api, "/health").await && TcpStream::connect(place.mqtt).await.is_ok();
            }
            Connection::open(place.mqtt, "perf-probe", self.users.backend()).await.is_ok()
        };
        tokio::time::timeout(PROBE, probe).await.unwrap_or(false)
    }

    /// The node that leads our broker's session log. It waits for the end of an election.
    pub async fn leader(&self) -> anyhow::Result<usize> {
        let began = Instant::now();
        while began.elapsed() < ANSWER {
            for (node, api) in self.apis.iter().enumerate() {
                let metrics = api.request("GET /metrics", "").await?.body;
                if metrics.lines().any(|line| line == "ciqadamq_sessions_raft_role{role=\"leader\"} 1") {
                    return Ok(node);
                }
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        bail!("the session log has no leader")
    }

    /// Its processes.
    pub fn pids(&self) -> Vec<u32> {
        self.nodes().concat()
    }

    /// The processes of each node whose costs are the broker's.
    pub fn nodes(&self) -> Vec<Vec<u32>> {
        let pids = self.running.iter().map(Started::pids);
        if self.kind == Kind::Rabbitmq {
            return pids.map(|pids| rabbitmq::working(pids, process::name)).collect();
        }
        pids.collect()
    }

    /// A node's working directory.
    pub fn node_dir(&self, node: usize) -> PathBuf {
        self.dir.path().join((node + 1).to_string())
    }

    /// What a node has logged.
    pub fn log(&self, node: usize) -> String {
        fs::read_to_string(self.node_dir(node).join("log")).unwrap_or_default()
    }

    /// The end of each node's log, which is deleted with the broker.
    pub fn last_log_lines(&self) -> String {
        let mut text = String::from("the nodes' logs end with:");
        for node in 0..self.places.len() {
            let log = self.log(node);
            for line in log.lines().skip(log.lines().count().saturating_sub(10)) {
                text += &format!("\nnode {}: {line}", node + 1);
            }
        }
        text
    }

    /// Ends it in order; after a while it is killed.
    pub async fn stop(mut self) -> anyhow::Result<()> {
        self.running.iter().for_each(Started::terminate);
        let began = Instant::now();
        for node in &mut self.running {
            while node.try_wait()?.is_none() && began.elapsed() < END {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }
        Ok(())
    }
}

/// Runs `work`, and the programs that it starts, on the network of a node.
fn on_network<T>(zones: Option<&Zones>, node: usize, work: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    match zones {
        Some(zones) => zones.inside(node as u8 + 1, work),
        None => work(),
    }
}

/// A program that the environment names.
fn given(variable: &str) -> Option<PathBuf> {
    std::env::var_os(variable).map(PathBuf::from)
}

/// What it calls itself, on one line.
fn version(kind: Kind, program: &Path) -> String {
    let argument = if kind == Kind::Mosquitto { "-h" } else { "--version" };
    if matches!(kind, Kind::Rabbitmq | Kind::Ciqadamq) {
        // Asked for its version, it starts; RabbitMQ has a tool that is asked later.
        return String::new();
    }
    // It is for the chart's legend; the measurement goes on without.
    let text = process::output(Command::new(program).arg(argument), VERSION).unwrap_or_default();
    let digits = |word: &&str| word.starts_with(|c: char| c.is_ascii_digit()) && word.contains('.');
    text.split_whitespace().map(|word| word.trim_start_matches('v')).find(digits).unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    /// Takes connections, and says nothing.
    #[tokio::test]
    async fn a_silent_broker_is_asked_again_and_not_waited_for() {
        let silent = TcpListener::bind("127.0.0.1:0").unwrap();
        let addr = silent.local_addr().unwrap();
        let users = Rc::new(Users::anonymous(1));
        for kind in [Kind::Mosquitto, Kind::Own] {
            let child = Started::new(Command::new("sleep").arg("1000")).unwrap();
            let broker = Broker {
                kind,
                version: String::new(),
                listeners: Listeners { tcp: vec![addr], tls: Vec::new(), websocket: Vec::new() },
                users: users.clone(),
                apis: Vec::new(),
                places: Vec::new(),
                commands: Vec::new(),
                running: vec![child],
                epmds: Vec::new(),
                zones: None,
                dir: tempfile::tempdir().unwrap(),
            };
            let began = Instant::now();
            assert!(!broker.takes_clients(&Place::at(addr)).await);
            assert!(began.elapsed() < 5 * PROBE);
        }
    }

    #[tokio::test]
    async fn a_broker_that_is_not_there_is_named() {
        let setup = Setup { own: Some("/nowhere/broker".into()), ..Setup::of(1) };
        let error = Broker::start(Kind::Own, &setup).await.err().unwrap();
        assert!(format!("{error:#}").contains("/nowhere/broker"), "{error:#}");
    }

    #[test]
    fn a_peer_that_is_not_there_can_be_had() {
        let peers = Kind::value_variants().iter().filter(|kind| !kind.is_own());
        for peer in peers {
            assert!(peer.remedy().contains("PERF_"), "{}: {}", peer.name(), peer.remedy());
        }
    }
}
