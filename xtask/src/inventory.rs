//! `cargo xtask inventory`: fails if the repository has a test that the suite does not run.
//!
//! It compares the tests in the sources with those that the built binaries list. It therefore finds a test whatever hides it:
//! `test = false`, `required-features`, a `cfg` that no run enables, or a missing `mod`.

mod sources;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, ensure};
use serde_json::Value;

use self::sources::Source;
use crate::cargo::{cargo, root};
use crate::targets::Selection;
use crate::{built, perf, requirements, simulate, suite, test};

/// The only package with tests in another language. An end-to-end test runs its `npm test`.
const CLIENT: &str = "clients/js";

/// A test binary that the suite runs.
#[derive(Debug)]
struct Binary {
    sources: BTreeSet<PathBuf>,
    /// The names of all its tests.
    tests: Vec<String>,
    ignored: Vec<String>,
    has_doc_tests: bool,
}

/// Builds the test binaries, unless they are up to date, and compares. Without `with_simulations`, it leaves those out.
pub fn check(with_simulations: bool) -> anyhow::Result<()> {
    if !cfg!(target_os = "linux") {
        eprintln!("inventory: skipped: some tests are compiled only on Linux");
        return Ok(());
    }
    let root = root().canonicalize()?;
    let mut sources = sources::read(&root)?;
    let mut binaries = Binary::build(cargo(&["test", "--locked"])?.args(Selection::all().args()), &root)?;
    let mut separate = Binary::build(&mut perf::tests()?, &root.join("perf"))?;
    if with_simulations {
        separate.extend(Binary::build(&mut simulate::tests()?, &root)?);
    } else {
        let dirs = simulate::PACKAGES.map(|name| root.join("crates").join(name).join("tests/simulation"));
        sources.retain(|source| !dirs.iter().any(|dir| source.path.starts_with(dir)));
    }
    let never_selected = separate.iter().flat_map(|binary| &binary.ignored);
    let mut problems: Vec<String> =
        never_selected.map(|name| format!("`{name}` is ignored, and `--long` does not run its binary")).collect();
    binaries.extend(separate);

    problems.extend(left_out(&sources, &binaries, &root));
    problems.extend(scripts_left_out(&sources, &root)?);
    let all: Vec<&String> = binaries.iter().flat_map(|binary| &binary.tests).collect();
    let ignored: Vec<&String> = binaries.iter().flat_map(|binary| &binary.ignored).collect();
    problems.extend(unmatched("requirements.rs", requirements::patterns(), &all));
    problems.extend(unmatched("test.rs", test::QUICK_E2E.iter().copied(), &all));
    problems.extend(unmatched("suite.rs", suite::ignored_patterns(), &ignored));
    ensure!(problems.is_empty(), "the suite and the sources differ:\n  {}", problems.join("\n  "));
    eprintln!(
        "inventory: {} binaries hold all {} tests, of which {} are ignored",
        binaries.len(),
        all.len(),
        ignored.len()
    );
    Ok(())
}

impl Binary {
    /// The binaries of a `cargo test` command in this workspace.
    fn build(tests: &mut Command, workspace: &Path) -> anyhow::Result<Vec<Self>> {
        let describe = |built: &built::Built| {
            Ok(Self {
                sources: built.sources(workspace)?,
                tests: built.tests(&[], false)?,
                ignored: built.tests(&[], true)?,
                has_doc_tests: built.has_doc_tests,
            })
        };
        built::build(tests)?.iter().map(describe).collect()
    }

    /// Whether it has as many tests with this function's name as its sources declare. Modules may reuse a name.
    fn lists_every(&self, function: &str, sources: &[Source]) -> bool {
        let declared = sources.iter().flat_map(|source| source.tests.iter().map(move |name| (source, name)));
        let declared = declared.filter(|(source, name)| *name == function && self.sources.contains(&source.path));
        let listed = self.tests.iter().filter(|name| name.rsplit(':').next() == Some(function));
        listed.count() >= declared.count()
    }
}

/// Describes each Rust test of `sources` that none of `binaries` runs.
fn left_out(sources: &[Source], binaries: &[Binary], root: &Path) -> Vec<String> {
    let mut problems = Vec::new();
    for source in sources {
        let file = source.path.strip_prefix(root).unwrap_or(&source.path).display();
        let built: Vec<&Binary> = binaries.iter().filter(|binary| binary.sources.contains(&source.path)).collect();
        if built.is_empty() && !source.tests.is_empty() {
            problems
                .push(format!("{file}: no test binary includes it; check its `mod`, `test` and `required-features`"));
            continue;
        }
        for function in &source.tests {
            if !built.iter().any(|binary| binary.lists_every(function, sources)) {
                problems.push(format!("{file}: a test named `{function}` is not compiled; check its `cfg`"));
            }
        }
        if source.has_examples && !built.iter().any(|binary| binary.has_doc_tests) {
            problems.push(format!("{file}: its examples are in no library with documentation tests; check `doctest`"));
        }
    }
    problems
}

/// Describes each file with JavaScript or Python tests that the client's `npm test` does not select.
fn scripts_left_out(sources: &[Source], root: &Path) -> anyhow::Result<Vec<String>> {
    let manifest: Value = serde_json::from_str(&fs::read_to_string(root.join(CLIENT).join("package.json"))?)?;
    let pattern = manifest["scripts"]["test"].as_str().and_then(|it| it.strip_prefix("node --test ")?.split_once("/*"));
    let (dir, suffix) =
        pattern.with_context(|| format!("{CLIENT}: the script `test` is not `node --test DIR/*SUFFIX`"))?;
    let dir = root.join(CLIENT).join(dir);
    let is_selected = |path: &Path| path.parent() == Some(&dir) && path.to_string_lossy().ends_with(suffix);
    let files = sources.iter().filter(|source| source.has_script_tests && !is_selected(&source.path));
    let files = files.map(|source| source.path.strip_prefix(root).unwrap_or(&source.path).display());
    Ok(files.map(|file| format!("{file}: nothing runs its tests")).collect())
}

/// Describes each pattern of a file of xtask that occurs in none of `names`. Its test was probably renamed.
fn unmatched<'a>(file: &str, patterns: impl Iterator<Item = &'a str>, names: &[&String]) -> BTreeSet<String> {
    let stale = patterns.filter(|pattern| !names.iter().any(|name| name.contains(pattern)));
    stale.map(|pattern| format!("xtask/src/{file}: `{pattern}` matches no test")).collect()
}
