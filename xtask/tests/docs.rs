//! Builds the manual, and searches it in a browser.

use std::env;
use std::process::{Command, Stdio};

use anyhow::{Context as _, ensure};

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/clients/manual/search.js");

#[test]
fn chromium_finds_a_key_in_the_manual() -> anyhow::Result<()> {
    let built = Command::new(env!("CARGO_BIN_EXE_xtask")).arg("docs").stderr(Stdio::inherit()).output()?;
    ensure!(built.status.success(), "the manual was not built");
    let first_page = String::from_utf8(built.stdout)?;

    let path = env::var_os("PATH").unwrap_or_default();
    let chromium = env::split_paths(&path).map(|dir| dir.join("chromium")).find(|program| program.is_file());
    let mut node = Command::new("node");
    node.args([SCRIPT, first_page.trim()]).env("CHROMIUM", chromium.context("this test needs `chromium`")?);
    node.env("NODE_PATH", env::var_os("CIQADAMQ_BROWSER_MODULES").unwrap_or_default());
    ensure!(node.status()?.success(), "the search has failed");
    Ok(())
}
