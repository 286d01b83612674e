//! `cargo xtask chat`: the example in `examples/chat`, on the development build.

use std::path::PathBuf;
use std::process::Command;

use anyhow::ensure;

use crate::cargo::{build_broker, execute, locate, root};

/// Runs until Ctrl-C, which the terminal also sends to the example.
pub fn run() -> anyhow::Result<()> {
    let dir = install()?;
    // `install` runs no script, and this one builds the page's client.
    execute(Command::new("npm").args(["run", "--silent", "prepare"]).current_dir(&dir))?;
    let broker = build_broker()?;
    let mut node = Command::new("node");
    node.arg("start.js").current_dir(dir).env("CIQADAMQ_BIN", broker);
    execute(&mut node)
}

/// Installs the example's packages, and returns its directory.
pub fn install() -> anyhow::Result<PathBuf> {
    ensure!(locate("npm").is_some(), "the example needs Node.js 20 or later, and npm; install them");
    let dir = root().join("examples/chat");
    let args = ["install", "--loglevel=error", "--no-audit", "--no-fund", "--ignore-scripts"];
    execute(Command::new("npm").args(args).current_dir(&dir))?;
    Ok(dir)
}
