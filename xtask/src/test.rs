//! `cargo xtask test`: decides which tests and checks run, and in which order.

use std::{env, thread};

use anyhow::Context as _;

use crate::cargo::{cargo, execute, require_kafka, test_features};
use crate::phases::Phases;
use crate::requirements::Setup;
use crate::slow_checks::{Check, Plan};
use crate::suite::{self, Suite};
use crate::targets::Selection;
use crate::workspace::{self, BROKER, END_TO_END, Package};
use crate::{changed, fmt, fuzz, inventory, lint, perf, plugins, simulate};

/// The end-to-end modules of the quick tier. Their tests start one broker, need no other program and wait for no timeout.
pub const QUICK_E2E: &[&str] = &["main_job::", "access_rule::", "credentials::", "qos::", "withdrawal::"];

/// What to run.
#[derive(Debug, Default, clap::Args)]
pub struct Args {
    /// Run only the unit tests and the basic end-to-end tests
    #[arg(long, conflicts_with_all = ["long", "package", "filter"])]
    quick: bool,
    /// Run the tests of the crates that differ from BASE and of their dependants, except those that need other programs
    #[arg(long, value_name = "BASE", num_args = 0..=1, default_missing_value = "main")]
    #[arg(conflicts_with_all = ["quick", "long", "with_checks", "package", "filter"])]
    changed: Option<String>,
    /// Run the long checks, one at a time, instead of the other tests
    #[arg(long)]
    long: bool,
    /// Also run lint, the inventory and each fuzz target for ten seconds, as CI does
    #[arg(long, conflicts_with_all = ["quick", "long", "package", "filter"])]
    with_checks: bool,
    /// Run the simulations, and with --with-checks the fuzzers, even if their code is that of the last release
    #[arg(long, conflicts_with_all = ["quick", "changed", "long", "package", "filter"])]
    everything: bool,
    /// Only the tests of this package; the prefix `ciqadamq-` is optional
    #[arg(long, short)]
    package: Option<String>,
    /// Only tests whose names contain one of these
    filter: Vec<String>,
}

impl Args {
    /// What CI runs.
    pub fn ci(everything: bool) -> Self {
        Self { with_checks: true, everything, ..Self::default() }
    }
}

/// Builds and runs the selected tests and checks, and prints the time of each phase.
pub fn run(args: &Args) -> anyhow::Result<()> {
    // The other tiers have tests of the Kafka bridges.
    if !args.quick {
        require_kafka()?;
    }
    let packages = workspace::packages()?;
    let phases = Phases::start("test")?;
    if args.quick {
        run_without_programs(&phases, || {
            Ok(vec![Suite::build("unit tests", Selection::units(), &[], false)?, quick_e2e()?])
        });
    } else if let Some(base) = &args.changed {
        run_without_programs(&phases, || build_changed(&packages, base));
    } else if args.long || args.package.is_some() || !args.filter.is_empty() {
        run_matching(&phases, &packages, args);
        if args.long && args.package.is_none() && args.filter.is_empty() {
            phases.run("plugins alone", plugins::test_alone);
        }
    } else {
        let checks: &[_] = if args.with_checks { &[Check::Simulations, Check::Fuzzers] } else { &[Check::Simulations] };
        let plan = Plan::new(checks, &packages, args.everything);
        run_all(&phases, args.with_checks, &plan);
        plan.report();
    }
    // With this variable, the tests of the generated pages have written them without wrapping.
    if env::var_os("UPDATE_DOCS").is_some() {
        phases.run("format the generated pages", fmt::format_markdown);
    }
    phases.finish()
}

/// Runs everything but the long checks, and the slow checks that `plan` skips.
///
/// The tests that wait on a real clock run on this thread, one phase after the other. All other work runs beside them
/// in two background threads. Cargo locks `target/debug`, so one of them has all builds that use that directory.
fn run_all(phases: &Phases, with_checks: bool, plan: &Plan) {
    let (suite, setup) = thread::scope(|scope| {
        let install = || {
            if with_checks {
                lint::install_tools();
            }
            Setup::prepare(false)
        };
        let setup = scope.spawn(move || phases.run("install tools", install));
        let suite = phases.run("build", || Suite::build("tests", Selection::all(), &[], false));
        (suite, setup.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    });
    let (Some(suite), Some(setup)) = (suite, setup) else { return };
    thread::scope(|scope| {
        scope.spawn(|| {
            phases.run_in_background("documentation tests", run_doc_tests);
            if with_checks {
                for (name, check) in lint::CHECKS {
                    phases.run_in_background(name, check);
                }
            }
        });
        scope.spawn(|| {
            phases.run_in_background("build the load generator", || execute(perf::tests()?.arg("--no-run")));
            if plan.runs(Check::Fuzzers) {
                phases.run_in_background("build the fuzz targets", || fuzz::run(&fuzz::Args::build_only()));
            }
            if plan.runs(Check::Simulations) {
                phases.run_in_background("simulations", || simulate::run(&simulate::Args::default()));
            }
        });
        suite.run(&setup, phases);
        phases.run("load generator tests", || suite::test_load_generator(&setup));
        if plan.runs(Check::Fuzzers) {
            phases.run("fuzz", || fuzz::run(&fuzz::Args::short()));
        }
    });
    if with_checks {
        // It comes last, because it reads the binaries of all the builds above.
        phases.run("inventory", || inventory::check(plan.runs(Check::Simulations)));
    }
    setup.report();
}

/// Runs the tests that a package, a filter or `--long` selects, and installs only their tools.
fn run_matching(phases: &Phases, packages: &[Package], args: &Args) {
    let Some(suite) = phases.run("build", || build_matching(packages, args)) else { return };
    let names: Vec<&str> = suite.names().collect();
    let Some(setup) = phases.run("install tools", || Setup::prepare_for(args.long, &names)) else { return };
    suite.run(&setup, phases);
    setup.report();
}

fn run_without_programs(phases: &Phases, build: impl FnOnce() -> anyhow::Result<Vec<Suite>>) {
    let Some(setup) = phases.run("prepare the runner", Setup::without_requirements) else { return };
    for suite in phases.run("build", build).unwrap_or_default() {
        suite.run(&setup, phases);
    }
}

fn build_matching(packages: &[Package], args: &Args) -> anyhow::Result<Suite> {
    let is_selected = |package: &&Package| {
        args.package.as_ref().is_none_or(|name| package.name == *name || package.name == format!("{BROKER}-{name}"))
    };
    let packages: Vec<&Package> = packages.iter().filter(is_selected).collect();
    let suite = build(&packages, &args.filter, args.long)?;
    suite.filter(|suite| suite.names().next().is_some()).context("no test matches")
}

fn build_changed(packages: &[Package], base: &str) -> anyhow::Result<Vec<Suite>> {
    let files = changed::files(base).with_context(|| format!("cannot compare with `{base}`"))?;
    let changed = changed::owners(packages, &files)?;
    let affected = changed::with_dependants(packages, &changed);
    if affected.is_empty() {
        eprintln!("no crate differs from {base}");
        return Ok(Vec::new());
    }
    eprintln!("testing {}", Vec::from_iter(affected.iter().copied()).join(", "));
    let packages: Vec<_> = packages.iter().filter(|package| affected.contains(package.name.as_str())).collect();
    let mut suites = Vec::from_iter(build(&packages, &[], false)?);
    if affected.contains(BROKER) && !affected.contains(END_TO_END) {
        suites.push(quick_e2e()?);
    }
    Ok(suites)
}

fn quick_e2e() -> anyhow::Result<Suite> {
    let modules: Vec<String> = QUICK_E2E.iter().map(ToString::to_string).collect();
    Suite::build("basic end-to-end tests", Selection::e2e(), &modules, false)
}

fn build(packages: &[&Package], filter: &[String], long: bool) -> anyhow::Result<Option<Suite>> {
    let selection = Selection::matching(packages, filter)?;
    selection.map(|selection| Suite::build("tests", selection, filter, long)).transpose()
}

/// nextest does not run documentation tests.
fn run_doc_tests() -> anyhow::Result<()> {
    execute(cargo(&["test", "--workspace", "--locked", "--no-fail-fast", "--doc"])?.args(test_features()))
}
