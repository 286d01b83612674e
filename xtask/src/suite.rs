//! Builds a selection of tests, and runs it with nextest or `cargo test`.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use anyhow::Context as _;

use crate::cargo::{broker_binary, cargo, execute, is_there, output, root, target_directory, test_features};
use crate::phases::Phases;
use crate::requirements::{Needs, Setup};
use crate::targets::Selection;
use crate::{built, perf};

/// The ignored tests that are no long checks, each with the reason. `--long` prints these, and runs all others.
const NOT_LONG_CHECKS: [(&str, &str); 8] = [
    ("rabbitmq::live::", "`cargo xtask rabbitmq` runs them"),
    ("::on_rabbitmq::", "`cargo xtask rabbitmq` runs them"),
    ("rabbitmq::benchmark::", "they only measure"),
    ("kafka::benchmark::", "they only measure"),
    ("alone::throughput", "they only measure"),
    ("concurrency::throughput", "they only measure"),
    ("faulty_node::measurement::", "they only measure"),
    ("::process_that_", "they are the child processes of other tests"),
];

/// The variables that name released binaries, each with the long checks that need it.
const RELEASED_BINARIES: [(&str, &str, &str); 2] = [
    ("CIQADAMQ_2_7_BIN", "the binary of 2.7.0", "::binary_of_2_7_"),
    ("CIQADAMQ_2_8_BIN", "the binary of 2.8.0", "::binary_of_2_8_"),
];

/// Where `.config/nextest.toml` makes every run write its report.
const JUNIT: &str = "target/nextest/default/junit.xml";

/// Tests that are built. With nextest, they run without cargo's lock, so other builds can go on.
pub struct Suite {
    name: &'static str,
    selection: Selection,
    filter: Vec<String>,
    long: bool,
    tests: BTreeSet<String>,
    /// `None` if nextest is not installed.
    nextest: Option<Described>,
}

/// The files that describe the packages and the test binaries to nextest.
struct Described {
    packages: PathBuf,
    binaries: PathBuf,
}

impl Suite {
    /// Builds the selected binaries, and the broker if they may start it. `name` names the phase that runs them.
    pub fn build(name: &'static str, selection: Selection, filter: &[String], long: bool) -> anyhow::Result<Self> {
        if selection.needs_broker {
            let mut build = cargo(&["build", "--locked", "--timings", "--bin=ciqadamq"])?;
            // Together with the tests, so that the dependencies have the features that they have in the tests.
            let is_test = |binary: &&String| binary.starts_with("--test");
            execute(
                build.args(&selection.packages).args(test_features()).args(selection.binaries.iter().filter(is_test)),
            )?;
        }
        let tests = list(cargo(&["test", "--locked", "--timings"])?.args(selection.args()), filter, long)?;
        let has_nextest = is_there(Command::new("cargo-nextest").args(["nextest", "--version"]));
        let nextest = has_nextest.then(|| Described::new(name, &selection)).transpose()?;
        Ok(Self { name, selection, filter: filter.into(), long, tests, nextest })
    }

    /// The names of its tests.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.tests.iter().map(String::as_str)
    }

    /// Runs the tests as a phase, if there are any. A failure of some does not hide the others.
    pub fn run(&self, setup: &Setup, phases: &Phases) {
        if self.tests.is_empty() {
            return;
        }
        phases.run(self.name, || match &self.nextest {
            Some(described) => {
                let tested = self.run_nextest(described, setup);
                tested.and(keep_junit(&phases.report(self.name, "xml")))
            }
            None => self.run_cargo_test(setup),
        });
    }

    fn run_nextest(&self, described: &Described, setup: &Setup) -> anyhow::Result<()> {
        // Most tests spend their time waiting for brokers. Some long checks measure speed and need an idle machine.
        let threads = if self.long { 1 } else { 3 * std::thread::available_parallelism()?.get() };
        let mut tests = self.cargo(&["nextest", "run", "--no-fail-fast", "--test-threads", &threads.to_string()])?;
        // The inventory would not notice a test that nextest's configuration leaves out.
        tests.arg("--ignore-default-filter").arg(setup.runner.cargo_argument());
        tests.arg("--cargo-metadata").arg(&described.packages);
        tests.arg("--binaries-metadata").arg(&described.binaries).arg("--");
        tests.args(&self.filter).args(self.skipped(setup).into_iter().flat_map(skip));
        execute(tests.args(self.long.then_some("--ignored")))
    }

    fn run_cargo_test(&self, setup: &Setup) -> anyhow::Result<()> {
        eprintln!("cargo-nextest is not installed: running cargo test");
        let command = || {
            let mut tests = self.cargo(&["test", "--locked", "--no-fail-fast"])?;
            tests.args(self.selection.args()).arg(setup.runner.cargo_argument()).arg("--");
            if self.long {
                tests.args(["--test-threads=1", "--ignored"]);
            }
            Ok(tests)
        };
        run_in_groups(command, &self.tests, &self.filter, &self.skipped(setup), setup)
    }

    /// Substrings of the names of the tests that cannot run. Prints those that only the long checks have.
    fn skipped(&self, setup: &Setup) -> Vec<&'static str> {
        let mut skipped: Vec<_> = setup.skipped().collect();
        if self.long {
            for (name, reason) in NOT_LONG_CHECKS {
                eprintln!("skipping the tests that match `{name}`: {reason}");
                skipped.push(name);
            }
            for (variable, binary, name) in RELEASED_BINARIES {
                if env::var_os(variable).is_none() {
                    eprintln!("{variable} does not name {binary}: skipping the tests that match `{name}`");
                    skipped.push(name);
                }
            }
        }
        skipped
    }

    /// A cargo command that tells the tests which broker to start.
    fn cargo(&self, args: &[&str]) -> anyhow::Result<Command> {
        // Long checks may measure a release build. All other tests must run the code that has just been built.
        let broker = match env::var_os("CIQADAMQ_BIN").filter(|_| self.long) {
            Some(named) => std::path::absolute(named)?,
            None => broker_binary(false)?,
        };
        let mut command = cargo(args)?;
        // Tests run in parallel here, so they cannot share an external cluster.
        command.env("CIQADAMQ_BIN", broker).env_remove("CIQADAMQ_NODES");
        Ok(command)
    }
}

/// Runs the tests of the load generator, which is a workspace of its own.
pub fn test_load_generator(setup: &Setup) -> anyhow::Result<()> {
    let names = list(&mut perf::tests()?, &[], false)?;
    let command = || {
        let mut tests = perf::tests()?;
        tests.arg(setup.runner.cargo_argument()).arg("--");
        Ok(tests)
    };
    run_in_groups(command, &names, &[], &Vec::from_iter(setup.skipped()), setup)
}

/// The substrings that select the ignored tests which `--long` may skip.
pub fn ignored_patterns() -> impl Iterator<Item = &'static str> {
    NOT_LONG_CHECKS.map(|(name, _)| name).into_iter().chain(RELEASED_BINARIES.map(|(_, _, name)| name))
}

/// Runs a `cargo test` command once for each kind of [`Needs`].
///
/// `cargo test` runs many tests in one process, which gets all that any of them has declared. The groups keep programs
/// from the tests that declare nothing, and root's privileges from the tests that declare only programs.
fn run_in_groups(
    command: impl Fn() -> anyhow::Result<Command>,
    names: &BTreeSet<String>,
    filter: &[String],
    skipped: &[&'static str],
    setup: &Setup,
) -> anyhow::Result<()> {
    let mut result = Ok(());
    for needs in [Needs::Nothing, Needs::Programs, Needs::Root] {
        let runnable = names.iter().filter(|name| !skipped.iter().any(|pattern| name.contains(pattern)));
        let group: Vec<_> = runnable.filter(|name| setup.runner.needs(name) == needs).collect();
        if group.is_empty() {
            continue;
        }
        let mut tests = command()?;
        if needs == Needs::Nothing {
            // Thousands of names could exceed the length of a command line.
            tests.args(filter).args(skipped.iter().copied().chain(setup.runner.patterns()).flat_map(skip));
        } else {
            tests.arg("--exact").args(group);
        }
        result = result.and(execute(&mut tests));
    }
    result.context("each test has only the programs and privileges that xtask/src/requirements.rs declares for it")
}

fn skip(pattern: &str) -> [&str; 2] {
    ["--skip", pattern]
}

/// Builds the binaries of a `cargo test` command and returns their tests that match.
fn list(command: &mut Command, filter: &[String], long: bool) -> anyhow::Result<BTreeSet<String>> {
    let mut tests = BTreeSet::new();
    for binary in built::build(command)? {
        tests.extend(binary.tests(filter, long)?);
    }
    Ok(tests)
}

fn keep_junit(report: &Path) -> anyhow::Result<()> {
    let junit = root().join(JUNIT);
    fs::copy(&junit, report).and_then(|_| fs::remove_file(&junit)).with_context(|| junit.display().to_string())
}

impl Described {
    fn new(suite: &str, selection: &Selection) -> anyhow::Result<Self> {
        let dir = target_directory()?.join("xtask").join(suite.replace(' ', "-"));
        fs::create_dir_all(&dir).with_context(|| dir.display().to_string())?;
        let write = |name: &str, command: &mut Command| {
            let path = dir.join(name);
            fs::write(&path, output(command)?).with_context(|| path.display().to_string())?;
            anyhow::Ok(path)
        };
        let mut binaries =
            cargo(&["nextest", "list", "--locked", "--list-type=binaries-only", "--message-format=json"])?;
        Ok(Self {
            packages: write("packages.json", &mut cargo(&["metadata", "--format-version", "1", "--locked"])?)?,
            binaries: write("test-binaries.json", binaries.args(selection.args()))?,
        })
    }
}
