//! Keeps auth, the topic ACL, the user store and REST fit to be tested and versioned alone.

use std::collections::BTreeSet;
use std::time::Instant;

use anyhow::{Context as _, ensure};

use crate::cargo::{cargo, execute};
use crate::changed::with_dependants;
use crate::versions::{self, INTERNAL};
use crate::workspace::{self, BROKER, Package};

const PLUGINS: [&str; 4] = ["ciqadamq-auth", "ciqadamq-topic-acl", "ciqadamq-user-store", "ciqadamq-rest"];

/// The launcher, and the plugin that runs the connections.
const BROKER_CRATES: [&str; 2] = [BROKER, "ciqadamq-broker"];

/// Checks that each plugin has a version of its own, and needs neither another nor the broker, even for its tests.
pub fn check() -> anyhow::Result<()> {
    let packages = workspace::packages()?;
    for name in PLUGINS {
        let package = packages.iter().find(|package| package.name == name);
        let package = package.with_context(|| format!("the workspace has no package {name}"))?;
        ensure!(
            versions::version(&package.dir)? != INTERNAL,
            "{name} is a plugin, and cannot have the version {INTERNAL}"
        );
    }
    let forbidden = forbidden_dependencies(&packages);
    ensure!(forbidden.is_empty(), "{}; use a trait of ciqadamq-core instead", forbidden.join(", "));
    eprintln!("plugins: {} have their own versions, and need neither each other nor the broker", PLUGINS.join(", "));
    Ok(())
}

/// `cargo xtask plugins`: runs `cargo test -p` for each plugin, even after one has failed.
///
/// Only this shows whether a plugin relies on a feature that another crate of the workspace requests. Each plugin gives its
/// dependencies other features, so each run compiles rmqtt again. That is too slow for CI, and belongs to the long checks.
pub fn test_alone() -> anyhow::Result<()> {
    let mut failed = Vec::new();
    for name in PLUGINS {
        let mut tests = cargo(&["test", "--locked", "--no-fail-fast", "--package", name])?;
        // Without these variables, a test or a build script could find the programs by itself.
        tests.env("CIQADAMQ_BIN", "/a-plugin-needs-no-broker").env("PROTOC", "/a-plugin-needs-no-protoc");
        let begun = Instant::now();
        match execute(&mut tests) {
            Ok(()) => eprintln!("{name} passes alone, after {} s", begun.elapsed().as_secs()),
            Err(error) => failed.push(format!("{error:#}")),
        }
    }
    ensure!(failed.is_empty(), "{}", failed.join("\n"));
    Ok(())
}

fn forbidden_dependencies(packages: &[Package]) -> Vec<String> {
    let mut found = Vec::new();
    for used in PLUGINS.into_iter().chain(BROKER_CRATES) {
        let dependants = with_dependants(packages, &BTreeSet::from([used]));
        let users = PLUGINS.into_iter().filter(|plugin| *plugin != used && dependants.contains(plugin));
        found.extend(users.map(|plugin| format!("{plugin} depends on {used}")));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn package(name: &str, dependencies: &[&str], dev_dependencies: &[&str]) -> Package {
        let names = |names: &[&str]| names.iter().map(ToString::to_string).collect();
        Package {
            name: name.into(),
            dir: name.into(),
            dependencies: names(dependencies),
            dev_dependencies: names(dev_dependencies),
            tests: Vec::new(),
        }
    }

    #[test]
    fn a_dependency_is_found_through_other_crates_and_in_tests() {
        let packages = [
            package("ciqadamq-auth", &["ciqadamq-core"], &["ciqadamq-user-store"]),
            package("ciqadamq-rest", &["ciqadamq-http"], &[]),
            package("ciqadamq-http", &["ciqadamq-broker"], &[]),
            package("ciqadamq-topic-acl", &["ciqadamq-core"], &[]),
            // Cargo does not build the tests of a dependency.
            package("ciqadamq-core", &[], &["ciqadamq-rest"]),
        ];
        assert_eq!(
            forbidden_dependencies(&packages),
            ["ciqadamq-auth depends on ciqadamq-user-store", "ciqadamq-rest depends on ciqadamq-broker"]
        );
    }
}
