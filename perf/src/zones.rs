//! `cargo xtask perf zones`: three nodes with a round trip between them, and disks whose syncs take a given time.
//!
//! The network and the disks are those of the end-to-end tests. Each broker gets a fresh cluster for each round trip,
//! and the events get clusters of their own.

mod audience;
mod events;
mod ledger;
mod publisher;
mod report;
mod rows;
mod runs;
mod watch;

use std::path::{self, Path, PathBuf};
use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use ciqadamq_tests::{Host, Zones};
use clap::{ValueEnum, value_parser};

use crate::broker::{Broker, Kind, Setup};
use audience::Audience;
use events::Series;
use report::{Column, Figure, Line};
use rows::{Bench, Row};
use runs::{Case, Event};

const NODES: u8 = 3;
/// The longest that a cluster may take to recover from the loss of a node.
const PATIENCE: Duration = Duration::from_secs(180);

/// What to measure.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The broker's binary; `cargo xtask` builds and names it. May be repeated
    #[arg(long, env = "CIQADAMQ_BIN", value_name = "FILE", required_unless_present = "only_peers")]
    binary: Vec<PathBuf>,
    /// Another binary, which the others are compared with
    #[arg(long, value_name = "FILE")]
    baseline: Option<PathBuf>,
    /// Also measure this broker
    #[arg(long, value_enum)]
    peer: Option<Peer>,
    /// Leave our broker out
    #[arg(long, requires = "peer")]
    only_peers: bool,
    /// Round trips between the nodes, in milliseconds
    #[arg(long, value_delimiter = ',', default_value = "2,20", value_parser = value_parser!(u16).range(..=200))]
    round_trip_ms: Vec<u16>,
    /// The time that is added to each sync, in milliseconds
    #[arg(long, default_value_t = 2, value_parser = value_parser!(u16).range(1..=100))]
    sync_ms: u16,
    /// Run only these rows [default: all, or none with --events]
    #[arg(long, value_enum, value_delimiter = ',')]
    rows: Vec<Row>,
    /// The duration of each row, in seconds
    #[arg(long, default_value_t = 6, value_parser = value_parser!(u16).range(1..))]
    secs: u16,
    /// How often `failover` kills the leader
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u8).range(1..))]
    failovers: u8,
    /// Measure what the clients of the other nodes notice of these events
    #[arg(long, value_enum, value_delimiter = ',')]
    events: Vec<Event>,
    /// Megabytes of recent log before an event. Further sizes are for comparison, and only `kill-leader` runs with them
    #[arg(long, value_delimiter = ',', default_value = "200,0", value_parser = value_parser!(u16).range(..=2000))]
    log_mb: Vec<u16>,
    /// Messages a second during an event
    #[arg(long, default_value_t = 2000, value_parser = value_parser!(u32).range(100..=100_000))]
    rate: u32,
    /// The runs of each event
    #[arg(long, default_value_t = 20, value_parser = value_parser!(u8).range(1..100))]
    runs: u8,
    /// The runs of each event for the baseline and the peer [default: --runs]
    #[arg(long, value_parser = value_parser!(u8).range(1..100))]
    reference_runs: Option<u8>,
    /// Where the nodes keep their data. On a tmpfs, a sync takes only the added time
    #[arg(long, value_name = "DIR", default_value = "/dev/shm")]
    data: PathBuf,
    /// Where the results go
    #[arg(long, default_value = ".")]
    out: PathBuf,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Peer {
    /// RabbitMQ 4 with its MQTT plugin and quorum queues
    Rabbitmq,
}

/// A broker to measure.
#[derive(Debug)]
struct Candidate {
    name: String,
    kind: Kind,
    binary: Option<PathBuf>,
    is_baseline: bool,
}

/// Prints a table for each round trip. A broker that fails does not stop the others, but the run fails at its end.
pub async fn run(args: &Args) -> anyhow::Result<()> {
    let candidates = candidates(args)?;
    let mut records = Vec::new();
    let mut runs = Vec::new();
    let mut failures = Vec::new();
    for &round_trip_ms in &args.round_trip_ms {
        let mut columns = Vec::new();
        for candidate in &candidates {
            eprintln!("{} with a round trip of {round_trip_ms} ms", candidate.name);
            let mut column = Column::new(candidate);
            if let Err(error) = measure(args, round_trip_ms, &mut column).await {
                failures.push(format!("{}, round trip of {round_trip_ms} ms: {error:#}", candidate.name));
            }
            columns.push(column);
        }
        println!("\nRound trip of {round_trip_ms} ms, syncs of {} ms. Medians, with p99 in brackets.\n", args.sync_ms);
        if !args.events.is_empty() {
            println!("For events, the brackets have the highest of all runs.\n");
        }
        println!("{}", report::table(&columns, round_trip_ms));
        runs.extend(columns.iter().flat_map(|column| column.run_records(round_trip_ms)));
        records.extend(columns.iter().flat_map(|column| column.records(round_trip_ms)));
    }
    std::fs::create_dir_all(&args.out).with_context(|| args.out.display().to_string())?;
    crate::table::write(&args.out.join("perf-zones.csv"), &report::HEAD, &records)?;
    if !args.events.is_empty() {
        crate::table::write(&args.out.join("perf-zones-runs.csv"), &report::RUNS_HEAD, &runs)?;
    }
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

fn candidates(args: &Args) -> anyhow::Result<Vec<Candidate>> {
    let own = |binary: &Path, is_baseline| {
        ensure!(binary.is_file(), "{} is not a file", binary.display());
        let file = binary.file_name().unwrap_or_default().display();
        let name = if is_baseline { format!("{file} (baseline)") } else { file.to_string() };
        Ok(Candidate { name, kind: Kind::Own, binary: Some(path::absolute(binary)?), is_baseline })
    };
    let baseline = args.baseline.iter().map(|binary| own(binary, true));
    let binaries = args.binary.iter().map(|binary| own(binary, false));
    let peer = args.peer.map(|Peer::Rabbitmq| {
        Ok(Candidate { name: Kind::Rabbitmq.name().into(), kind: Kind::Rabbitmq, binary: None, is_baseline: false })
    });
    baseline.chain(binaries).filter(|_| !args.only_peers).chain(peer).collect()
}

async fn measure(args: &Args, round_trip_ms: u16, column: &mut Column<'_>) -> anyhow::Result<()> {
    if args.events.is_empty() || !args.rows.is_empty() {
        measure_rows(args, round_trip_ms, column).await?;
    }
    let is_own = column.candidate.kind.is_own();
    for (index, &log_mb) in args.log_mb.iter().enumerate() {
        // Every node of RabbitMQ leads some queues, and the size of its logs is not under our control.
        let applies = |event: &Event| match event {
            Event::StopLeader => index == 0,
            Event::StopFollower => index == 0 && is_own,
            Event::KillLeader => index == 0 || is_own,
        };
        let events: Vec<_> = args.events.iter().copied().filter(applies).collect();
        if !events.is_empty() {
            measure_events(args, round_trip_ms, log_mb, &events, column).await?;
        }
    }
    Ok(())
}

async fn measure_rows(args: &Args, round_trip_ms: u16, column: &mut Column<'_>) -> anyhow::Result<()> {
    let (host, broker, audience) = start(args, round_trip_ms, String::new(), column).await?;
    // One message, its acknowledgement and their commits fit into this time.
    let calm = Duration::from_millis((4 * (round_trip_ms + 2 * args.sync_ms) + 10).into());
    let mut bench = Bench::new(broker, audience, Duration::from_secs(args.secs.into()), calm, args.failovers);
    let first_terms = bench.terms().await?;
    for row in Row::value_variants().iter().filter(|row| args.rows.is_empty() || args.rows.contains(row)) {
        let figures = bench.run(*row).await;
        for (line, figure) in figures.with_context(|| format!("{row:?}; {}", bench.broker.last_log_lines()))? {
            column.add(line, figure);
        }
        if *row != Row::Failover
            && let Some((first, last)) = first_terms.zip(bench.terms().await?)
        {
            column.add(Line::Elections, Figure::single(last - first));
        }
    }
    add_sync_time(args, &host, column)
}

async fn measure_events(
    args: &Args,
    round_trip_ms: u16,
    log_mb: u16,
    events: &[Event],
    column: &mut Column<'_>,
) -> anyhow::Result<()> {
    let runs = args.reference_runs.filter(|_| !column.is_compared()).unwrap_or(args.runs);
    // The events take turns, so that they all meet logs of the same ages.
    let mut pending = (1..=runs).flat_map(|number| events.iter().map(move |event| (number, *event))).peekable();
    while pending.peek().is_some() {
        let (host, broker, audience) = start(args, round_trip_ms, events::checkpoint_setting(log_mb), column).await?;
        let mut series = Series::prepare(broker, audience, log_mb, args.rate).await?;
        for (number, event) in pending.by_ref() {
            let title = format!("{}, {log_mb} MB, run {number}", event.name());
            let began = Instant::now();
            let run = series.run(event).await;
            let run = run.with_context(|| format!("{title}; {}", series.broker.last_log_lines()))?;
            let figures: Vec<_> = run.iter().map(|(measure, value)| format!("{}={value:.0}", measure.name())).collect();
            eprintln!("  {title} ({:.1?}): {}", began.elapsed(), figures.join(" "));
            column.add_run(Case { event, log_mb }, &run);
            if !series.is_usable().await? {
                break;
            }
        }
        add_sync_time(args, &host, column)?;
    }
    Ok(())
}

/// Starts a cluster with its subscribers. `mqtt` has further settings for our broker.
async fn start(
    args: &Args,
    round_trip_ms: u16,
    mqtt: String,
    column: &mut Column<'_>,
) -> anyhow::Result<(Host, Broker, Audience)> {
    let round_trip = Duration::from_millis(round_trip_ms.into());
    let sync = Duration::from_millis(args.sync_ms.into());
    let zones = Zones::create(NODES, round_trip).context("cannot create the network; this needs root on Linux")?;
    let zones = Rc::new(zones);
    let host = Host::build();
    let variables = host.variables().map(|(name, value)| format!("{name}={value}").into());
    let setup = Setup {
        own: column.candidate.binary.clone(),
        wrapper: ["env".into()].into_iter().chain(variables).collect(),
        nodes: NODES,
        mqtt,
        zones: Some(zones.clone()),
        data: args.data.clone(),
        ..Setup::of(audience::DEVICES)
    };
    let broker = Broker::start(column.candidate.kind, &setup).await?;
    column.version.clone_from(&broker.version);
    let audience = Audience::gather(&broker).await?;
    column.add(Line::RoundTrip, verified("round trip", zones.measure_round_trip()?, round_trip)?);
    host.set_sync_delay(sync);
    Ok((host, broker, audience))
}

fn add_sync_time(args: &Args, host: &Host, column: &mut Column<'_>) -> anyhow::Result<()> {
    let sync = Duration::from_millis(args.sync_ms.into());
    match host.mean_sync_time() {
        Some(measured) => column.add(Line::Sync, verified("sync time", measured, sync)?),
        None => ensure!(args.rows == [Row::Idle], "the broker has made no sync that could be delayed"),
    }
    Ok(())
}

/// A time that is too short is an error of the setup. One that is too long comes from a busy machine or a real disk.
fn verified(name: &str, measured: Duration, wanted: Duration) -> anyhow::Result<Figure> {
    ensure!(measured >= wanted, "the {name} is {measured:.2?} instead of {wanted:?}");
    if measured > wanted + wanted / 10 + Duration::from_micros(500) {
        eprintln!("warning: the {name} is {measured:.2?} instead of {wanted:?}");
    }
    Ok(Figure::single(measured.as_secs_f64() * 1e3))
}
