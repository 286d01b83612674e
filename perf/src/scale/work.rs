//! `cargo xtask perf work`: a work queue beside a plain declared group, and publishes with and without idempotency keys.
//!
//! The [`load`] is the same for our [`own`] broker and for [`nats`]. Each measurement has a fresh server.
//! The scenario [`http`] measures an HTTP group, and [`failures`] has those with failing workers.

mod failures;
mod http;
mod load;
mod nats;
mod own;

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::ensure;
use clap::{ValueEnum, value_parser};

use self::nats::Nats;
use self::own::Own;
use super::Size;
use super::results::{Results, Subject};
use super::site::MB;
use crate::sweep::bar;
use crate::table::median;

const PLAIN: Variant = Variant { name: "plain", queue: Queue::Plain, has_keys: false };
const WORK: Variant = Variant { name: "work-queue", queue: Queue::Work, has_keys: false };
const KEYS: Variant = Variant { name: "keys", queue: Queue::Plain, has_keys: true };
const HTTP: Variant = Variant { name: "http-group", queue: Queue::Http, has_keys: false };
const NATS: Variant = Variant { name: "nats", queue: Queue::JetStream, has_keys: false };
const NATS_IDS: Variant = Variant { name: "nats-ids", queue: Queue::JetStream, has_keys: true };

/// The scenarios and their sizes.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The broker's binary; `cargo xtask` builds and names it
    #[arg(long, env = "CIQADAMQ_BIN")]
    binary: PathBuf,
    /// Where the results go
    #[arg(long, default_value = ".")]
    out: PathBuf,
    /// Also measure JetStream with this nats-server, 2.10 or later
    #[arg(long, env = "PERF_NATS", value_name = "PROGRAM")]
    nats: Option<PathBuf>,
    /// The scenarios, separated by commas
    #[arg(long, value_delimiter = ',', default_value = "senders,backlog,keys,key-memory,http,broken,repair")]
    scenarios: Vec<Scenario>,
    /// Rounds in which the variants take turns; key-memory has one
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u8).range(1..))]
    rounds: u8,
    /// How long the senders publish, and the longest time for which the workers read a backlog
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u64).range(1..=60))]
    secs: u64,
    /// Users who send, each on one connection
    #[arg(long, default_value_t = 1000, value_parser = value_parser!(u16).range(1..))]
    senders: u16,
    /// Workers
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u16).range(1..))]
    workers: u16,
    /// Messages in the backlog, and remembered keys
    #[arg(long, default_value_t = 1_000_000, value_parser = value_parser!(u32).range(1000..=10_000_000))]
    messages: u32,
    /// The HTTP group's limit on concurrent requests
    #[arg(long, default_value_t = 16, value_parser = value_parser!(u16).range(1..=1024))]
    max_requests: u16,
    /// The time that the HTTP backend takes for a request
    #[arg(long, default_value_t = 20, value_parser = value_parser!(u64).range(1..=1000))]
    backend_ms: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Scenario {
    /// the senders publish while the workers read
    Senders,
    /// the workers read a backlog
    Backlog,
    /// the backend's publish rate
    Keys,
    /// the memory of a key
    KeyMemory,
    /// the senders publish while the broker posts to a slow backend
    Http,
    /// one worker refuses every message
    Broken,
    /// a queue drains after a stop, and after failure codes
    Repair,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Queue {
    Plain,
    Work,
    Http,
    JetStream,
}

/// One of the things that a scenario compares.
#[derive(Clone, Copy)]
struct Variant {
    name: &'static str,
    queue: Queue,
    /// Whether each message has an idempotency key or a `Nats-Msg-Id`.
    has_keys: bool,
}

/// Values by name. A name ends with its unit.
type Figures = BTreeMap<&'static str, f64>;

/// The rounds of one variant.
struct Series {
    variant: Variant,
    version: String,
    rounds: Vec<Figures>,
}

/// Runs the scenarios, and writes `perf-work.csv`.
pub async fn run(args: &Args) -> anyhow::Result<()> {
    ensure!(cfg!(target_os = "linux"), "`perf work` needs Linux");
    let progress = bar(1)?;
    let mut results = Results::create(&args.out, "perf-work", progress.clone())?;
    for scenario in &args.scenarios {
        let all = take_turns(args, *scenario, &mut results).await;
        for series in &all {
            series.enter(args, *scenario, &mut results);
            series.record(args, &all, &mut results)?;
        }
    }
    progress.finish_and_clear();
    results.finish()
}

/// Each round begins with another variant.
async fn take_turns(args: &Args, scenario: Scenario, results: &mut Results) -> Vec<Series> {
    let variants =
        scenario.variants().iter().filter(|variant| variant.queue != Queue::JetStream || args.nats.is_some());
    let mut all: Vec<_> =
        variants.map(|&variant| Series { variant, version: String::new(), rounds: Vec::new() }).collect();
    let rounds = if scenario == Scenario::KeyMemory { 1 } else { args.rounds.into() };
    for round in 0..rounds {
        for index in (0..all.len()).cycle().skip(round).take(all.len()) {
            if let Err(error) = all[index].measure(args, scenario, results).await {
                results.fail(&error);
            }
        }
    }
    all
}

impl Scenario {
    fn name(self) -> &'static str {
        match self {
            Self::Senders => "senders",
            Self::Backlog => "backlog",
            Self::Keys => "keys",
            Self::KeyMemory => "key_memory",
            Self::Http => "http",
            Self::Broken => "broken",
            Self::Repair => "repair",
        }
    }

    fn variants(self) -> &'static [Variant] {
        match self {
            Self::Senders | Self::Backlog => &[PLAIN, WORK, NATS_IDS],
            Self::Keys | Self::KeyMemory => &[PLAIN, KEYS, NATS, NATS_IDS],
            Self::Http => &[HTTP],
            Self::Broken | Self::Repair => &[WORK],
        }
    }
}

impl Series {
    fn enter(&self, args: &Args, scenario: Scenario, results: &mut Results) {
        let has_senders = !matches!(scenario, Scenario::Keys | Scenario::KeyMemory);
        let size = Size { sessions: if has_senders { args.senders.into() } else { 1 }, nodes: 1 };
        results.begin(Subject { broker: self.variant.name, version: self.version.clone(), size });
        results.enter(scenario.name());
    }

    async fn measure(&mut self, args: &Args, scenario: Scenario, results: &mut Results) -> anyhow::Result<()> {
        self.enter(args, scenario, results);
        let figures = if self.variant.queue == Queue::JetStream {
            let mut nats = Nats::start(args, scenario, self.variant).await?;
            self.version.clone_from(&nats.version);
            load::measure(&mut nats, args, scenario, results).await?
        } else {
            let mut own = Own::start(args, scenario, self.variant, results).await?;
            self.version.clone_from(&own.site.broker.version);
            let measured = match scenario {
                Scenario::Broken => failures::share_of_broken(&own, args).await,
                Scenario::Repair => failures::time_to_drain(&own, args).await,
                _ => load::measure(&mut own, args, scenario, results).await,
            };
            measured.inspect_err(|_| results.print(&own.site.broker.last_log_lines()))?
        };
        results.note(&format!("round {}: {figures:.1?}", self.rounds.len() + 1));
        self.rounds.push(figures);
        Ok(())
    }

    /// Records the medians, and compares them with those of the same server without the feature.
    fn record(&self, args: &Args, all: &[Self], results: &mut Results) -> anyhow::Result<()> {
        for name in self.rounds.iter().take(1).flat_map(Figures::keys) {
            self.median(name).map(|value| results.record(name, value)).transpose()?;
        }
        let base = if self.variant.queue == Queue::JetStream { NATS } else { PLAIN };
        let base = all.iter().find(|other| other.variant.name == base.name && base.name != self.variant.name);
        let both = |name| self.median(name).zip(base?.median(name));
        if let Some((rate, base_rate)) = both(load::RATE) {
            results.record("rate_ratio", rate / base_rate)?;
        }
        if let Some((resident, base_resident)) = both(load::RESIDENT) {
            results.record("added_bytes_each", (resident - base_resident) * MB / f64::from(args.messages))?;
        }
        Ok(())
    }

    fn median(&self, name: &str) -> Option<f64> {
        median(self.rounds.iter().filter_map(|figures| figures.get(name).copied()))
    }
}
