//! Checks that the broker is built with the same dependency features as its tests.
//!
//! Cargo unifies the features that all packages of a build request from a dependency. If a test requests one more,
//! `cargo xtask run` and `cargo xtask test` each compile that dependency and all its dependants. That takes ten minutes
//! or more if rmqtt is among them.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Stdio;

use anyhow::{Context as _, bail};

use crate::cargo::{KAFKA, cargo, execute};

/// The enabled features of each dependency, by its name and version.
type Dependencies = BTreeMap<String, BTreeSet<String>>;

/// Compares the dependencies of the broker alone with those of everything.
pub fn check() -> anyhow::Result<()> {
    let product = dependencies(&["--package", "ciqadamq", "--edges", "normal,build"])?;
    let all = dependencies(&["--workspace", "--edges", "normal,build,dev"])?;
    let problems = only_for_tests(&product, &all)?;
    if !problems.is_empty() {
        bail!("only tests and tools ask for\n  {}\nlet the product ask for them too, or nobody", problems.join("\n  "));
    }
    eprintln!("features: the broker's {} dependencies match those of its tests", product.len());
    Ok(())
}

/// Runs clippy on a broker without Kafka, which a plain `cargo build` gives.
/// Third-party crates are not compiled again if [`check`] passes.
pub fn lint_broker() -> anyhow::Result<()> {
    execute(&mut cargo(&["clippy", "--package", "ciqadamq", "--locked", "--", "-D", "warnings"])?)
}

/// The features that `all` has and `product` lacks, one line for each dependency.
fn only_for_tests(product: &Dependencies, all: &Dependencies) -> anyhow::Result<Vec<String>> {
    let mut problems = Vec::new();
    for (dependency, features) in product {
        let of_all =
            all.get(dependency).with_context(|| format!("{dependency} is in the product and not in everything"))?;
        let more: Vec<_> = of_all.difference(features).map(String::as_str).collect();
        if !more.is_empty() {
            problems.push(format!("{dependency}: {}", more.join(", ")));
        }
    }
    Ok(problems)
}

fn dependencies(of: &[&str]) -> anyhow::Result<Dependencies> {
    let mut command = cargo(&["tree", "--locked", "--prefix", "none", "--format", "{p}|{f}", KAFKA])?;
    let output = command.args(of).stderr(Stdio::inherit()).output().context("cargo tree cannot be started")?;
    if !output.status.success() {
        bail!("cargo tree failed: {}", output.status);
    }
    let text = String::from_utf8(output.stdout).context("cargo tree gave something that is no text")?;
    Ok(parse(&text))
}

fn parse(text: &str) -> Dependencies {
    let mut found = Dependencies::new();
    for (package, features) in text.lines().filter_map(|line| line.split_once('|')) {
        // Drop the text after the name and the version, which gives the source or marks a procedural macro.
        let package: Vec<_> = package.split(' ').take(2).collect();
        let features = features.trim_end_matches(" (*)").split(',').filter(|feature| !feature.is_empty());
        found.entry(package.join(" ")).or_default().extend(features.map(Into::into));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_feature_that_only_tests_request_is_reported() {
        let product = parse("ciqadamq-auth v2.2.0|\nciqadamq-secrets v2.2.0|\ntokio-util v0.7.0|codec");
        let all = parse("ciqadamq-auth v2.2.0|\nciqadamq-secrets v2.2.0 (/a)|vault\ntokio-util v0.7.0|codec,io (*)");
        assert_eq!(
            only_for_tests(&product, &all).unwrap(),
            ["ciqadamq-secrets v2.2.0: vault", "tokio-util v0.7.0: io"]
        );
    }
}
