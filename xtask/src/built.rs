//! Builds test binaries, and asks them and the compiler what they contain.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context as _;
use serde_json::Value;

use crate::cargo::output;

/// A test binary that cargo has built.
#[derive(Debug)]
pub struct Built {
    executable: PathBuf,
    /// Whether it belongs to a library whose examples `cargo test --doc` runs.
    pub has_doc_tests: bool,
}

/// Builds the binaries that a `cargo test` command would run.
pub fn build(tests: &mut Command) -> anyhow::Result<Vec<Built>> {
    tests.args(["--no-run", "--message-format=json-render-diagnostics"]);
    let messages = output(tests).context("the tests cannot be built")?;
    let mut built = Vec::new();
    for line in messages.lines().filter(|line| line.contains(r#""executable":""#)) {
        let artifact: Value = serde_json::from_str(line).context("cargo's message is not JSON")?;
        if artifact["profile"]["test"] == true {
            let executable = artifact["executable"].as_str().context("cargo names no test binary")?;
            built.push(Built { executable: executable.into(), has_doc_tests: artifact["target"]["doctest"] == true });
        }
    }
    Ok(built)
}

impl Built {
    /// The names of its tests that match `filter`, or of only the ignored ones among them.
    pub fn tests(&self, filter: &[String], only_ignored: bool) -> anyhow::Result<Vec<String>> {
        let mut list = Command::new(&self.executable);
        let listing = output(list.arg("--list").args(only_ignored.then_some("--ignored")).args(filter))?;
        Ok(listing.lines().filter_map(|line| line.strip_suffix(": test")).map(String::from).collect())
    }

    /// The canonical paths of the files that rustc has read for it. `workspace` is the directory in which rustc ran.
    pub fn sources(&self, workspace: &Path) -> anyhow::Result<BTreeSet<PathBuf>> {
        let rules = self.executable.with_extension("d");
        let rules = fs::read_to_string(&rules).with_context(|| rules.display().to_string())?;
        // The file is a Makefile with an empty rule for each source.
        let files = rules.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.strip_suffix(':'));
        let paths = files.map(|file| workspace.join(file.replace("\\ ", " ")));
        paths.map(|path| path.canonicalize().with_context(|| path.display().to_string())).collect()
    }
}
