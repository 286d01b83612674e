//! Selects the test binaries to build.
//!
//! Only a built binary knows the names of its tests. So that a filtered run builds no others, this module reads the
//! sources instead, and errs towards selecting too much.

use std::collections::BTreeSet;

use crate::cargo::test_features;
use crate::workspace::{BROKER, Package, TestBinary};

/// The test binaries to build.
#[derive(Debug)]
pub struct Selection {
    /// The arguments that select their packages.
    pub packages: Vec<String>,
    /// The arguments that select the binaries in those packages.
    pub binaries: Vec<String>,
    /// Whether one of them may start the broker.
    pub needs_broker: bool,
}

impl Selection {
    /// Every test binary.
    pub fn all() -> Self {
        Self::in_workspace(&["--tests"], true)
    }

    /// The unit tests of all packages.
    pub fn units() -> Self {
        Self::in_workspace(&["--bins", "--lib"], false)
    }

    /// The end-to-end tests.
    pub fn e2e() -> Self {
        Self::in_workspace(&["--test=e2e"], true)
    }

    /// The binaries of `packages` that can hold a test whose name contains one of `filters`, if there are any.
    /// Without filters, every name matches.
    pub fn matching(packages: &[&Package], filters: &[String]) -> anyhow::Result<Option<Self>> {
        let mut selected: Vec<(&Package, &TestBinary)> = Vec::new();
        for package in packages {
            for binary in &package.tests {
                let source = binary.source()?;
                if filters.is_empty() || filters.iter().any(|filter| may_match(&source, filter)) {
                    selected.push((package, binary));
                }
            }
        }
        if selected.is_empty() {
            return Ok(None);
        }
        let names: BTreeSet<&str> = selected.iter().map(|(package, _)| package.name.as_str()).collect();
        let binaries: BTreeSet<&String> = selected.iter().map(|(_, binary)| &binary.selector).collect();
        let starts_broker =
            |(package, binary): &(&Package, &TestBinary)| package.may_start_broker() && binary.is_integration_test();
        Ok(Some(Self {
            // The broker gives third-party crates the features that they have in every other build, so that cargo
            // compiles none again. `cargo xtask lint` checks that no test asks for more.
            packages: (&names | &[BROKER].into()).iter().map(|name| format!("--package={name}")).collect(),
            binaries: binaries.into_iter().cloned().collect(),
            needs_broker: selected.iter().any(starts_broker),
        }))
    }

    /// The arguments for cargo and nextest.
    pub fn args(&self) -> impl Iterator<Item = &str> {
        self.packages.iter().chain(&self.binaries).map(String::as_str).chain(test_features())
    }

    fn in_workspace(binaries: &[&str], needs_broker: bool) -> Self {
        Self { packages: words(&["--workspace"]), binaries: words(binaries), needs_broker }
    }
}

/// Whether each `::`-separated part of `filter` occurs in the name of a module or test in `source`.
fn may_match(source: &str, filter: &str) -> bool {
    // A macro may take a test's name from anywhere.
    if source.contains(concat!("fn ", "$")) {
        return filter.split(':').all(|part| source.contains(part));
    }
    let mut names = Vec::new();
    let mut is_test = false;
    for line in source.lines().map(str::trim_start) {
        is_test |= line.starts_with("#[") && line.contains("test") && !line.starts_with("#[cfg(");
        let mut words = line.split(|c: char| !c.is_alphanumeric() && c != '_');
        match words.find(|word| ["fn", "mod"].contains(word)) {
            _ if line.starts_with("//") => {}
            Some("mod") => names.extend(words.next()),
            Some(_) if std::mem::take(&mut is_test) => names.extend(words.next()),
            _ => {}
        }
    }
    filter.split(':').all(|part| names.iter().any(|name| name.contains(part)))
}

fn words(words: &[&str]) -> Vec<String> {
    words.iter().map(ToString::to_string).collect()
}

#[cfg(test)]
mod tests {
    use anyhow::Context as _;

    use super::*;
    use crate::workspace;

    fn select(filters: &[&str]) -> anyhow::Result<Selection> {
        let packages = workspace::packages()?;
        let packages: Vec<&Package> = packages.iter().collect();
        Selection::matching(&packages, &words(filters))?.context("nothing is selected")
    }

    #[test]
    fn a_filter_matches_modules_and_tests_but_no_helpers() {
        let source =
            "pub(crate) mod wills;\n#[tokio::test]\n#[ignore]\n// fn x\nasync fn is_published() {}\nfn helper() {}";
        for filter in ["wills", "wills::", "ills::is_pub", "::is_published", "published"] {
            assert!(may_match(source, filter), "{filter}");
        }
        for filter in ["helper", "retained::is_published", "wills::is_dropped"] {
            assert!(!may_match(source, filter), "{filter}");
        }
    }

    #[test]
    fn a_test_name_selects_only_its_binary() -> anyhow::Result<()> {
        let selection = select(&["main_job::"])?;
        assert_eq!(selection.packages, ["--package=ciqadamq", "--package=ciqadamq-tests"]);
        assert_eq!(selection.binaries, ["--test=e2e"]);
        assert!(selection.needs_broker);

        let selection = select(&["the_cli_reference_is_up_to_date"])?;
        assert_eq!(selection.packages, ["--package=ciqadamq", "--package=ciqadamq-cli"]);
        assert_eq!(selection.binaries, ["--lib"]);
        assert!(!selection.needs_broker);
        Ok(())
    }
}
