//! `cargo xtask perf`: the benchmarks. Most build an optimised broker and hand over to the load generator.
//!
//! The load generator, `ciqadamq-perf`, is a separate workspace, so that its chart libraries cannot change the broker's
//! dependencies.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context as _, bail};

use crate::cargo::{binary_in, broker_binary, build_benchmark_broker, cargo, execute, target_directory};
use crate::{kafka, rabbitmq, tools};

/// A benchmark, or the options of the default one.
#[derive(Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true, disable_help_subcommand = true)]
#[command(subcommand_value_name = "BENCHMARK", subcommand_help_heading = "Benchmarks")]
#[command(after_help = "`cargo xtask perf BENCHMARK --help` lists the options of a benchmark.")]
pub struct Args {
    #[command(subcommand)]
    benchmark: Option<Benchmark>,
    /// Options of `deliveries`, which runs if no benchmark is named
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    options: Vec<OsString>,
}

#[derive(Debug, clap::Subcommand)]
enum Benchmark {
    /// Throughput, latency and CPU time, alone or beside other brokers (the default)
    Deliveries(Forwarded),
    /// The latency, cost and highest rate of a text's whole path through an HTTP backend
    Texts(Forwarded),
    /// CPU time and memory for growing numbers of clients, idle and with messages
    Resources(Forwarded),
    /// The time to connect and to subscribe on a cluster, and the cost of idle nodes
    Connects(Forwarded),
    /// Latencies beside silent sockets, password guesses and a stalled subscriber
    Storms(Forwarded),
    /// Broadcasts, pauses, memory, restarts and a failover with up to a million sessions
    Scale(Forwarded),
    /// Memory, logins, broadcasts and pauses with up to a million online connections
    Million(Forwarded),
    /// Delays and losses of a chat service during worker outages, floods and a failover
    Rehearsal(Forwarded),
    /// The cost of one message for a list of users, beside a publish for each of them
    Rooms(Forwarded),
    /// The rates of work queues and idempotency keys, beside plain groups and NATS JetStream
    Work(Forwarded),
    /// What an absence, a lost disk and a purge cost with 5 GB on each of three nodes
    Storage(Forwarded),
    /// Latencies, a burst and the failover on three distant nodes with slow disks
    Zones(Forwarded),
    /// Losses and memory over minutes, with many clients at the highest sustained rate
    Soak(Forwarded),
    /// The speed of the RabbitMQ import, and the cost of an imported user
    Rabbitmq(rabbitmq::Measure),
    /// The CPU time per message between MQTT devices and an AMQP backend, beside RabbitMQ
    Amqp(rabbitmq::MeasureAmqp),
    /// The time for 1,000 logins through a slow HTTP service, beside RabbitMQ
    AuthHttp(rabbitmq::Server),
    /// The rate and CPU time of both Kafka bridges on librdkafka's mock
    Kafka(kafka::Measure),
    /// Where the broker's CPU time goes under a workload
    Flamegraph(Forwarded),
}

/// The options of a benchmark that another program parses. That program also answers `--help`.
#[derive(Debug, clap::Args)]
#[command(disable_help_flag = true)]
struct Forwarded {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    options: Vec<OsString>,
}

/// Runs one benchmark.
pub fn run(args: &Args) -> anyhow::Result<()> {
    let Some(benchmark) = &args.benchmark else {
        refuse_unknown_benchmark(&args.options)?;
        return run_load_generator("deliveries", &args.options);
    };
    match benchmark {
        Benchmark::Deliveries(args) => run_load_generator("deliveries", &args.options),
        Benchmark::Texts(args) => run_load_generator("texts", &args.options),
        Benchmark::Resources(args) => run_load_generator("resources", &args.options),
        Benchmark::Connects(args) => run_load_generator("connects", &args.options),
        Benchmark::Storms(args) => run_load_generator("storms", &args.options),
        Benchmark::Scale(args) => run_load_generator("scale", &args.options),
        Benchmark::Million(args) => run_million(&args.options),
        Benchmark::Rehearsal(args) => run_load_generator("rehearsal", &args.options),
        Benchmark::Rooms(args) => run_load_generator("rooms", &args.options),
        Benchmark::Work(args) => run_load_generator("work", &args.options),
        Benchmark::Storage(args) => run_load_generator("storage", &args.options),
        Benchmark::Zones(args) => run_load_generator("zones", &args.options),
        Benchmark::Soak(args) => run_load_generator("soak", &args.options),
        Benchmark::Rabbitmq(args) => rabbitmq::measure(args),
        Benchmark::Amqp(args) => rabbitmq::measure_amqp(args),
        Benchmark::AuthHttp(server) => rabbitmq::measure_auth_http(server),
        Benchmark::Kafka(args) => kafka::measure(args),
        Benchmark::Flamegraph(args) => run_load_generator("flamegraph", &args.options),
    }
}

/// A mistyped name counts as an option, which the load generator would refuse only after minutes of building.
fn refuse_unknown_benchmark(options: &[OsString]) -> anyhow::Result<()> {
    match options.first().map(|first| first.to_string_lossy()) {
        Some(name) if !name.starts_with('-') => bail!("`{name}` is no benchmark; `cargo xtask perf --help` lists them"),
        _ => Ok(()),
    }
}

/// Builds the broker only if the benchmark starts it and no binary is given.
fn run_load_generator(benchmark: &str, options: &[OsString]) -> anyhow::Result<()> {
    let is_flamegraph = benchmark == "flamegraph";
    let mut measure = cargo(&["run", "--quiet", "--release", "--locked"])?;
    measure.args(package()?).args(["--", benchmark]).args(options);
    if is_flamegraph && !options.iter().any(|arg| arg == "--help" || arg == "-h") {
        let inferno = tools::INFERNO.provide()?.parent().map(PathBuf::from);
        let path = std::env::var_os("PATH").unwrap_or_default();
        measure.env("PATH", std::env::join_paths(inferno.into_iter().chain(std::env::split_paths(&path)))?);
    }
    if needs_broker(options) && std::env::var_os("CIQADAMQ_BIN").is_none() {
        let counts_instructions = options.iter().any(|arg| arg == "--instructions");
        measure.env("CIQADAMQ_BIN", if counts_instructions { build_with_symbols() } else { build(is_flamegraph) }?);
    }
    execute(&mut measure)
}

/// Runs the benchmark that has the node in its own process. It shares the optimised crates with the other measurements.
fn run_million(options: &[OsString]) -> anyhow::Result<()> {
    let mut measure = cargo(&["run", "--locked", "--release", "--package=ciqadamq"])?;
    execute(measure.args(["--example=million", "--"]).args(options))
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
    binary_in("profiling")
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
    use clap::Parser as _;

    use super::*;
    use crate::{Cli, Task};

    fn parse(line: &str) -> Args {
        match Cli::try_parse_from(["xtask", "perf"].into_iter().chain(line.split_whitespace())).unwrap().task {
            Task::Perf(args) => args,
            task => panic!("{task:?}"),
        }
    }

    #[test]
    fn options_without_a_benchmark_belong_to_the_default_one() {
        for line in ["", "--subs 1000 --qos 0,1", "--peer rabbitmq", "--subs 1 --help"] {
            let args = parse(line);
            assert!(args.benchmark.is_none(), "{line}");
            assert_eq!(args.options, Vec::from_iter(line.split_whitespace()));
            refuse_unknown_benchmark(&args.options).unwrap();
        }
    }

    #[test]
    fn a_benchmark_gets_its_options_and_the_request_for_help() {
        let Some(Benchmark::Zones(args)) = parse("zones --help --peer rabbitmq").benchmark else { panic!() };
        assert_eq!(args.options, ["--help", "--peer", "rabbitmq"]);
    }

    #[test]
    fn a_mistyped_benchmark_is_refused() {
        let error = refuse_unknown_benchmark(&parse("zone --runs 1").options).unwrap_err();
        assert!(error.to_string().starts_with("`zone` is no benchmark"), "{error}");
    }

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
