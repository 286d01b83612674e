//! `cargo xtask test`: builds the tests that are asked for, and runs them.

use std::env;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Context as _, ensure};

use crate::cargo::{broker_binary, cargo, execute, is_there, target_directory};
use crate::checks::Checks;
use crate::requirements::{KAFKA_TESTS, Setup};
use crate::targets::Selection;
use crate::{fuzz, perf, simulate};

/// Ignored tests that check nothing: entry points of child processes, and benchmarks.
const NOT_CHECKS: [&str; 6] = [
    "rabbitmq::live::",
    "rabbitmq::benchmark::",
    "::process_that_",
    "alone::throughput",
    "concurrency::throughput",
    "faulty_node::measurement::",
];

/// The end-to-end modules of the quick tier. Their tests start one broker, need no other program and wait for no timeout.
const QUICK_E2E: &[&str] = &["main_job::", "access_rule::", "credentials::", "qos::", "withdrawal::"];

/// What to run.
#[derive(Debug, Default, clap::Args)]
pub struct Args {
    /// Run only the unit tests and the basic end-to-end tests
    #[arg(long, conflicts_with_all = ["long", "package", "filter"])]
    quick: bool,
    /// Run the long checks, one at a time, instead of the other tests
    #[arg(long)]
    long: bool,
    /// Also run lint, the API check and each fuzz target for ten seconds, as CI does
    #[arg(long, conflicts_with_all = ["quick", "long", "package", "filter"])]
    with_checks: bool,
    /// Only the tests of this package; the prefix `ciqadamq-` is optional
    #[arg(long, short)]
    package: Option<String>,
    /// Only tests whose names contain one of these
    filter: Vec<String>,
}

/// Builds and runs them.
pub fn run(args: &Args) -> anyhow::Result<()> {
    if args.quick {
        return quick();
    }
    if args.package.is_some() || !args.filter.is_empty() {
        let selection = Selection::matching(args.package.as_deref(), &args.filter)?;
        return Built::some(selection, &args.filter, args.long)?.run();
    }
    if args.long { Built::all(true)?.run() } else { everything(args.with_checks) }
}

/// Runs all tests but the long ones. A failed step does not hide the others.
pub fn everything(with_checks: bool) -> anyhow::Result<()> {
    // Asked for before the build, which may replace the file.
    let program = env::current_exe().context("this program has no name")?;
    let tests = Built::all(false)?;
    let checks = with_checks.then(|| Checks::start(program)).transpose()?;
    let mut steps = vec![("tests", tests.run()), ("benchmark and documentation tests", run_perf_and_doc_tests())];
    if let Some(checks) = checks {
        steps.push(("checks", checks.finish()));
        // Last, because the fuzzers' time limits need a processor.
        steps.push(("fuzz", fuzz::run(&fuzz::Args::short())));
    } else {
        steps.push(("simulation", simulate::run(&simulate::Args::default())));
    }
    let failures: Vec<_> =
        steps.into_iter().filter_map(|(name, outcome)| Some(format!("{name}: {:#}", outcome.err()?))).collect();
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

fn quick() -> anyhow::Result<()> {
    let units = Built::some(Selection::units(), &[], false)?.run();
    let modules: Vec<String> = QUICK_E2E.iter().map(ToString::to_string).collect();
    units.and(Built::some(Selection::e2e(), &modules, false)?.run())
}

/// Runs the tests that the main runner does not cover. The broker must be built.
fn run_perf_and_doc_tests() -> anyhow::Result<()> {
    // The load generator is a workspace of its own; its tests measure the same broker.
    let mut measured = cargo(&["test", "--locked"])?;
    let measured = execute(measured.args(perf::package()?).env("CIQADAMQ_BIN", broker_binary(false)?));
    // nextest does not know documentation tests.
    let documented = execute(&mut cargo(&["test", "--workspace", "--locked", "--no-fail-fast", "--doc"])?);
    measured.and(documented)
}

/// The tests are built. From here on they leave cargo's lock to others.
pub struct Built {
    broker: PathBuf,
    selection: Selection,
    filter: Vec<String>,
    long: bool,
    setup: Setup,
    /// what cargo-nextest has to know; `None` where there is none
    nextest: Option<Described>,
}

/// The packages, and the test binaries, as files.
struct Described {
    packages: PathBuf,
    binaries: PathBuf,
}

impl Built {
    /// Builds the broker and all tests. The requirements come first, so that a missing one is reported at once.
    pub fn all(long: bool) -> anyhow::Result<Self> {
        let setup = Setup::prepare(long)?;
        let selection = Selection::all();
        build(&selection)?;
        let needs_kafka = long && !setup.skipped().any(|tests| tests == KAFKA_TESTS);
        Self::new(selection, &[], long, setup, needs_kafka)
    }

    /// Builds some test binaries, and installs only the tools of the tests that match `filter`.
    fn some(selection: Selection, filter: &[String], long: bool) -> anyhow::Result<Self> {
        build(&selection)?;
        let names = list(&selection, filter, long)?;
        ensure!(!names.is_empty(), "no test matches");
        let setup = Setup::prepare_for(long, &names)?;
        let has_kafka = long && names.iter().any(|name| name.contains(KAFKA_TESTS));
        let needs_kafka = has_kafka && !setup.skipped().any(|tests| tests == KAFKA_TESTS);
        Self::new(selection, filter, long, setup, needs_kafka)
    }

    fn new(
        selection: Selection,
        filter: &[String],
        long: bool,
        setup: Setup,
        needs_kafka: bool,
    ) -> anyhow::Result<Self> {
        let has_nextest = is_there(Command::new("cargo-nextest").args(["nextest", "--version"]));
        let nextest = has_nextest.then(|| Described::new(&selection)).transpose()?;
        if needs_kafka {
            let mut broker = cargo(&["build", "--workspace", "--bins", "--locked"])?;
            execute(broker.args(["--features", "ciqadamq/bridge-kafka"]))?;
        }
        Ok(Self { broker: broker_binary(false)?, selection, filter: filter.into(), long, setup, nextest })
    }

    /// Runs them; a failure of some does not hide the others.
    pub fn run(&self) -> anyhow::Result<()> {
        let tested = execute(&mut self.runner()?);
        self.setup.report();
        tested
    }

    fn runner(&self) -> anyhow::Result<Command> {
        let mut tests;
        if let Some(described) = &self.nextest {
            // Most tests spend their time waiting for brokers. Some long checks measure speed and need an idle machine.
            let threads = if self.long { 1 } else { 2 * std::thread::available_parallelism()?.get() };
            tests = cargo(&["nextest", "run", "--no-fail-fast", "--test-threads", &threads.to_string()])?;
            tests.arg("--cargo-metadata").arg(&described.packages);
            tests.arg("--binaries-metadata").arg(&described.binaries).arg("--");
        } else {
            eprintln!("cargo-nextest is not installed: running cargo test");
            tests = cargo(&["test", "--locked", "--no-fail-fast"])?;
            tests.args(&self.selection.args).arg("--").args(self.long.then_some("--test-threads=1"));
        }
        // Both runners accept these arguments after `--`.
        let skip = |name| ["--skip", name];
        tests.args(&self.filter).args(self.setup.skipped().flat_map(skip));
        if self.long {
            tests.arg("--ignored").args(NOT_CHECKS.into_iter().flat_map(skip));
            if env::var_os("CIQADAMQ_OLD_BIN").is_none() {
                eprintln!("CIQADAMQ_OLD_BIN does not name a released binary: skipping the mixed-cluster test");
                tests.args(skip("migration::mixed_cluster_"));
            }
            if env::var_os("CIQADAMQ_2_1_BIN").is_none() {
                eprintln!("CIQADAMQ_2_1_BIN does not name the binary of 2.1.0: skipping the upgrade from it");
                tests.args(skip("::released_binary_"));
            }
            if env::var_os("CIQADAMQ_2_2_BIN").is_none() {
                eprintln!("CIQADAMQ_2_2_BIN does not name the binary of 2.2.0: skipping the upgrade from it");
                tests.args(skip("::binary_of_2_2_"));
            }
        }
        tests.env("CIQADAMQ_BIN", &self.broker).envs(self.setup.env.iter().cloned());
        // Tests run in parallel here, so they cannot share an external cluster.
        tests.env_remove("CIQADAMQ_NODES");
        Ok(tests)
    }
}

/// Builds the broker if a selected test may start it. The end-to-end tests find it through `CIQADAMQ_BIN`.
fn build(selection: &Selection) -> anyhow::Result<()> {
    if selection.integration_tests.is_empty() {
        return Ok(());
    }
    // Together with a test, so that the dependencies have the features that they have in the tests.
    execute(cargo(&["build", "--workspace", "--locked", "--bin=ciqadamq"])?.args(&selection.integration_tests))
}

/// Builds the selected binaries and returns the names of their tests that match.
fn list(selection: &Selection, filter: &[String], long: bool) -> anyhow::Result<Vec<String>> {
    let mut command = cargo(&["test", "--locked"])?;
    command.args(&selection.args).args(["--", "--list"]).args(long.then_some("--ignored")).args(filter);
    let output = command.stderr(Stdio::inherit()).output().context("cargo test cannot be started")?;
    ensure!(output.status.success(), "the tests cannot be built: {}", output.status);
    let listing = String::from_utf8_lossy(&output.stdout);
    Ok(listing.lines().filter_map(|line| line.strip_suffix(": test")).map(Into::into).collect())
}

impl Described {
    fn new(selection: &Selection) -> anyhow::Result<Self> {
        let dir = target_directory()?.join("xtask");
        fs::create_dir_all(&dir).with_context(|| dir.display().to_string())?;
        let write = |name: &str, command: &mut Command| {
            let path = dir.join(name);
            let file = File::create(&path).with_context(|| path.display().to_string())?;
            execute(command.stdout(file))?;
            anyhow::Ok(path)
        };
        let mut binaries =
            cargo(&["nextest", "list", "--locked", "--list-type=binaries-only", "--message-format=json"])?;
        Ok(Self {
            packages: write("packages.json", &mut cargo(&["metadata", "--format-version", "1", "--locked"])?)?,
            binaries: write("test-binaries.json", binaries.args(&selection.args))?,
        })
    }
}
