//! Checks the documentation of our crates with rustdoc's lints.

use std::env;
use std::path::Path;
use std::process::Command;

use crate::cargo::{KAFKA, cargo, execute, output, root, target_directory, write_script};

/// Nobody reads the output, and JSON takes far less time and disk than HTML.
const FLAGS: &str = "-Z unstable-options --output-format json --document-private-items -D warnings";

/// Fails on any warning.
pub fn check() -> anyhow::Result<()> {
    let target = target_directory()?;
    let rustdoc = env::var("RUSTDOC").unwrap_or_else(|_| "rustdoc".into());
    // Cargo itself must not see `RUSTC_BOOTSTRAP`: build scripts watch it, and every dependency would be compiled again.
    let script = target.join("xtask/unstable-rustdoc");
    write_script(&script, &format!("RUSTC_BOOTSTRAP=1 exec {} \"$@\"", shlex::try_quote(&rustdoc)?))?;
    let mut doc = cargo(&["doc", "--workspace", "--no-deps", "--keep-going", "--locked", KAFKA])?;
    reuse_clippy_build(doc.env("RUSTDOC", script).env("RUSTDOCFLAGS", FLAGS))?;
    execute(doc.arg("--target-dir").arg(target.join("xtask/rustdoc")).env("CARGO_BUILD_BUILD_DIR", target))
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
