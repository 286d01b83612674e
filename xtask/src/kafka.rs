//! `cargo xtask perf kafka`: the benchmark in `tests/tests/e2e/process/official_plugins/kafka`.

use std::path::{self, PathBuf};

use crate::cargo::{broker_binary, cargo, execute};
use crate::{rabbitmq, tools};

/// The options of `cargo xtask perf kafka`.
#[derive(Debug, clap::Args)]
pub struct Measure {
    /// A broker with the feature bridge-kafka [default: an optimised build of this one]
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// Another such broker, which is measured in turn with the first
    #[arg(long, value_name = "FILE")]
    baseline: Option<PathBuf>,
    /// Messages in each direction, for each broker and round
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(1000..=200_000))]
    messages: u32,
}

/// Measures the rate and the CPU time of both directions.
pub fn measure(args: &Measure) -> anyhow::Result<()> {
    let broker = args.binary.as_ref().map_or_else(build, |binary| Ok(path::absolute(binary)?))?;
    let mut test = rabbitmq::e2e_tests_of(broker, &["official_plugins::kafka::benchmark::"])?;
    test.env(tools::KAFKA_CLIENT.variable, tools::KAFKA_CLIENT.provide()?);
    if let Some(baseline) = &args.baseline {
        test.env("CIQADAMQ_KAFKA_BASELINE", path::absolute(baseline)?);
    }
    execute(test.env("CIQADAMQ_KAFKA_MESSAGES", args.messages.to_string()))
}

fn build() -> anyhow::Result<PathBuf> {
    eprintln!("building ciqadamq with optimisation and Kafka, which takes many minutes the first time");
    execute(&mut cargo(&["build", "--package=ciqadamq", "--locked", "--release", "--features=bridge-kafka"])?)?;
    broker_binary(true)
}
