//! The load generator behind most benchmarks of `cargo xtask perf`.
//!
//! A workspace of its own: what draws charts must not change what the broker is built from. A broker and the load run on this machine,
//! each on cores of its own where there are two; the results are CSV files, and charts that need no caption.

mod api;
mod broker;
mod chart;
mod config;
mod connects;
mod external;
mod flame;
mod http;
mod init;
mod load;
mod metrics;
mod mqtt;
mod process;
mod rabbitmq;
mod resources;
mod scale;
mod soak;
mod storms;
mod sweep;
mod table;
mod target;
mod tls;
mod transport;
mod users;
#[cfg(unix)]
mod zones;

use std::path::PathBuf;

use anyhow::{Context as _, bail};
use clap::builder::BoolishValueParser;
use clap::{Args, Parser, Subcommand};

use broker::{Kind, Setup};
use load::Clients;
use mqtt::Session;
use transport::Transport;

#[derive(Debug, Parser)]
#[command(bin_name = "cargo xtask perf", about = "Measures the broker", disable_version_flag = true)]
struct Cli {
    #[command(subcommand)]
    task: Task,
}

#[derive(Debug, Subcommand)]
enum Task {
    /// Throughput, latency and CPU of deliveries for growing numbers of subscribers
    Deliveries(Box<sweep::Args>),
    /// CPU and memory for growing numbers of clients: idle, and with QoS 1 and QoS 2 messages
    Resources(resources::Args),
    /// How long clients need to connect and to subscribe, on a cluster
    Connects(connects::Args),
    /// How long logins and messages take beside silent sockets, password guesses and a stalled subscriber
    Storms(storms::Args),
    /// Broadcasts, pauses, memory and restarts with up to a million sessions, and the loss of a node
    Scale(scale::Args),
    /// A chat service with configs/chat.toml whose workers are down, with greedy users and the loss of a node
    Rehearsal(scale::rehearsal::Args),
    /// One message for a list of users, beside a separate publish for each of them
    Rooms(scale::rooms::Args),
    /// A work queue beside a plain group, publishes with and without idempotency keys, and NATS JetStream
    Work(scale::work::Args),
    /// A text's whole path through an HTTP backend: requests, syncs, CPU time, latency and the highest rate
    Texts(scale::texts::Args),
    /// What an absence, a lost disk and a purge cost with 5 GB on each of three nodes
    Storage(scale::storage::Args),
    /// Latencies, a burst and the failover on three nodes with a round trip between them and slow syncs
    #[cfg(unix)]
    Zones(zones::Args),
    /// Many clients and as many messages as are sustained, for minutes: losses, and memory over time
    Soak(soak::Args),
    /// Where the CPU time goes, as a flame graph
    Flamegraph(flame::Args),
}

/// What all of them know.
#[derive(Debug, Args)]
struct Common {
    /// The broker's binary; `cargo xtask` builds and names it
    #[arg(long, env = "CIQADAMQ_BIN")]
    binary: Option<PathBuf>,
    /// Where the results go
    #[arg(long, default_value = ".")]
    out: PathBuf,
    /// Devices (connections) of each user
    #[arg(long, env = "PERF_DEVICES_PER_USER", default_value_t = 2, value_parser = clap::value_parser!(u16).range(1..))]
    devices_per_user: u16,
    /// Cores for the broker, as in "0" or "0,1"; the load gets the others. Default: the first, if there are two
    #[arg(long, env = "PERF_BROKER_CORES", value_delimiter = ',')]
    broker_cores: Vec<usize>,
    /// NAME=VALUE for the environment of our broker; may be repeated
    #[arg(long, value_parser = variable)]
    env: Vec<(String, String)>,
    /// KEY=VALUE for our broker's `[mqtt]`, such as durability="memory"; may be repeated
    #[arg(long, value_parser = variable)]
    mqtt: Vec<(String, String)>,
    /// Nodes of a cluster, clients and publishers spread over all; not for Mosquitto, FlashMQ, NATS and RabbitMQ. Their CPU time is all nodes' together
    #[arg(long, env = "PERF_NODES", default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=9))]
    nodes: u8,
    /// Subscribers use persistent sessions (Clean Session 0)
    #[arg(long, env = "PERF_PERSISTENT", value_parser = BoolishValueParser::new())]
    persistent: bool,
    /// Subscribers connect over WebSocket; publishers stay on TCP
    #[arg(long, env = "PERF_WEBSOCKET", value_parser = BoolishValueParser::new())]
    websocket: bool,
    /// Subscribers connect over TLS 1.3; publishers stay on TCP. Only for our broker. May be combined with --websocket
    #[arg(long)]
    tls: bool,
    /// Limit on each publisher's unacknowledged QoS 1 and 2 messages
    #[arg(long, env = "PERF_WINDOW", default_value_t = 64, value_parser = clap::value_parser!(u16).range(1..))]
    window: u16,
}

impl Common {
    fn clients(&self, qos: u8) -> Clients {
        Clients { transport: self.transport(), session: self.session(), qos, window: self.window.into() }
    }

    fn session(&self) -> Session {
        if self.persistent { Session::Persistent } else { Session::Clean }
    }

    fn transport(&self) -> Transport {
        match (self.tls, self.websocket) {
            (false, false) => Transport::Tcp,
            (true, false) => Transport::Tls,
            (false, true) => Transport::WebSocket,
            (true, true) => Transport::WebSocketTls,
        }
    }

    fn check_transport(&self, kinds: &[Kind]) -> anyhow::Result<()> {
        if let Some(kind) = kinds.iter().find(|kind| self.tls && !kind.is_own()) {
            bail!("--tls is not supported with --peer {}", kind.name());
        }
        if let Some(kind) = kinds.iter().find(|kind| self.websocket && !kind.has_websocket()) {
            bail!(
                "--websocket is not supported with --peer {}; start it yourself and use `perf --external`",
                kind.name()
            );
        }
        Ok(())
    }

    fn setup(&self, clients: usize) -> Setup {
        let devices_per_user = usize::from(self.devices_per_user);
        Setup {
            own: self.binary.clone(),
            cores: self.cores(),
            devices_per_user,
            env: self.env.clone(),
            nodes: self.nodes,
            mqtt: lines(&self.mqtt),
            transport: self.transport(),
            ..Setup::of(clients.div_ceil(devices_per_user))
        }
    }

    fn cores(&self) -> Option<(Vec<usize>, Vec<usize>)> {
        let all = process::core_count();
        if all < 2 || !cfg!(target_os = "linux") {
            return None;
        }
        let broker = if self.broker_cores.is_empty() { vec![0] } else { self.broker_cores.clone() };
        let load: Vec<usize> = (0..all).filter(|core| !broker.contains(core)).collect();
        // With every core given to the broker, both share them.
        let load = if load.is_empty() { broker.clone() } else { load };
        Some((broker, load))
    }

    /// A path in the directory of results, which is made.
    fn result(&self, name: &str) -> anyhow::Result<PathBuf> {
        std::fs::create_dir_all(&self.out).with_context(|| self.out.display().to_string())?;
        Ok(self.out.join(name))
    }
}

fn variable(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("NAME=VALUE is wanted")?;
    Ok((name.into(), value.into()))
}

/// As settings in a table.
fn lines(settings: &[(String, String)]) -> String {
    settings.iter().map(|(key, value)| format!("{key} = {value}\n")).collect()
}

/// Our broker and the peers, in the order of the charts.
fn kinds(peers: &[Kind], only_peers: bool) -> Vec<Kind> {
    let mut kinds = if only_peers { Vec::new() } else { vec![Kind::Own] };
    for peer in peers {
        if !kinds.contains(peer) {
            kinds.push(*peer);
        }
    }
    kinds
}

/// Ctrl-C, or what a supervisor sends.
#[cfg(unix)]
async fn asked_to_end() -> anyhow::Result<()> {
    use tokio::signal::unix::{SignalKind, signal};
    let hear = |kind| signal(kind).context("signals cannot be heard");
    let (mut interrupt, mut terminate) = (hear(SignalKind::interrupt())?, hear(SignalKind::terminate())?);
    let mut hang_up = hear(SignalKind::hangup())?;
    tokio::select! {
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
        _ = hang_up.recv() => {}
    }
    Ok(())
}

#[cfg(not(unix))]
async fn asked_to_end() -> anyhow::Result<()> {
    tokio::signal::ctrl_c().await.context("Ctrl-C cannot be handled")
}

async fn run(task: &Task) -> anyhow::Result<()> {
    match task {
        Task::Deliveries(args) => sweep::run(args).await,
        Task::Resources(args) => resources::run(args).await,
        Task::Connects(args) => connects::run(args).await,
        Task::Storms(args) => storms::run(args).await,
        Task::Scale(args) => scale::run(args).await,
        Task::Rehearsal(args) => scale::rehearsal::run(args).await,
        Task::Rooms(args) => scale::rooms::run(args).await,
        Task::Work(args) => scale::work::run(args).await,
        Task::Texts(args) => scale::texts::run(args).await,
        Task::Storage(args) => scale::storage::run(args).await,
        #[cfg(unix)]
        Task::Zones(args) => zones::run(args).await,
        Task::Soak(args) => soak::run(args).await,
        Task::Flamegraph(args) => flame::run(args).await,
    }
}

fn main() -> anyhow::Result<()> {
    let cli = Cli::parse();
    #[cfg(unix)]
    rlimit::increase_nofile_limit(u64::from(u16::MAX)).context("limit of open files")?;
    // One thread: the load must not take from the broker what it measures.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let _household = process::Household::new();
    let work = async {
        tokio::select! {
            result = run(&cli.task) => result,
            // Dropping what runs ends the brokers.
            result = asked_to_end() => result.and_then(|()| bail!("ended before it was done")),
        }
    };
    runtime.block_on(tokio::task::LocalSet::new().run_until(work))
}
