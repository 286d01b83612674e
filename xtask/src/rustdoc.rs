//! Runs rustdoc once for two checks: its lints check the documentation, and its JSON files describe the API.

use std::env;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

use anyhow::{Context as _, anyhow};

use crate::cargo::{cargo, execute, output, root, target_directory, write_script};
use crate::lint;

/// cargo-semver-checks needs the private and hidden items too.
const FLAGS: &str = "-Z unstable-options --output-format json --document-private-items --document-hidden-items";

/// Returns a directory with a JSON file for each of our crates. A warning about their documentation is an error.
pub fn describe_workspace() -> anyhow::Result<&'static Path> {
    static DESCRIBED: LazyLock<anyhow::Result<PathBuf>> = LazyLock::new(|| {
        let mut doc = command("-D warnings")?;
        reuse_clippy_build(doc.arg("--locked").args(lint::FEATURES))?;
        run(doc, "workspace")
    });
    DESCRIBED.as_deref().map_err(|error| anyhow!("{error:#}"))
}

/// Describes the libraries of another state of the workspace, except for the packages in `excluded`.
pub fn describe_baseline(workspace: &Path, excluded: &[String]) -> anyhow::Result<PathBuf> {
    let mut doc = command("--cap-lints allow")?;
    doc.arg("--lib").args(excluded.iter().map(|name| format!("--exclude={name}"))).current_dir(workspace);
    run(doc, "baseline")
}

/// rustdoc's version, with which the JSON format changes.
pub fn version() -> anyhow::Result<String> {
    let line = output(Command::new(program()).arg("--version").current_dir(root()))?;
    Ok(line.split(' ').nth(1).context("rustdoc names no version")?.into())
}

fn command(lint_level: &str) -> anyhow::Result<Command> {
    // Cargo itself must not see `RUSTC_BOOTSTRAP`: build scripts watch it, and every dependency would be compiled again.
    let script = target_directory()?.join("xtask/unstable-rustdoc");
    write_script(&script, &format!("RUSTC_BOOTSTRAP=1 exec '{}' \"$@\"", program()))?;
    let mut doc = cargo(&["doc", "--workspace", "--no-deps"])?;
    doc.env("RUSTDOC", script).env("RUSTDOCFLAGS", format!("{FLAGS} {lint_level}"));
    Ok(doc)
}

/// Sets the variables of `cargo clippy -- -D warnings`, so that cargo takes our crates as checked. If clippy changes them,
/// cargo only checks those crates again.
fn reuse_clippy_build(doc: &mut Command) -> anyhow::Result<()> {
    let sysroot = output(Command::new("rustc").arg("--print=sysroot").current_dir(root()))?;
    let driver = Path::new(&sysroot).join("bin/clippy-driver");
    if driver.exists() {
        doc.env("RUSTC_WORKSPACE_WRAPPER", driver);
        doc.env("CLIPPY_ARGS", "-D__CLIPPY_HACKERY__warnings__CLIPPY_HACKERY__");
    }
    Ok(())
}

fn run(mut doc: Command, name: &str) -> anyhow::Result<PathBuf> {
    let target = target_directory()?.join("xtask/rustdoc").join(name);
    // The file of an earlier run would hide that a crate is gone.
    if target.exists() {
        fs::remove_dir_all(&target).with_context(|| target.display().to_string())?;
    }
    execute(doc.arg("--target-dir").arg(&target).env("CARGO_BUILD_BUILD_DIR", target_directory()?))?;
    Ok(target.join("doc"))
}

fn program() -> String {
    env::var("RUSTDOC").unwrap_or_else(|_| "rustdoc".into())
}
