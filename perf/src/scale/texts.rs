//! `cargo xtask perf texts`: the whole path of a text, from a person's device through the backend to other people.
//!
//! Each variant gets a fresh node from `ciqadamq init`, and a [`stage`] with its [`people`] and its backend. The [`app`]
//! is the same behind the [`web`] server and the MQTT [`worker`]. The [`ledger`] knows every step that a text must take,
//! and the [`rows`] count only texts that have taken them all.

mod app;
mod ledger;
mod people;
mod rows;
mod stage;
mod syncs;
mod web;
mod worker;

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, ensure};
use clap::{ValueEnum, value_parser};

use self::stage::Stage;
use super::Size;
use super::results::{Results, Subject};
use crate::mqtt::ANSWER;
use crate::process;
use crate::sweep::bar;

const BASELINE_VARIANTS: [&str; 3] = ["baseline", "baseline-batches", "baseline-worker"];

/// What to measure.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The broker's binary; `cargo xtask` builds and names it
    #[arg(long, env = "CIQADAMQ_BIN")]
    binary: PathBuf,
    /// Another binary, from version 2.7.0 on, to measure in the same run
    #[arg(long, value_name = "FILE")]
    baseline: Option<PathBuf>,
    /// Where the results go
    #[arg(long, default_value = ".")]
    out: PathBuf,
    /// Run only these variants [default: all that the binaries allow]
    #[arg(long, value_delimiter = ',', requires_ifs = BASELINE_VARIANTS.map(|name| (name, "baseline")))]
    variants: Vec<Variant>,
    /// The rows, separated by commas
    #[arg(long, value_delimiter = ',', default_value = "quiet,cost,rate,busy-room")]
    rows: Vec<Row>,
    /// The texts of the rows `cost` and `rate`
    #[arg(long, value_delimiter = ',', default_value = "private,small-room,large-room")]
    audiences: Vec<Audience>,
    /// How long the people send in each measurement
    #[arg(long, default_value_t = 6, value_parser = value_parser!(u16).range(1..=120))]
    secs: u16,
    /// The same for the row `busy-room`
    #[arg(long, default_value_t = 15, value_parser = value_parser!(u16).range(1..=600))]
    busy_secs: u16,
    /// Users, each with two devices. Two users in five are online
    #[arg(long, default_value_t = 1000, value_parser = value_parser!(u16).range(10..))]
    users: u16,
    /// Members of a small room
    #[arg(long, default_value_t = 20, value_parser = value_parser!(u16).range(5..=1000))]
    small_room: u16,
    /// Members of a large room
    #[arg(long, default_value_t = 500, value_parser = value_parser!(u16).range(5..=1000))]
    large_room: u16,
    /// The time that the backend waits in each request that it uses
    #[arg(long, default_value_t = 100, value_parser = value_parser!(u64).range(..=1000))]
    backend_ms: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Variant {
    /// an HTTP group with batches
    Batches,
    /// `batches` with 16 requests for each filter for events
    Wide,
    /// an HTTP group with a request for each message
    Single,
    /// an MQTT worker, only for the row `cost`
    Worker,
    /// `single` with the baseline
    Baseline,
    /// `batches` with the baseline
    BaselineBatches,
    /// `worker` with the baseline
    BaselineWorker,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Row {
    /// the latency of one private text at a time
    Quiet,
    /// requests, syncs, CPU time and latency at a low rate
    Cost,
    /// the highest rate at which all queues keep up
    Rate,
    /// the delay of a private push beside one text a second to a large room
    BusyRoom,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Audience {
    Private,
    SmallRoom,
    LargeRoom,
}

/// Measures, writes `perf-texts.csv` and prints a table. A failure ends only its own variant, but fails the run.
pub async fn run(args: &Args) -> anyhow::Result<()> {
    ensure!(cfg!(target_os = "linux"), "`perf texts` needs Linux");
    ensure!(args.small_room.max(args.large_room) <= args.users, "a room has more members than there are --users");
    let plan = plan(args)?;
    let progress = bar(plan.len() as u64)?;
    let mut results = Results::create(&args.out, "perf-texts", progress.clone())?;
    for (variant, binary) in &plan {
        let size = Size { sessions: usize::from(args.users) * people::DEVICES, nodes: 1 };
        results.begin(Subject { broker: variant.name(), version: String::new(), size });
        if let Err(error) = measure(args, *variant, binary, &mut results).await {
            results.fail(&error);
        }
        progress.inc(1);
    }
    progress.finish_and_clear();
    println!("\n{}", results.table());
    results.finish()
}

/// The variants with their binaries. A worker comes before the variants that are compared with it.
fn plan(args: &Args) -> anyhow::Result<Vec<(Variant, PathBuf)>> {
    let mut plan = Vec::new();
    let own = [Variant::Worker, Variant::Batches, Variant::Wide, Variant::Single];
    for variant in own.into_iter().chain([Variant::BaselineWorker, Variant::BaselineBatches, Variant::Baseline]) {
        let is_named = args.variants.contains(&variant);
        let has_rows = !variant.is_worker() || args.rows.contains(&Row::Cost);
        let binary = if variant.is_baseline() { args.baseline.as_ref() } else { Some(&args.binary) };
        let Some(binary) = binary.filter(|_| has_rows && (is_named || args.variants.is_empty())) else {
            continue;
        };
        // The node runs in a directory of its own.
        let binary = binary.canonicalize().with_context(|| format!("cannot find `{}`", binary.display()))?;
        if variant.has_batches() && !has_batches(&binary)? {
            ensure!(!is_named, "`{}` has no batches", binary.display());
            println!("`{}` has no batches, so that variant is left out", binary.display());
            continue;
        }
        plan.push((variant, binary));
    }
    ensure!(!plan.is_empty(), "none of these variants has one of these rows");
    Ok(plan)
}

fn has_batches(binary: &Path) -> anyhow::Result<bool> {
    Ok(process::output(Command::new(binary).args(["init", "--help"]), ANSWER)?.contains("--preset"))
}

async fn measure(args: &Args, variant: Variant, binary: &Path, results: &mut Results) -> anyhow::Result<()> {
    let (stage, mut tasks) = Stage::start(args, variant, binary, results).await?;
    let outcome = tokio::select! {
        outcome = rows::measure(&stage, args, variant, results) => outcome,
        Some(ended) = tasks.join_next() => ended?,
    };
    outcome.inspect_err(|_| results.print(&stage.site.broker.last_log_lines()))
}

impl Variant {
    fn name(self) -> &'static str {
        match self {
            Self::Batches => "batches",
            Self::Wide => "wide",
            Self::Single => "single",
            Self::Worker => "worker",
            Self::Baseline => "baseline",
            Self::BaselineBatches => "baseline-batches",
            Self::BaselineWorker => "baseline-worker",
        }
    }

    fn is_baseline(self) -> bool {
        matches!(self, Self::Baseline | Self::BaselineBatches | Self::BaselineWorker)
    }

    fn has_batches(self) -> bool {
        matches!(self, Self::Batches | Self::Wide | Self::BaselineBatches)
    }

    fn is_worker(self) -> bool {
        self == self.worker()
    }

    /// The variant that has the same binary, and an MQTT worker.
    fn worker(self) -> Self {
        if self.is_baseline() { Self::BaselineWorker } else { Self::Worker }
    }
}

impl Audience {
    fn name(self) -> &'static str {
        match self {
            Self::Private => "private",
            Self::SmallRoom => "small_room",
            Self::LargeRoom => "large_room",
        }
    }
}
