//! `cargo xtask perf`: messages to growing numbers of subscribers, as fast as they are taken and at a fixed rate.

mod instructions;
mod report;
mod summary;

use std::time::Duration;

use anyhow::Context as _;
use indicatif::{ProgressBar, ProgressStyle};

use crate::broker::Kind;
use crate::external::ExternalArgs;
use crate::load::{Clients, Fleet, Outcome, PAYLOAD_MIN, Phase};
use crate::mqtt::Session;
use crate::target::{Instance, Target};
use crate::{Common, kinds, process, table};

/// How to sweep.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("peers").multiple(true))]
pub struct Args {
    #[command(flatten)]
    common: Common,
    /// Numbers of subscribers
    #[arg(long, env = "PERF_SUBS", value_delimiter = ',', default_value = "100,500,1000,2500,5000")]
    subs: Vec<usize>,
    /// Messages published for each number, round-robin to the users' topics
    #[arg(long, env = "PERF_MSGS", default_value_t = 10_000)]
    msgs: u64,
    /// Bytes of a message's payload
    #[arg(long, env = "PERF_PAYLOAD", default_value_t = 256)]
    payload: usize,
    /// QoS levels of messages and subscriptions
    #[arg(long, env = "PERF_QOS", value_delimiter = ',', default_value = "1", value_parser = clap::value_parser!(u8).range(0..3))]
    qos: Vec<u8>,
    /// Messages per second of the paced part
    #[arg(long, env = "PERF_RATE", default_value_t = 2_000)]
    rate: u64,
    /// Clients that publish
    #[arg(long, env = "PERF_PUBLISHERS", default_value_t = 1)]
    publishers: usize,
    /// Rounds; the brokers take turns, and the median counts
    #[arg(long, env = "PERF_ROUNDS", default_value_t = 1)]
    rounds: usize,
    /// The same work against another broker, drawn along; may be repeated
    #[arg(long, value_enum, group = "peers")]
    peer: Vec<Kind>,
    /// Measure only the brokers given with --peer and --external
    #[arg(long, requires = "peers")]
    only_peers: bool,
    /// With --persistent: also measure our broker with clean sessions, as `ciqadamq-clean`
    #[arg(long, requires = "persistent", conflicts_with = "only_peers")]
    against_clean: bool,
    /// Also measure this other binary of our broker, as `baseline`
    #[arg(long, value_name = "FILE", conflicts_with = "only_peers")]
    baseline: Option<std::path::PathBuf>,
    /// Count the instructions and allocations of a delivery to one of 200 subscribers and of a connect, with callgrind
    #[arg(long, conflicts_with_all = ["peers", "subs", "qos", "rate", "persistent"])]
    instructions: bool,
    #[command(flatten)]
    external: ExternalArgs,
}

/// A broker with one type of session: one line of the chart.
struct Series {
    name: String,
    target: Target,
    session: Session,
    /// Replaces `--binary`.
    binary: Option<std::path::PathBuf>,
}

impl Series {
    fn grants(&self, qos: u8) -> bool {
        self.target.grants(qos)
    }
}

/// One phase of one broker.
#[derive(Debug)]
struct Row {
    broker: String,
    version: String,
    nodes: usize,
    session: Session,
    subs: usize,
    qos: u8,
    paced: bool,
    round: usize,
    outcome: Outcome,
    cpu_us: Option<f64>,
    connect_cpu_us: Option<f64>,
    kb: Option<f64>,
}

/// Measures, and writes `perf-results.csv` and `perf-results.svg`.
pub async fn run(args: &Args) -> anyhow::Result<()> {
    let targets = targets(args)?;
    anyhow::ensure!(args.payload >= PAYLOAD_MIN, "--payload: at least {PAYLOAD_MIN} bytes");
    anyhow::ensure!(args.publishers > 0 && args.rounds > 0 && args.msgs > 0 && args.rate > 0, "0 is not enough");
    anyhow::ensure!(args.subs.iter().all(|n| *n > 0), "--subs: 0 subscribers receive nothing");
    if args.instructions {
        return instructions::run(args).await;
    }
    let runs: usize = args.qos.iter().map(|qos| targets.iter().filter(|target| target.grants(*qos)).count()).sum();
    anyhow::ensure!(runs > 0, "--qos: none of the brokers to measure grants it");
    for qos in &args.qos {
        for target in targets.iter().filter(|target| !target.grants(*qos)) {
            println!("{}: not measured at QoS {qos}, which it does not grant", target.name);
        }
    }
    let steps = args.subs.len() * args.rounds * runs;
    let progress = bar(steps as u64)?;
    let mut rows = Vec::new();
    let whole = measure_all(args, &targets, &progress, &mut rows).await;
    if rows.is_empty() {
        return whole;
    }
    progress.finish_and_clear();
    print!("{}", summary::text(&rows));
    let cells: Vec<_> = rows.iter().map(|row| row.cells(args)).collect();
    table::write(&args.common.result("perf-results.csv")?, &report::HEAD, &cells)?;
    report::chart(args, &targets, &rows).write(&args.common.result("perf-results.svg")?)?;
    for row in rows.iter().filter(|row| row.outcome.delivered != row.outcome.expected) {
        let Outcome { delivered, expected, .. } = row.outcome;
        println!("{}, {} subscribers, QoS {}: {delivered} of {expected} delivered", row.broker, row.subs, row.qos);
    }
    // What was measured before something failed is written all the same.
    whole
}

/// The brokers to measure, in the order of the charts.
fn targets(args: &Args) -> anyhow::Result<Vec<Series>> {
    let kinds = kinds(&args.peer, args.only_peers);
    args.common.check_transport(&kinds)?;
    let series =
        |target: Target| Series { name: target.name().into(), target, session: args.common.session(), binary: None };
    let mut targets: Vec<_> = kinds.into_iter().map(Target::Managed).map(series).collect();
    if args.against_clean {
        let target = Target::Managed(Kind::Own);
        targets.push(Series { name: "ciqadamq-clean".into(), target, session: Session::Clean, binary: None });
    }
    if let Some(binary) = &args.baseline {
        let binary = Some(std::path::absolute(binary)?);
        targets.push(Series { name: "baseline".into(), binary, ..series(Target::Managed(Kind::Own)) });
    }
    if let Some(external) = args.external.load(args.common.transport())? {
        let taken = targets.iter().any(|target| target.name == external.name);
        anyhow::ensure!(!taken, "--external-name: another broker in this run is called `{}`", external.name);
        targets.push(series(Target::External(external)));
    }
    Ok(targets)
}

async fn measure_all(
    args: &Args,
    targets: &[Series],
    progress: &ProgressBar,
    rows: &mut Vec<Row>,
) -> anyhow::Result<()> {
    for &subs in &args.subs {
        for &qos in &args.qos {
            for round in 1..=args.rounds {
                for series in targets.iter().filter(|series| series.grants(qos)) {
                    let &Series { ref name, ref target, session, ref binary } = series;
                    let place = format!("{name}, {subs} subscribers, QoS {qos}");
                    progress.set_prefix(place.clone());
                    progress.set_message("starts");
                    let reused = matches!(target, Target::External(_)) && rows.iter().any(|row| row.broker == *name);
                    let step = Step { name, session, subs, qos, round, reused };
                    let work =
                        async |broker: &Instance, fleet: &mut Fleet| measure(args, step, broker, fleet, progress).await;
                    let mut setup = args.common.setup(subs);
                    setup.own = binary.clone().or(setup.own);
                    let clients = Clients { session, ..args.common.clients(qos) };
                    rows.extend(target.measure(&setup, clients, work).await.context(place)?);
                    progress.inc(1);
                }
            }
        }
    }
    Ok(())
}

/// One measurement of a sweep.
struct Step<'a> {
    name: &'a str,
    session: Session,
    subs: usize,
    qos: u8,
    round: usize,
    /// The process served an earlier step. It reuses that memory, so its growth understates the cost of a connection.
    reused: bool,
}

/// Connects the subscribers, then publishes the paced and the unpaced messages.
async fn measure(
    args: &Args,
    step: Step<'_>,
    broker: &Instance,
    fleet: &mut Fleet,
    progress: &ProgressBar,
) -> anyhow::Result<Vec<Row>> {
    let Step { name, session, subs, qos, round, reused } = step;
    let pids = &broker.pids;
    let before = (process::resident_kb(pids).filter(|_| !reused), process::cpu(pids));
    fleet.grow(subs, progress).await?;
    tokio::time::sleep(Duration::from_secs(1)).await;
    let kb = process::resident_kb(pids).zip(before.0);
    let kb = kb.map(|(now, then)| now.saturating_sub(then) as f64 / subs as f64);
    let connect_cpu_us = each(cpu_between(before.1, process::cpu(pids)), subs as u64);
    let mut rows = Vec::new();
    for rate in [args.rate, 0] {
        // Paced, a few seconds say as much as many.
        let messages = if rate > 0 { args.msgs.min(rate * 5) } else { args.msgs };
        let phase = Phase { messages, payload: args.payload, qos, rate, publishers: args.publishers, limit: None };
        let cpu = process::cpu(pids);
        let outcome = fleet.publish(&phase, progress).await?;
        let cpu_us = each(cpu_between(cpu, process::cpu(pids)), outcome.delivered);
        rows.push(Row {
            broker: name.into(),
            version: broker.version.clone(),
            nodes: broker.nodes,
            session,
            subs,
            qos,
            paced: rate > 0,
            round,
            outcome,
            cpu_us,
            connect_cpu_us,
            kb,
        });
    }
    Ok(rows)
}

fn cpu_between(before: Option<Duration>, after: Option<Duration>) -> Option<Duration> {
    Some(after?.saturating_sub(before?))
}

/// Microseconds for each.
fn each(cpu: Option<Duration>, count: u64) -> Option<f64> {
    (count > 0).then_some(cpu?.as_secs_f64() * 1e6 / count as f64)
}

/// The brokers that grant a QoS, each with its place among all, which is its colour.
pub fn with_qos(kinds: &[Kind], qos: u8) -> impl Iterator<Item = (usize, &Kind)> {
    kinds.iter().enumerate().filter(move |(_, kind)| qos <= kind.qos_max())
}

/// Gone where there is no terminal.
pub fn bar(steps: u64) -> anyhow::Result<ProgressBar> {
    let style = ProgressStyle::with_template("{bar:30} {pos}/{len} {elapsed} {prefix}: {msg}")?;
    let progress = ProgressBar::new(steps).with_style(style);
    progress.enable_steady_tick(Duration::from_millis(500));
    Ok(progress)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_is_measured_at_what_it_grants_and_keeps_its_colour() {
        let kinds = [Kind::Own, Kind::Rabbitmq, Kind::Mosquitto];
        let of = |qos| with_qos(&kinds, qos).map(|(color, kind)| (color, *kind)).collect::<Vec<_>>();
        assert_eq!(of(1), [(0, Kind::Own), (1, Kind::Rabbitmq), (2, Kind::Mosquitto)]);
        assert_eq!(of(2), [(0, Kind::Own), (2, Kind::Mosquitto)]);
    }
}
