//! `cargo xtask fmt`: formats the Rust code with rustfmt, and the Markdown with mdformat. Lint checks both.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::ensure;

use crate::cargo::{cargo, execute, locate, root};
use crate::{files, phases, tools};

/// Formats everything.
pub fn run() -> anyhow::Result<()> {
    rustfmt(&[])?;
    format_markdown()
}

/// Formats every page, with the settings in `.mdformat.toml`.
pub fn format_markdown() -> anyhow::Result<()> {
    ensure!(mdformat(&[])?, "mdformat has failed");
    Ok(())
}

/// Fails if a Rust file is not formatted.
pub fn check_rust() -> anyhow::Result<()> {
    rustfmt(&["--check"])
}

/// Fails if a page is not formatted.
pub fn check_markdown() -> anyhow::Result<()> {
    if locate("python3").is_none() {
        eprintln!("Markdown: skipped: python3 is not installed");
        return Ok(());
    }
    ensure!(mdformat(&["--check"])?, "the Markdown is not formatted; run `cargo xtask fmt`");
    Ok(())
}

fn rustfmt(args: &[&str]) -> anyhow::Result<()> {
    execute(cargo(&["fmt", "--all"])?.args(args))?;
    // These are separate workspaces, which `--all` does not cover.
    for manifest in ["perf/Cargo.toml", "fuzz/Cargo.toml"] {
        execute(cargo(&["fmt", "--manifest-path", manifest])?.args(args))?;
    }
    Ok(())
}

/// Returns whether mdformat has succeeded. [`execute`] would print the name of every page, and again in its error.
fn mdformat(args: &[&str]) -> anyhow::Result<bool> {
    let mut command = Command::new(tools::MDFORMAT.provide()?);
    command.args(args).args(pages(root())?);
    Ok(phases::wait(phases::spawn(&mut command, false)?)?.success())
}

/// Given a directory, mdformat would also format the pages of installed packages.
fn pages(dir: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut pages = files::below(dir)?;
    pages.retain(|path| path.extension().is_some_and(|extension| extension == "md"));
    Ok(pages)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dist::write;

    #[test]
    fn only_our_own_pages_are_formatted() -> anyhow::Result<()> {
        let dir = tempfile::tempdir()?;
        let ours = ["README.md", "docs/operating/backup.md"];
        let others =
            ["src/lib.rs", "target/a.md", "js/node_modules/a/a.md", "venv/lib/site-packages/a.md", ".git/a.md"];
        for path in ours.iter().chain(&others) {
            write(&dir.path().join(path), "")?;
        }
        assert_eq!(pages(dir.path())?, ours.map(|path| dir.path().join(path)));
        Ok(())
    }
}
