//! Checks the dependencies against `deny.toml`, with cargo-deny.

use std::path::Path;
use std::process::Command;

use crate::cargo::{cargo, execute, root};
use crate::{requirements, tools};

/// The licences, bans and sources. Their result depends only on the checkout.
pub fn offline_checks() -> anyhow::Result<()> {
    let Some(deny) = requirements::linter(&tools::CARGO_DENY)? else { return Ok(()) };
    check(&deny, "Cargo.toml", &["--offline", "check", "licenses", "bans", "sources"])?;
    // `perf` is no part of the broker, so the bans do not apply. It would warn of each licence that only the broker has.
    check(&deny, "perf/Cargo.toml", &["--offline", "--log-level=error", "check", "licenses", "sources"])
}

/// `cargo xtask advisories`, which downloads the current database.
pub fn advisories() -> anyhow::Result<()> {
    check(&tools::CARGO_DENY.provide()?, "Cargo.toml", &["check", "advisories"])
}

fn check(deny: &Path, manifest: &str, args: &[&str]) -> anyhow::Result<()> {
    let workspace = ["--locked", "--manifest-path", manifest];
    // cargo-deny reads the crates of all platforms and features, and a build downloads only its own.
    execute(cargo(&["fetch", "--quiet"])?.args(workspace))?;
    execute(Command::new(deny).args(workspace).args(args).current_dir(root()))
}
