//! Provides the requirements of a run, and decides which tests it skips.

use std::path::PathBuf;
use std::{env, process};

use anyhow::ensure;

use super::kinds::Grant;
use super::runner::{Isolation, Runner};
use super::{CGROUP_TESTS, OPTIONAL, REQUIRED, REQUIRED_BY_LONG_CHECKS, Row, rows};
use crate::cargo::{locate, target_directory};
use crate::tools::Tool;

/// The variable that makes a missing requirement an error.
const REQUIRE_ALL: &str = "CIQADAMQ_REQUIRE_CLIENTS";

/// The variable that exempts cgroup v1 from [`REQUIRE_ALL`], because hosted runners have only v2.
const CGROUP_OPTIONAL: &str = "CIQADAMQ_CGROUP_V1_OPTIONAL";

/// The result of providing the requirements.
#[derive(Debug)]
pub struct Setup {
    /// Gives each test what it has declared.
    pub runner: Runner,
    missing: Vec<Missing>,
    left_out: Vec<&'static str>,
}

/// A row whose requirements this machine does not meet.
#[derive(Debug)]
struct Missing {
    reason: anyhow::Error,
    tests: &'static [&'static str],
    is_optional: bool,
}

impl Setup {
    /// Installs the tools and probes the rest. With `CIQADAMQ_REQUIRE_CLIENTS=1`, a missing requirement is an error.
    pub fn prepare(long: bool) -> anyhow::Result<Self> {
        Self::provide(required(long), OPTIONAL.iter())
    }

    /// Like [`Self::prepare`], but only for the tests with these names.
    pub fn prepare_for(long: bool, names: &[&str]) -> anyhow::Result<Self> {
        let is_wanted = |(_, tests): &&Row| tests.iter().any(|pattern| names.iter().any(|name| name.contains(pattern)));
        Self::provide(required(long).filter(is_wanted), OPTIONAL.iter().filter(is_wanted))
    }

    /// Installs nothing, and skips every test that cannot run without a requirement.
    pub fn without_requirements() -> anyhow::Result<Self> {
        let left_out = REQUIRED.iter().flat_map(|(_, tests)| tests.iter().copied()).collect();
        Ok(Self { left_out, ..Self::provide([].iter(), OPTIONAL.iter())? })
    }

    /// Substrings of the names of the tests that cannot run.
    pub fn skipped(&self) -> impl Iterator<Item = &'static str> {
        let required = self.missing.iter().filter(|missing| !missing.is_optional);
        required.flat_map(|missing| missing.tests).chain(&self.left_out).copied()
    }

    /// Prints which tests were skipped or have covered less, and why.
    pub fn report(&self) {
        for Missing { reason, tests, is_optional } in &self.missing {
            let effect = if *is_optional { "covered less in" } else { "skipped" };
            eprintln!("{reason:#}; {effect} the tests that match:\n    {}", tests.join("\n    "));
        }
    }

    fn provide(
        required: impl Iterator<Item = &'static Row>,
        optional: impl Iterator<Item = &'static Row>,
    ) -> anyhow::Result<Self> {
        let mut grants = Vec::new();
        let mut missing = Vec::new();
        let wanted = required.map(|row| (row, false)).chain(optional.map(|row| (row, true)));
        for (&(requirements, tests), is_optional) in wanted {
            match Grant::provide(requirements, tests) {
                Ok(grant) => grants.push(grant),
                Err(reason) => missing.push(Missing { reason, tests, is_optional }),
            }
        }
        // Several runs may share the target directory.
        let dir = target_directory()?.join(format!("xtask/runner-{}", process::id()));
        let runner = Runner::create(dir, rows().flat_map(|(requirements, _)| *requirements), grants)?;
        if is_set(REQUIRE_ALL) {
            forbid_skips(&missing, is_set(CGROUP_OPTIONAL))?;
            ensure!(
                runner.isolation() == Isolation::Mounts,
                "{REQUIRE_ALL}=1 needs root and a mount namespace, to withhold from each test what it has not declared"
            );
        }
        Ok(Self { runner, missing, left_out: Vec::new() })
    }
}

/// Provides a linter from conda-forge. `None` skips its check on a machine without micromamba, but never in CI.
pub fn linter(tool: &Tool) -> anyhow::Result<Option<PathBuf>> {
    let may_skip = locate("micromamba").is_none() && env::var_os(tool.variable).is_none() && !is_set(REQUIRE_ALL);
    match tool.provide() {
        Err(reason) if may_skip => {
            eprintln!("{reason:#}; skipped that check");
            Ok(None)
        }
        result => result.map(Some),
    }
}

fn required(long: bool) -> impl Iterator<Item = &'static Row> {
    REQUIRED.iter().chain(if long { REQUIRED_BY_LONG_CHECKS } else { &[] })
}

fn forbid_skips(missing: &[Missing], is_cgroup_optional: bool) -> anyhow::Result<()> {
    let forbidden = missing.iter().filter(|missing| !(is_cgroup_optional && missing.tests == CGROUP_TESTS));
    let reasons: Vec<_> = forbidden.map(|missing| format!("{:#}", missing.reason)).collect();
    ensure!(reasons.is_empty(), "{REQUIRE_ALL}=1 forbids skipping tests: {}", reasons.join("; "));
    Ok(())
}

fn is_set(variable: &str) -> bool {
    env::var(variable).is_ok_and(|value| value == "1")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hosted_runner_may_lack_cgroup_v1_and_nothing_else() {
        let mut excused: Vec<&str> = Vec::new();
        for (_, tests) in rows() {
            let missing =
                [true, false].map(|is_optional| Missing { reason: anyhow::anyhow!("no"), tests, is_optional });
            assert!(missing.chunks(1).all(|missing| forbid_skips(missing, false).is_err()));
            if forbid_skips(&missing, true).is_ok() {
                excused.extend(*tests);
            }
        }
        assert_eq!(excused, ["in_a_cgroup"]);
    }
}
