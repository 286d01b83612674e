//! `cargo xtask perf-zones`: three nodes with a round trip between them, and disks whose syncs take a given time.
//!
//! The network and the disks are those of the end-to-end tests. Each broker gets a fresh cluster for each round trip.

mod audience;
mod ledger;
mod publisher;
mod report;
mod rows;

use std::path::{self, Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use ciqadamq_tests::{Host, Zones};
use clap::{ValueEnum, value_parser};

use crate::broker::{Broker, Kind, Setup};
use report::{Column, Figure, Line};
use rows::{Bench, Row};

const NODES: u8 = 3;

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
    /// Run only these rows [default: all]
    #[arg(long, value_enum, value_delimiter = ',')]
    rows: Vec<Row>,
    /// The duration of each row, in seconds
    #[arg(long, default_value_t = 6, value_parser = value_parser!(u16).range(1..))]
    secs: u16,
    /// How often `failover` kills the leader
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u8).range(1..))]
    failovers: u8,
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
        println!("{}", report::table(&columns, round_trip_ms));
        records.extend(columns.iter().flat_map(|column| column.records(round_trip_ms)));
    }
    std::fs::create_dir_all(&args.out).with_context(|| args.out.display().to_string())?;
    crate::table::write(&args.out.join("perf-zones.csv"), &report::HEAD, &records)?;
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
        zones: Some(zones.clone()),
        data: args.data.clone(),
        ..Setup::of(audience::DEVICES)
    };
    let broker = Broker::start(column.candidate.kind, &setup).await?;
    column.version.clone_from(&broker.version);
    // One message, its acknowledgement and their commits fit into this time.
    let calm = 4 * (round_trip + 2 * sync) + Duration::from_millis(10);
    let mut bench = Bench::prepare(broker, Duration::from_secs(args.secs.into()), calm, args.failovers).await?;
    column.add(Line::RoundTrip, verified("round trip", zones.measure_round_trip()?, round_trip)?);
    host.set_sync_delay(sync);
    for row in Row::value_variants().iter().filter(|row| args.rows.is_empty() || args.rows.contains(row)) {
        let figures = bench.run(*row).await;
        for (line, figure) in figures.with_context(|| format!("{row:?}; {}", bench.broker.last_log_lines()))? {
            column.add(line, figure);
        }
    }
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
