//! `cargo xtask rabbitmq`, `perf rabbitmq`, `perf amqp` and `perf auth-http`: the ignored tests in
//! `tests/tests/e2e/migrations/rabbitmq`, and in the modules `on_rabbitmq` of other areas.

use std::env;
use std::path::{self, PathBuf};
use std::process::Command;

use anyhow::Context as _;

use crate::cargo::{build_benchmark_broker, build_broker, cargo, execute, locate, test_features};
use crate::{lint, tools};

/// Debian's real server script. The wrapper on `PATH` first switches to a user who cannot read the test's directory.
const DEBIAN_SERVER: &str = "/usr/lib/rabbitmq/bin/rabbitmq-server";

/// The options of `cargo xtask rabbitmq`.
#[derive(Debug, clap::Args)]
pub struct Compare {
    #[command(flatten)]
    server: Server,
    /// The rabbitmq-server script of RabbitMQ 3.13, for the cases of that version. Without it they are skipped
    #[arg(long, value_name = "FILE")]
    server_3: Option<PathBuf>,
    /// The seed for the generated users and topics; each run prints its seed
    #[arg(long)]
    seed: Option<u64>,
}

/// The options of `cargo xtask perf rabbitmq`.
#[derive(Debug, clap::Args)]
pub struct Measure {
    /// Users in the large import. The numbers of connections and messages follow from it
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(100..))]
    users: u32,
}

/// The options of `cargo xtask perf amqp`.
#[derive(Debug, clap::Args)]
pub struct MeasureAmqp {
    #[command(flatten)]
    server: Server,
    /// Messages in each direction, for each broker
    #[arg(long, default_value_t = 50_000, value_parser = clap::value_parser!(u32).range(500..))]
    messages: u32,
}

/// Where RabbitMQ is.
#[derive(Debug, clap::Args)]
pub struct Server {
    /// The rabbitmq-server script [default: Debian's, else the one on PATH]
    #[arg(long = "server", value_name = "FILE")]
    script: Option<PathBuf>,
}

impl Server {
    fn find(&self) -> anyhow::Result<PathBuf> {
        let debian = Some(PathBuf::from(DEBIAN_SERVER)).filter(|path| path.is_file());
        let script = self.script.clone().or(debian).or_else(|| locate("rabbitmq-server"));
        let script = script.context("install rabbitmq-server from Debian or conda-forge, or name it with --server")?;
        Ok(path::absolute(script)?)
    }
}

/// Compares the broker with a real RabbitMQ, and runs RabbitMQ's management tools and some frameworks against it.
pub fn compare(args: &Compare) -> anyhow::Result<()> {
    let server = args.server.find()?;
    locate("php").context("install php-cli, php-amqp and php-symfony-amqp-messenger from Debian")?;
    let mut tests = e2e_tests(&["rabbitmq::live::", "::on_rabbitmq::", "amqp::libraries::"], false)?;
    tests.env("CIQADAMQ_RABBITMQ", server);
    match &args.server_3 {
        Some(script) => tests.env("CIQADAMQ_RABBITMQ_3", path::absolute(script)?),
        None => tests.args(["--skip", "on_rabbitmq::version_3_"]),
    };
    tests.envs(args.seed.map(|seed| ("CIQADAMQ_RABBITMQ_SEED", seed.to_string())));
    let clients =
        [tools::AMQP_PYTHON, tools::AMQP_MODULES, tools::FRAMEWORK_PYTHON, tools::CELERY_5_5, tools::NEST_MODULES];
    for tool in [tools::AMQPSTORM, tools::OPENBAO, tools::RABBITMQADMIN].into_iter().chain(clients) {
        tests.env(tool.variable, tool.provide()?);
    }
    lint::framework_types()?;
    execute(&mut tests)
}

/// Measures the import, and the cost of an imported user.
pub fn measure(args: &Measure) -> anyhow::Result<()> {
    let mut test = e2e_tests(&["rabbitmq::benchmark::import_"], true)?;
    execute(test.env("CIQADAMQ_RABBITMQ_USERS", args.users.to_string()))
}

/// Measures both brokers with an AMQP backend.
pub fn measure_amqp(args: &MeasureAmqp) -> anyhow::Result<()> {
    let server = args.server.find()?;
    let mut test = e2e_tests(&["rabbitmq::benchmark::amqp::"], true)?;
    execute(test.env("CIQADAMQ_RABBITMQ", server).env("CIQADAMQ_AMQP_MESSAGES", args.messages.to_string()))
}

/// Measures both brokers in a storm of logins through a slow HTTP service.
pub fn measure_auth_http(server: &Server) -> anyhow::Result<()> {
    let server = server.find()?;
    execute(e2e_tests(&["rabbitmq::benchmark::auth_http::"], true)?.env("CIQADAMQ_RABBITMQ", server))
}

/// Selects ignored tests too. Builds the broker, unless `CIQADAMQ_BIN` names one.
fn e2e_tests(filters: &[&str], is_benchmark: bool) -> anyhow::Result<Command> {
    let broker = match env::var_os("CIQADAMQ_BIN") {
        Some(broker) => path::absolute(broker)?,
        None if is_benchmark => build_benchmark_broker()?,
        None => build_broker()?,
    };
    e2e_tests_of(broker, filters)
}

/// Runs end-to-end tests, also ignored ones, against this broker, and shows their output.
pub fn e2e_tests_of(broker: PathBuf, filters: &[&str]) -> anyhow::Result<Command> {
    let mut tests = cargo(&["test", "--workspace", "--locked", "--test", "e2e"])?;
    tests.args(test_features()).arg("--");
    tests.args(filters).args(["--include-ignored", "--nocapture", "--test-threads=1"]).env("CIQADAMQ_BIN", broker);
    Ok(tests)
}
