//! Finds the test binaries that can hold a test, so that a filtered run builds no others.
//!
//! Only a built binary knows the names of its tests. This module reads the sources instead, and errs towards
//! selecting too much.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use serde_json::Value;

use crate::cargo::metadata;

const BROKER: &str = "ciqadamq";

/// The test binaries to build.
#[derive(Debug)]
pub struct Selection {
    /// The arguments that select them for cargo and nextest.
    pub args: Vec<String>,
    /// The arguments that select the integration tests among them, which may start the broker.
    pub integration_tests: Vec<String>,
}

impl Selection {
    /// Every test binary.
    pub fn all() -> Self {
        Self { args: words(["--workspace", "--bins", "--lib", "--tests"]), integration_tests: words(["--tests"]) }
    }

    /// The unit tests of all packages.
    pub fn units() -> Self {
        Self { args: words(["--workspace", "--bins", "--lib"]), integration_tests: Vec::new() }
    }

    /// The end-to-end tests.
    pub fn e2e() -> Self {
        Self { args: words(["--workspace", "--test=e2e"]), integration_tests: words(["--test=e2e"]) }
    }

    /// The binaries of `package`, or of all packages, that can hold a test whose name contains one of `filters`.
    /// Without filters, every name matches.
    pub fn matching(package: Option<&str>, filters: &[String]) -> anyhow::Result<Self> {
        let metadata = metadata(&["--locked"])?;
        let mut targets = Vec::new();
        for target in members(&metadata).flat_map(Target::all_of) {
            let is_in_package =
                package.is_none_or(|name| target.package == name || target.package == format!("{BROKER}-{name}"));
            if is_in_package && (filters.is_empty() || target.may_match(filters)?) {
                targets.push(target);
            }
        }
        anyhow::ensure!(!targets.is_empty(), "no test matches");

        // `--workspace` would build the unit tests of every library, and namesakes in other packages.
        let is_ambiguous = package.is_some() || targets.iter().any(|target| target.kind == "lib");
        let mut args = if is_ambiguous { packages(&metadata, &targets) } else { words(["--workspace"]) };
        args.extend(targets.iter().map(Target::selector).collect::<BTreeSet<_>>());
        let starting_brokers = targets.iter().filter(|target| target.kind == "test" && target.may_start_broker);
        Ok(Self { args, integration_tests: starting_brokers.map(Target::selector).collect() })
    }
}

struct Target<'a> {
    package: &'a str,
    kind: &'a str,
    name: &'a str,
    root: PathBuf,
    may_start_broker: bool,
}

impl<'a> Target<'a> {
    fn all_of(package: &'a Value) -> impl Iterator<Item = Self> {
        let name = text(&package["name"]);
        let uses_test_support = list(&package["dependencies"]).any(|dependency| dependency["name"] == "ciqadamq-tests");
        // `cargo xtask simulate` builds the test that needs a feature.
        let is_test = |target: &&Value| target["test"] == true && target["required-features"].is_null();
        list(&package["targets"]).filter(is_test).map(move |target| Self {
            package: name,
            kind: text(&target["kind"][0]),
            name: text(&target["name"]),
            root: text(&target["src_path"]).into(),
            may_start_broker: uses_test_support || ["ciqadamq-tests", "xtask"].contains(&name),
        })
    }

    fn selector(&self) -> String {
        if self.kind == "lib" { "--lib".into() } else { format!("--{}={}", self.kind, self.name) }
    }

    fn may_match(&self, filters: &[String]) -> anyhow::Result<bool> {
        let mut source = String::new();
        read_sources(self.root.parent().unwrap_or(&self.root), &mut source)?;
        Ok(filters.iter().any(|filter| may_match(&source, filter)))
    }
}

/// Selects the packages of `targets`, with the features that the whole workspace gives their dependencies.
///
/// The broker supplies the features of third-party crates; `cargo xtask lint` checks that no test asks for more. The
/// features of our own crates are named. Otherwise cargo would compile both a second time.
fn packages(metadata: &Value, targets: &[Target<'_>]) -> Vec<String> {
    let selected: BTreeSet<&str> = targets.iter().map(|target| target.package).chain([BROKER]).collect();
    let dependencies: BTreeSet<&str> = members(metadata)
        .filter(|member| selected.contains(text(&member["name"])))
        .flat_map(|member| list(&member["dependencies"]))
        .filter(|dependency| dependency["optional"] == false)
        .map(|dependency| text(&dependency["name"]))
        .collect();
    let mut args: Vec<String> = selected.iter().map(|name| format!("--package={name}")).collect();
    for member in members(metadata).filter(|member| dependencies.contains(text(&member["name"]))) {
        let resolved = list(&metadata["resolve"]["nodes"]).filter(|node| node["id"] == member["id"]);
        let features = resolved.flat_map(|node| list(&node["features"]));
        args.extend(features.map(|feature| format!("--features={}/{}", text(&member["name"]), text(feature))));
    }
    args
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

fn read_sources(dir: &Path, source: &mut String) -> anyhow::Result<()> {
    for entry in fs::read_dir(dir).with_context(|| dir.display().to_string())? {
        let path = entry?.path();
        if path.is_dir() {
            read_sources(&path, source)?;
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            *source += &fs::read_to_string(&path).with_context(|| path.display().to_string())?;
        }
    }
    Ok(())
}

fn members(metadata: &Value) -> impl Iterator<Item = &Value> {
    list(&metadata["packages"]).filter(|package| list(&metadata["workspace_members"]).any(|id| *id == package["id"]))
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn words<const N: usize>(words: [&str; N]) -> Vec<String> {
    words.map(String::from).into()
}

#[cfg(test)]
mod tests {
    use super::*;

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
        let selection = Selection::matching(None, &words(["main_job::"]))?;
        assert_eq!(selection.args, ["--workspace", "--test=e2e"]);
        assert_eq!(selection.integration_tests, ["--test=e2e"]);

        let selection = Selection::matching(None, &words(["the_cli_reference_is_up_to_date"]))?;
        let args: Vec<_> = selection.args.iter().filter(|arg| !arg.starts_with("--features")).collect();
        assert_eq!(args, ["--package=ciqadamq", "--package=ciqadamq-cli", "--lib"]);
        assert!(selection.integration_tests.is_empty());
        Ok(())
    }
}
