use super::Check::{Fuzzers, Simulations};
use super::*;

const ALL: &[Check] = &[Simulations, Fuzzers];
const LOCK: &str = include_str!("../../../Cargo.lock");

fn plan(packages: &[Package], file: &str, old_lock: &str) -> anyhow::Result<Plan> {
    Ok(Plan::from_changes(ALL, Ok(Changes::new(packages, vec![file.into()], old_lock)?)))
}

#[test]
fn a_changed_file_runs_only_the_checks_that_are_built_from_it() -> anyhow::Result<()> {
    let packages = workspace::packages()?;
    let cases: &[(&str, &[Check])] = &[
        ("crates/ciqadamq-core/README.md", &[]),
        ("crates/ciqadamq-cli/src/lib.rs", &[]),
        ("deploy/docker-compose.yml", &[]),
        ("crates/ciqadamq-rabbitmq/src/lib.rs", &[]),
        ("crates/ciqadamq-consensus/src/lib.rs", &[Simulations]),
        // A fuzz target includes this internal crate's files by their paths.
        ("crates/ciqadamq-config/src/values/keys.rs", &[Fuzzers]),
        ("fuzz/corpus/config/new", &[Fuzzers]),
        ("xtask/src/simulate.rs", &[Simulations]),
        ("crates/ciqadamq-core/src/lib.rs", ALL),
        ("Cargo.toml", ALL),
    ];
    for (file, expected) in cases {
        assert_eq!(plan(&packages, file, LOCK)?.running, *expected, "{file}");
    }
    Ok(())
}

#[test]
fn a_changed_lock_file_runs_only_the_checks_whose_dependencies_differ() -> anyhow::Result<()> {
    let packages = workspace::packages()?;
    let cases: &[(&str, &[Check])] = &[("ciqadamq", &[]), ("clap_mangen", &[]), ("openraft", &[Simulations])];
    for (name, expected) in cases {
        let entry = format!("name = \"{name}\"\nversion = \"");
        assert!(LOCK.contains(&entry), "{name}");
        let old_lock = LOCK.replace(&entry, &format!("{entry}9"));
        assert_eq!(plan(&packages, "Cargo.lock", &old_lock)?.running, *expected, "{name}");
    }
    Ok(())
}

#[test]
fn the_report_names_the_changed_file_or_the_flag() -> anyhow::Result<()> {
    let reasons = plan(&workspace::packages()?, "xtask/src/fuzz.rs", LOCK)?.reasons;
    assert_eq!(reasons[1], "fuzzers: not skipped, because xtask/src/fuzz.rs differs from the last release");
    assert!(reasons[0].starts_with("simulations: SKIPPED") && reasons[0].contains("--everything"), "{reasons:?}");
    Ok(())
}

#[test]
fn all_checks_run_with_the_flag_and_without_the_history() {
    assert_eq!(Plan::new(ALL, &[], true).running, ALL);
    let plan = Plan::from_changes(ALL, Changes::since("no-such-commit", &[]));
    assert_eq!(plan.running, ALL);
    assert!(plan.reasons[0].contains("cannot be compared"), "{:?}", plan.reasons);
}
