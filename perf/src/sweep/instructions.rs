//! `cargo xtask perf --instructions`: instructions and allocations per delivery and per connect, counted by callgrind.

use std::ffi::OsString;
use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::Context as _;
use indicatif::ProgressBar;

use super::{Args, bar};
use crate::broker::{Broker, Kind, Setup};
use crate::load::{Clients, Fleet, Outcome, Phase};
use crate::mqtt::Session;
use crate::table;

const SUBSCRIBERS: usize = 200;
/// Messages that fill the caches and buffers before the count starts.
const WARM_UP: u64 = 500;
/// The clients whose connects are counted. They follow the subscribers.
const CONNECTS: usize = 1000;
const CASES: [(&str, Work, Session, u8); 4] = [
    ("qos0", Work::Deliveries, Session::Clean, 0),
    ("clean-qos1", Work::Deliveries, Session::Clean, 1),
    ("persistent-qos1", Work::Deliveries, Session::Persistent, 1),
    ("connect", Work::Connects, Session::Clean, 1),
];
/// jemalloc's entry points, as the broker links them.
const ALLOCATORS: [&str; 5] = ["_rjem_malloc", "_rjem_mallocx", "_rjem_calloc", "_rjem_realloc", "_rjem_rallocx"];
const HEAD: [&str; 5] = ["broker", "case", "round", "instructions", "allocations"];

/// What is counted.
#[derive(Clone, Copy)]
enum Work {
    Deliveries,
    /// Logins, each with one subscription.
    Connects,
}

#[derive(Debug, PartialEq, Eq)]
struct Counts {
    instructions: u64,
    /// `None` for a binary without symbols.
    allocations: Option<u64>,
}

/// Writes `perf-instructions.csv`, and the last profile of each broker and case for `callgrind_annotate`.
pub async fn run(args: &Args) -> anyhow::Result<()> {
    anyhow::ensure!(args.common.nodes == 1, "--instructions counts one node");
    let own = args.common.binary.as_deref().context("--binary is needed")?;
    let baseline = args.baseline.as_deref().map(|binary| ("baseline", binary));
    let brokers: Vec<_> = [("ciqadamq", own)].into_iter().chain(baseline).collect();
    let progress = bar((args.rounds * CASES.len() * brokers.len()) as u64)?;
    let mut rows = Vec::new();
    for round in 1..=args.rounds {
        for (case, work, session, qos) in CASES {
            for (name, binary) in &brokers {
                progress.set_prefix(format!("{name}, {case}"));
                let clients = Clients { session, ..args.common.clients(qos) };
                let (profile, times) = profile(args, binary, work, clients, &progress).await?;
                fs::write(args.common.result(&format!("callgrind.{name}.{case}"))?, &profile)?;
                let counts = parse(&profile).context("callgrind's profile has no total")?;
                let instructions = (counts.instructions / times).to_string();
                let allocations = table::number(counts.allocations.map(|count| count as f64 / times as f64));
                let known = if allocations.is_empty() { "unknown" } else { &allocations };
                progress.suspend(|| println!("{name}, {case}: {instructions} instructions and {known} allocations"));
                rows.push(vec![(*name).into(), case.into(), round.to_string(), instructions, allocations]);
                progress.inc(1);
            }
        }
    }
    progress.finish_and_clear();
    table::write(&args.common.result("perf-instructions.csv")?, &HEAD, &rows)
}

/// Returns callgrind's profile of some work, and the number of its deliveries or connects.
async fn profile(
    args: &Args,
    binary: &Path,
    work: Work,
    clients: Clients,
    progress: &ProgressBar,
) -> anyhow::Result<(String, u64)> {
    let wrapper = [
        "valgrind",
        "--tool=callgrind",
        "--instr-atstart=no",
        "--compress-strings=no",
        "--fair-sched=yes",
        "--callgrind-out-file=profile",
    ];
    let size = match work {
        Work::Deliveries => SUBSCRIBERS,
        Work::Connects => SUBSCRIBERS + CONNECTS,
    };
    let setup = Setup {
        own: Some(std::path::absolute(binary)?),
        wrapper: wrapper.map(OsString::from).into(),
        ..args.common.setup(size)
    };
    let broker = Broker::start(Kind::Own, &setup).await?;
    let mut fleet = Fleet::new(&broker.listeners, &broker.users, clients)?;
    fleet.grow(SUBSCRIBERS, progress).await?;
    let pid = *broker.pids().first().context("the broker has ended")?;
    let phase = |messages| Phase {
        messages,
        payload: args.payload,
        qos: clients.qos,
        rate: 0,
        publishers: args.publishers,
        limit: None,
    };
    control(pid, &["instrumentation", "on"])?;
    fleet.publish(&phase(WARM_UP), progress).await?;
    control(pid, &["zero"])?;
    let times = match work {
        Work::Deliveries => {
            let Outcome { delivered, expected, .. } = fleet.publish(&phase(args.msgs), progress).await?;
            anyhow::ensure!(
                delivered > 0 && delivered == expected,
                "{delivered} of {expected} messages were delivered"
            );
            delivered
        }
        Work::Connects => fleet.grow(size, progress).await.map(|()| CONNECTS as u64)?,
    };
    control(pid, &["dump"])?;
    let profile = fs::read_to_string(broker.node_dir(0).join("profile.1")).context("callgrind wrote no profile")?;
    Ok((profile, times))
}

/// Sends callgrind a monitor command, and waits until it has run.
fn control(pid: u32, command: &[&str]) -> anyhow::Result<()> {
    let output = Command::new("vgdb").arg(format!("--pid={pid}")).args(command).output();
    let output = output.context("`vgdb` cannot be started; install valgrind")?;
    anyhow::ensure!(output.status.success(), "`vgdb` failed: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

fn parse(profile: &str) -> Option<Counts> {
    let first_number = |text: &str| text.split_whitespace().next()?.parse::<u64>().ok();
    let (mut instructions, mut allocations) = (None, None);
    let (mut caller, mut callee) = ("", "");
    for line in profile.lines() {
        match line.split_once(['=', ':']) {
            Some(("summary", total)) => instructions = first_number(total),
            Some(("fn", name)) => caller = name,
            Some(("cfn", name)) => callee = name,
            Some(("calls", count)) if ALLOCATORS.contains(&callee) && !caller.starts_with("_rjem_") => {
                *allocations.get_or_insert(0) += first_number(count)?;
            }
            _ => {}
        }
    }
    Some(Counts { instructions: instructions?, allocations })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn allocations_are_the_calls_into_the_allocator_from_outside() {
        let profile = "events: Ir\nsummary: 900\n\
                       fn=a::b\n0 10\ncfn=_rjem_malloc\ncalls=3 0\n0 60\ncfn=memcpy\ncalls=7 0\n0 20\n\
                       fn=c\ncfn=_rjem_realloc\ncalls=2 0\n0 80\n\
                       fn=_rjem_realloc\ncfn=_rjem_malloc\ncalls=1 0\n0 20\n";
        assert_eq!(parse(profile), Some(Counts { instructions: 900, allocations: Some(5) }));
        assert_eq!(parse("summary: 900\nfn=0x01\n"), Some(Counts { instructions: 900, allocations: None }));
        assert_eq!(parse(""), None);
    }
}
