//! Checks that each plugin carries the version of the release that last changed it, because rmqtt lists that version.

mod shipped;

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, ensure};
use toml_edit::DocumentMut;

use crate::cargo::root;

/// The commit of the last release, 2.8.0.
pub const RELEASE: &str = "6a290756";

/// The version of a crate that is no plugin, and so shows its version nowhere.
pub const INTERNAL: &str = "0.0.0";

/// Checks every crate that has a version of its own. No other crate's version matters.
pub fn check() -> anyhow::Result<()> {
    let product = version(&root().join("bin"))?;
    let mut outdated = Vec::new();
    for entry in fs::read_dir(root().join("crates"))? {
        let dir = format!("crates/{}", entry?.file_name().to_string_lossy());
        let own = version(&root().join(&dir))?;
        if own != INTERNAL && own != product && shipped::has_changed(&dir, RELEASE)? {
            outdated.push(dir);
        }
    }
    ensure!(outdated.is_empty(), "set the version of these changed plugins to {product}: {}", outdated.join(", "));
    Ok(())
}

/// The version in the manifest of this directory. A version that is inherited from the workspace is an error.
pub fn version(package: &Path) -> anyhow::Result<String> {
    let path = package.join("Cargo.toml");
    let text = fs::read_to_string(&path).with_context(|| path.display().to_string())?;
    let manifest: DocumentMut = text.parse().with_context(|| path.display().to_string())?;
    let version = manifest.get("package").and_then(|package| package.get("version")?.as_str());
    Ok(version.with_context(|| format!("{} has no version of its own", package.display()))?.into())
}

fn git() -> Command {
    let mut git = Command::new("git");
    git.current_dir(root());
    git
}
