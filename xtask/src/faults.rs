//! `cargo xtask faults`: the fault run, the ordinary week or the promise run of `tests/tests/faults`.

use std::path::{self, Path, PathBuf};
use std::process::{self, Command};

use anyhow::{Context as _, ensure};

use crate::cargo::{build_shipped_broker, cargo, execute, test_features};
use crate::requirements::{EXAMPLE_WEEK_TEST, WEEK_TESTS};
use crate::tools;

const FAULT_TEST: &str = "nothing_that_was_acknowledged_is_lost_";
const PROMISE_TESTS: &str = "promise::";
const PLAIN_PROMISE_TESTS: &str = "promise::on_plain_defaults_";

/// The options of `cargo xtask faults`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Run an ordinary week on one node, on three, and from person to person, instead of faults
    #[arg(long)]
    week: bool,
    /// Run only the week from person to person, with the backend.js of this directory, such as examples/chat
    #[arg(long, value_name = "DIR", requires = "week")]
    example: Option<PathBuf>,
    /// Fail the nodes with MQTT workers, and then the recommended site with examples/chat-http and devices on clients/js, and check that each message arrives in order. The site needs nginx, Node.js, and root on Linux
    #[arg(long, conflicts_with_all = ["week", "round_trip_ms", "mixed_with"])]
    promise: bool,
    /// Run only the promise runs on plain defaults, whose backend declares nothing
    #[arg(long, requires = "promise", conflicts_with = "without")]
    plain: bool,
    /// Leave out a part of the promise, so that the run must fail. Without the client, the devices use the one that the manual of 2.7.0 printed
    #[arg(long, value_name = "PART", requires = "promise", value_parser = ["keys", "work-queue", "client"])]
    without: Option<String>,
    /// How long each run lasts. A week or a promise run finishes its round. A week then waits up to five minutes for an empty list of problems
    #[arg(long, default_value_t = 5)]
    minutes: u64,
    /// The first seed, which decides the routing mode and the order of faults or steps; each run prints its seed [default: any]
    #[arg(long)]
    seed: Option<u64>,
    /// The number of runs, with consecutive seeds
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: u64,
    /// The broker to test; a week needs one with the feature bridge-kafka [default: a build of this one]
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// Put this round trip between the nodes, in milliseconds. It needs root on Linux
    #[arg(long, value_name = "MS", conflicts_with = "week")]
    round_trip_ms: Option<u16>,
    /// Run one or two nodes, which the seed chooses, with this binary of an earlier release
    #[arg(long, value_name = "FILE", conflicts_with = "week")]
    mixed_with: Option<PathBuf>,
    /// Build with optimisation
    #[arg(long)]
    release: bool,
}

/// Runs the tests with their output for each seed, and names the seeds that have failed.
pub fn run(args: &Args) -> anyhow::Result<()> {
    let broker = match &args.binary {
        Some(binary) => existing(binary)?,
        None => build_shipped_broker(args.release)?,
    };
    let mut command = test_command(args, &broker)?;
    let first = args.seed.unwrap_or_else(|| process::id().into());
    let mut failed = Vec::new();
    for seed in (0..args.seeds).map(|offset| first.wrapping_add(offset)) {
        if let Err(error) = execute(command.env("CIQADAMQ_FAULTS_SEED", seed.to_string())) {
            eprintln!("seed {seed}: {error:#}");
            failed.push(seed);
        }
    }
    ensure!(failed.is_empty(), "these seeds have failed: {failed:?}");
    Ok(())
}

fn existing(file: &Path) -> anyhow::Result<PathBuf> {
    ensure!(file.is_file(), "{} is not a file", file.display());
    Ok(path::absolute(file)?)
}

fn test_command(args: &Args, broker: &Path) -> anyhow::Result<Command> {
    let mut command = cargo(&["test", "--workspace", "--locked", "--test", "faults"])?;
    command.args(test_features()).args(args.release.then_some("--release"));
    let tests = match (args.week, &args.example) {
        (false, _) if args.plain => PLAIN_PROMISE_TESTS,
        (false, _) if args.promise => PROMISE_TESTS,
        (false, _) => FAULT_TEST,
        (true, None) => WEEK_TESTS,
        (true, Some(_)) => EXAMPLE_WEEK_TEST,
    };
    command.args(["--", "--nocapture", "--test-threads=1", tests]);
    if args.week {
        for tool in [tools::KAFKA_CLIENT, tools::MQTT_JS] {
            command.env(tool.variable, tool.provide()?);
        }
    }
    if args.promise && !args.plain {
        for tool in [tools::CHAT_PYTHON, tools::CLIENT_MODULES] {
            command.env(tool.variable, tool.provide()?);
        }
    }
    if let Some(dir) = &args.example {
        existing(&dir.join("backend.js"))?;
        command.env("CIQADAMQ_FAULTS_EXAMPLE", path::absolute(dir)?);
    }
    command.envs(args.without.as_ref().map(|part| ("CIQADAMQ_FAULTS_WITHOUT", part)));
    command.envs(args.round_trip_ms.map(|ms| ("CIQADAMQ_FAULTS_ROUND_TRIP_MS", ms.to_string())));
    if let Some(binary) = &args.mixed_with {
        command.env("CIQADAMQ_FAULTS_MIXED_BIN", existing(binary)?);
    }
    let secs = args.minutes.checked_mul(60).context("that is too long")?;
    command.env("CIQADAMQ_BIN", broker).env("CIQADAMQ_FAULTS_SECS", secs.to_string());
    Ok(command)
}
