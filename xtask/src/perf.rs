//! `cargo xtask perf`, `perf-resources`, `perf-connects`, `perf-soak`, `flamegraph`: builds the broker optimised and hands over to `ciqadamq-perf`.
//!
//! `ciqadamq-perf` is a separate workspace, so that its chart libraries cannot change the broker's dependencies.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::Command;

use anyhow::Context as _;

use crate::cargo::{broker_binary, build_benchmark_broker, cargo, execute, target_directory};
use crate::tools;

/// All arguments are passed to the measurement; `--help` lists them.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Arguments of the measurement
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    rest: Vec<OsString>,
}

/// Runs a measurement. Builds the broker only if the measurement starts it and no binary is given.
pub fn run(task: &str, args: &Args) -> anyhow::Result<()> {
    let mut measure = cargo(&["run", "--quiet", "--release", "--locked"])?;
    measure.args(package()?).args(["--", task]).args(&args.rest);
    if task == "flamegraph" && !args.rest.iter().any(|arg| arg == "--help" || arg == "-h") {
        let inferno = tools::INFERNO.provide()?.parent().map(PathBuf::from);
        let path = std::env::var_os("PATH").unwrap_or_default();
        measure.env("PATH", std::env::join_paths(inferno.into_iter().chain(std::env::split_paths(&path)))?);
    }
    if needs_broker(&args.rest) && std::env::var_os("CIQADAMQ_BIN").is_none() {
        let counts_instructions = args.rest.iter().any(|arg| arg == "--instructions");
        measure
            .env("CIQADAMQ_BIN", if counts_instructions { build_with_symbols() } else { build(task == "flamegraph") }?);
    }
    execute(&mut measure)
}

/// Runs the benchmark that has the node in its own process. It shares the optimised crates with the other measurements.
pub fn run_million(args: &Args) -> anyhow::Result<()> {
    let mut measure = cargo(&["run", "--locked", "--profile=benchmark", "--package=ciqadamq"])?;
    execute(measure.args(["--example=million", "--"]).args(&args.rest))
}

/// The command that builds and runs the load generator's own tests, which measure the development broker.
pub fn tests() -> anyhow::Result<Command> {
    let mut tests = cargo(&["test", "--locked"])?;
    tests.args(package()?).env("CIQADAMQ_BIN", broker_binary(false)?);
    Ok(tests)
}

/// The cargo arguments that select `ciqadamq-perf`. It builds into `target/perf`, so that there is only one `target`
/// directory.
pub fn package() -> anyhow::Result<[OsString; 4]> {
    let target = target_directory()?.join("perf");
    Ok(["--manifest-path".into(), "perf/Cargo.toml".into(), "--target-dir".into(), target.into()])
}

fn needs_broker(args: &[OsString]) -> bool {
    let words = || args.iter().filter_map(|arg| arg.to_str()).flat_map(|arg| arg.splitn(2, '='));
    let given = |flag| words().any(|word| word == flag);
    // This peer is our own broker with another setting.
    let own_peer = words().zip(words().skip(1)).any(|pair| pair == ("--peer", "own-nodelay"));
    (own_peer || !given("--only-peers")) && !["--binary", "--help", "-h"].into_iter().any(given)
}

/// Builds the optimised broker with the symbols that callgrind needs.
fn build_with_symbols() -> anyhow::Result<PathBuf> {
    eprintln!("building ciqadamq with names, which takes many minutes the first time");
    execute(&mut cargo(&["build", "--profile", "profiling", "--package", "ciqadamq"])?)?;
    Ok(target_directory()?.join("profiling/ciqadamq"))
}

/// Builds the optimised broker. With `for_profile`, it gets symbols and frame pointers, and a target directory of its
/// own.
fn build(for_profile: bool) -> anyhow::Result<PathBuf> {
    let name = format!("ciqadamq{}", std::env::consts::EXE_SUFFIX);
    let target = target_directory()?;
    if !for_profile {
        return build_benchmark_broker();
    }
    eprintln!("building ciqadamq with names and frame pointers, which takes many minutes the first time");
    let dir = target.join("flamegraph");
    let mut build = cargo(&["build", "--profile", "profiling", "--package", "ciqadamq", "--target-dir"])?;
    execute(build.arg(&dir).env("RUSTFLAGS", "-C force-frame-pointers=yes")).context("flame graph build")?;
    Ok(dir.join("profiling").join(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_broker_is_built_only_when_the_measurement_starts_it() {
        for (line, expected) in [
            ("", true),
            ("--external host:1883", true),
            ("--external host:1883 --only-peers", false),
            ("--only-peers --peer mosquitto", false),
            ("--only-peers --peer own-nodelay", true),
            ("--only-peers --peer=own-nodelay", true),
            ("--binary=broker --peer own-nodelay", false),
            ("--help", false),
        ] {
            let args: Vec<OsString> = line.split_whitespace().map(Into::into).collect();
            assert_eq!(needs_broker(&args), expected, "{line}");
        }
    }
}
