//! `cargo xtask simulate`: the simulations of the session log and the user directory.
//!
//! They need tokio's simulated clock and seeded scheduler, which the broker must not have, so they are a build of their own.

use std::env;
use std::process::Command;

use crate::cargo::{cargo, execute};

/// The packages that have a simulation.
pub const PACKAGES: [&str; 2] = ["ciqadamq-session-log", "ciqadamq-user-store"];

const TARGET: [&str; 4] = ["--locked", "--no-default-features", "--features=simulation", "--test=simulation"];

/// What to run.
#[derive(Debug, Default, clap::Args)]
pub struct Args {
    /// Run only this seed, or start at it
    #[arg(long)]
    seed: Option<u64>,
    /// The number of seeds for each group [default: 400 for sessions and 72 for users, or 1 with --seed]
    #[arg(long)]
    seeds: Option<u64>,
}

/// Builds and runs the simulations.
pub fn run(args: &Args) -> anyhow::Result<()> {
    let mut tests = tests()?;
    tests.arg("--no-fail-fast");
    if args.seed.is_some() || args.seeds.is_some() {
        tests.arg("faulty_nodes_do_no_harm");
    }
    tests.envs(args.seed.map(|seed| ("SIM_SEED", seed.to_string())));
    tests.envs(args.seeds.map(|seeds| ("SIM_SEEDS", seeds.to_string())));
    execute(&mut tests)
}

/// The command that builds and runs the simulations.
pub fn tests() -> anyhow::Result<Command> {
    command("test")
}

/// Runs clippy on the code that only the simulation compiles.
pub fn lint() -> anyhow::Result<()> {
    execute(command("clippy")?.args(["--", "-D", "warnings"]))
}

fn command(subcommand: &str) -> anyhow::Result<Command> {
    let mut command = cargo(&[subcommand, "--profile=simulation"])?;
    command.args(PACKAGES.map(|name| format!("--package={name}"))).args(TARGET);
    let mut flags = env::var_os("RUSTFLAGS").unwrap_or_default();
    flags.push(" --cfg tokio_unstable");
    command.env("RUSTFLAGS", flags);
    Ok(command)
}
