//! `cargo xtask simulate`: the session log's simulation.
//!
//! It needs tokio's simulated clock, which the broker must not have, so it is a build of its own.

use std::process::Command;

use crate::cargo::{cargo, execute};

const TARGET: [&str; 4] = ["--locked", "--package=ciqadamq-session-log", "--features=simulation", "--test=simulation"];

/// What to run.
#[derive(Debug, Default, clap::Args)]
pub struct Args {
    /// Run only this seed, or start at it
    #[arg(long)]
    seed: Option<u64>,
    /// The number of seeds [default: 400, or 1 with --seed]
    #[arg(long)]
    seeds: Option<u64>,
}

/// Builds and runs it.
pub fn run(args: &Args) -> anyhow::Result<()> {
    let mut tests = command("test")?;
    if args.seed.is_some() || args.seeds.is_some() {
        tests.arg("faulty_nodes_do_no_harm");
    }
    tests.envs(args.seed.map(|seed| ("SIM_SEED", seed.to_string())));
    tests.envs(args.seeds.map(|seeds| ("SIM_SEEDS", seeds.to_string())));
    execute(&mut tests)
}

/// Runs clippy on the code that only the simulation compiles.
pub fn lint() -> anyhow::Result<()> {
    execute(command("clippy")?.args(["--", "-D", "warnings"]))
}

fn command(subcommand: &str) -> anyhow::Result<Command> {
    let mut command = cargo(&[subcommand, "--profile=simulation"])?;
    command.args(TARGET);
    Ok(command)
}
