//! `cargo xtask perf scale`: what an operation costs when very many sessions exist.
//!
//! Each size gets a fresh broker, which is filled once and then serves all scenarios. The tool sees the broker only from
//! outside, through MQTT, the REST API, the command line and `/proc`, so it also measures older releases.

mod backend;
mod broadcast;
mod chat;
mod device;
mod expiry;
mod failover;
mod fill;
mod ledger;
mod pauses;
mod presence;
pub mod rehearsal;
mod restart;
mod results;
pub mod rooms;
mod site;
pub mod storage;
pub mod texts;
pub mod work;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use clap::{ValueEnum, value_parser};

use crate::broker::Setup;
use crate::sweep::bar;
use crate::{lines, variable};
pub use device::consume;
use results::{Results, Subject};
use site::Site;

/// Nothing may expire by itself during a run, and no quota may end it.
const SETTINGS: [(&str, &str); 5] = [
    ("message_expiry_secs", "86400"),
    ("session_expiry_secs", "86400"),
    ("max_session_expiry_secs", "86400"),
    ("msg_max_bytes", "0"),
    ("msg_max_msgs", "0"),
];

/// What to measure.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The broker's binary; `cargo xtask` builds and names it
    #[arg(long, env = "CIQADAMQ_BIN")]
    binary: PathBuf,
    /// Another binary, from version 2.1.0 on, to measure in the same run
    #[arg(long, value_name = "FILE")]
    baseline: Option<PathBuf>,
    /// The baseline skips sizes, and a failover, with more sessions than this
    #[arg(long, value_name = "SESSIONS", default_value_t = 10_000)]
    baseline_max: usize,
    /// Where the results go
    #[arg(long, default_value = ".")]
    out: PathBuf,
    /// Numbers of offline sessions; 300000x3 means 300,000 on three nodes
    #[arg(long, value_delimiter = ',', value_parser = size, default_value = "10000,100000,1000000,300000x3")]
    sessions: Vec<Size>,
    /// Run only these scenarios [default: all]
    #[arg(long, value_enum, value_delimiter = ',')]
    scenarios: Vec<Scenario>,
    /// Private messages in each session's queue
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u16).range(..=500))]
    messages: u16,
    /// Broadcasts at each QoS in `broadcast`. A slow broker gets fewer. All must fit into a queue of 1,000
    #[arg(long, default_value_t = 400, value_parser = value_parser!(u16).range(5..=400))]
    broadcasts: u16,
    /// Additional sessions that end at once in `expiry`, but no more than the size
    #[arg(long, default_value_t = 30_000, value_parser = value_parser!(u32).range(1..))]
    expiring: u32,
    /// Online devices in `failover`; each needs an open file
    #[arg(long, default_value_t = 15_000, value_parser = value_parser!(u32).range(1..))]
    online: u32,
    /// How long the broker must be calm before `memory` reads its size. An idle broker takes a snapshot within 6 s
    #[arg(long, default_value_t = 7)]
    settle_secs: u16,
    /// NAME=VALUE for the environment of both binaries; may be repeated
    #[arg(long, value_parser = variable)]
    env: Vec<(String, String)>,
    /// KEY=VALUE for `[mqtt]`, but not for the baseline's; may be repeated
    #[arg(long, value_parser = variable)]
    mqtt: Vec<(String, String)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Scenario {
    /// Memory, disk and idle CPU time with the private messages queued
    Memory,
    /// A chat's longest wait during scrapes of /metrics
    Scrape,
    /// The cost of a presence query for 1,000 userids
    Presence,
    /// A chat's longest wait and the peak memory during a snapshot
    Snapshot,
    /// The same during a backup
    Backup,
    /// In a cluster, the time and the peak memory while a node catches up from a snapshot
    CatchUp,
    /// The time to restart after a kill, before and after broadcasts
    Restart,
    /// CPU time and memory of a broadcast
    Broadcast,
    /// A chat's longest wait during 100 broadcasts
    Burst,
    /// A chat's longest wait while sessions and messages expire
    Expiry,
    /// Online devices get broadcasts and lose their node, in a cluster of its own
    Failover,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Size {
    sessions: usize,
    nodes: u8,
}

/// A binary to measure.
struct Candidate<'a> {
    name: &'static str,
    binary: &'a Path,
    sessions_max: usize,
    mqtt: &'a [(String, String)],
}

/// Measures, and writes `perf-scale.csv` and `perf-scale.svg`. A failure ends only its own size, but fails the run.
pub async fn run(args: &Args) -> anyhow::Result<()> {
    ensure!(cfg!(target_os = "linux"), "`perf scale` needs Linux");
    // The nodes run in directories of their own.
    let find = |path: &PathBuf| path.canonicalize().with_context(|| format!("cannot find `{}`", path.display()));
    let binary = find(&args.binary)?;
    let baseline = args.baseline.as_ref().map(find).transpose()?;
    let mut candidates =
        vec![Candidate { name: "ciqadamq", binary: &binary, sessions_max: usize::MAX, mqtt: &args.mqtt }];
    if let Some(binary) = &baseline {
        candidates.push(Candidate { name: "baseline", binary, sessions_max: args.baseline_max, mqtt: &[] });
    }
    let plan = plan(args, &candidates);
    let progress = bar(plan.len() as u64)?;
    let mut results = Results::create(&args.out, "perf-scale", progress.clone())?;
    for (candidate, size, is_failover) in plan {
        results.begin(Subject { broker: candidate.name, version: String::new(), size });
        let setup = setup(args, candidate, size, is_failover);
        if let Err(error) = measure(args, &setup, size, is_failover, &mut results).await {
            results.fail(&error);
        }
        results.draw()?;
        progress.inc(1);
    }
    progress.finish_and_clear();
    results.finish()
}

/// The brokers to start, and whether each is for the failover.
fn plan<'a>(args: &Args, candidates: &'a [Candidate<'a>]) -> Vec<(&'a Candidate<'a>, Size, bool)> {
    let mut sizes = Vec::new();
    if args.scenarios.is_empty() || args.scenarios.iter().any(|scenario| *scenario != Scenario::Failover) {
        sizes.extend(args.sessions.iter().map(|size| (*size, false)));
    }
    if args.wants(Scenario::Failover) {
        sizes.push((Size { sessions: args.online as usize, nodes: 3 }, true));
    }
    let mut plan = Vec::new();
    for (size, is_failover) in sizes {
        let fitting = candidates.iter().filter(|candidate| size.sessions <= candidate.sessions_max);
        plan.extend(fitting.map(|candidate| (candidate, size, is_failover)));
    }
    plan
}

fn setup(args: &Args, candidate: &Candidate<'_>, size: Size, is_failover: bool) -> Setup {
    let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
    // An empty variable selects the broker's default. The failover needs real hashes, and the fill needs no pepper.
    let unset: &[_] =
        if is_failover { &[("ARGON2_M_COST", ""), ("ARGON2_T_COST", "")] } else { &[("AUTH_PEPPER", "")] };
    let mut env: Vec<_> = unset.iter().map(owned).collect();
    if is_failover {
        // All nodes need the same one.
        env.push(("AUTH_PEPPER".into(), crate::users::random()));
    }
    env.extend_from_slice(&args.env);
    let is_kept = |(key, _): &&(&str, &str)| candidate.mqtt.iter().all(|(given, _)| given != key);
    let mut mqtt: Vec<_> = SETTINGS.iter().filter(is_kept).map(owned).collect();
    mqtt.extend_from_slice(candidate.mqtt);
    Setup { own: Some(candidate.binary.into()), env, nodes: size.nodes, mqtt: lines(&mqtt), ..Setup::of(0) }
}

async fn measure(
    args: &Args,
    setup: &Setup,
    size: Size,
    is_failover: bool,
    results: &mut Results,
) -> anyhow::Result<()> {
    let mut site = Site::start(setup, size.sessions, site::userid, results).await?;
    let outcome = if is_failover {
        failover::measure(&mut site, results).await
    } else {
        measure_offline(args, &mut site, results).await
    };
    outcome.inspect_err(|_| results.print(&site.broker.last_log_lines()))
}

/// The order keeps each scenario from disturbing the later ones: broadcasts come after all that should not see them.
async fn measure_offline(args: &Args, site: &mut Site, results: &mut Results) -> anyhow::Result<()> {
    let sessions_per_sec = fill::create_sessions(site, results).await?;
    fill::queue_messages(site, args.messages, results).await?;
    if args.wants(Scenario::Memory) {
        fill::measure_size(site, Duration::from_secs(args.settle_secs.into()), results).await?;
    }
    let with_chat = [Scenario::Scrape, Scenario::Snapshot, Scenario::Backup, Scenario::Burst, Scenario::Expiry];
    if with_chat.into_iter().any(|scenario| args.wants(scenario)) {
        pauses::quiet(site, results).await?;
    }
    if args.wants(Scenario::Scrape) {
        pauses::scrape(site, results).await?;
    }
    if args.wants(Scenario::Presence) {
        presence::measure(site, results).await?;
    }
    if args.wants(Scenario::Snapshot) {
        pauses::snapshot(site, results).await?;
    }
    if args.wants(Scenario::Backup) {
        pauses::backup(site, results).await?;
    }
    if args.wants(Scenario::CatchUp) && site.nodes() >= 3 {
        restart::catch_up(site, results).await?;
    }
    if args.wants(Scenario::Restart) {
        restart::measure(site, "before_broadcasts_s", results).await?;
    }
    let mut broadcasts = 0;
    if args.wants(Scenario::Broadcast) {
        broadcasts += broadcast::measure_cost(site, args.broadcasts.into(), results).await?;
    }
    if args.wants(Scenario::Burst) || args.wants(Scenario::Restart) {
        broadcasts += broadcast::burst(site, results).await?;
    }
    if args.wants(Scenario::Restart) {
        restart::measure(site, "after_broadcasts_s", results).await?;
    }
    fill::check_queue(site, args.messages.into(), broadcasts, results).await?;
    if args.wants(Scenario::Expiry) {
        expiry::measure(site, site.sessions.min(args.expiring as usize), sessions_per_sec, results).await?;
    }
    Ok(())
}

impl Args {
    fn wants(&self, scenario: Scenario) -> bool {
        self.scenarios.is_empty() || self.scenarios.contains(&scenario)
    }
}

fn size(text: &str) -> Result<Size, String> {
    let (sessions, nodes) = text.split_once('x').unwrap_or((text, "1"));
    let sessions = sessions.parse().ok().filter(|sessions| *sessions > 0);
    let nodes = nodes.parse().ok().filter(|nodes| (1..=9).contains(nodes));
    match (sessions, nodes) {
        (Some(sessions), Some(nodes)) => Ok(Size { sessions, nodes }),
        _ => Err("write SESSIONS or SESSIONSxNODES, with at least one session and 1 to 9 nodes".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_has_sessions_and_may_have_nodes() {
        assert_eq!(size("10000"), Ok(Size { sessions: 10_000, nodes: 1 }));
        assert_eq!(size("300000x3"), Ok(Size { sessions: 300_000, nodes: 3 }));
        for text in ["", "0", "x3", "5x", "5x0", "5x10", "1e6"] {
            assert!(size(text).is_err(), "{text}");
        }
    }
}
