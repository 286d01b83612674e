//! Builds the broker for 64-bit ARM Linux with Debian's cross compiler, and runs it with qemu-user.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use serde_json::Value;

use super::{cross_cargo, directory};
use crate::cargo::{cmake, locate, output, write_script};
use crate::dist::Features;

/// The name of the system for rustc.
pub const TARGET: &str = "aarch64-unknown-linux-gnu";
const EMULATOR: &str = "qemu-aarch64";
/// Where the cross compiler's packages keep the C library.
const LIBRARIES: &str = "/usr/aarch64-linux-gnu";

/// A finished build.
pub struct Build {
    /// The broker.
    pub binary: PathBuf,
    /// Cargo's JSON messages.
    pub(super) messages: Vec<Value>,
}

/// Builds the binary of the packages.
pub fn build(profile: &str, features: &Features) -> anyhow::Result<Build> {
    require(&["aarch64-linux-gnu-g++", EMULATOR])?;
    cmake()?;
    let mut cargo = cross_cargo("build", TARGET, profile)?;
    cargo.args([&features.argument(), "--message-format=json-render-diagnostics"]);
    cargo.env("CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER", "aarch64-linux-gnu-gcc");
    let messages: Vec<Value> = output(&mut cargo)?.lines().map(serde_json::from_str).collect::<Result<_, _>>()?;
    let binary = messages.iter().find_map(|message| message["executable"].as_str());
    Ok(Build { binary: binary.context("cargo names no binary")?.into(), messages })
}

/// Writes a script that runs `binary` on this machine, and returns its path.
pub fn emulated(binary: &Path) -> anyhow::Result<PathBuf> {
    require(&[EMULATOR])?;
    let script = directory()?.join("emulated/ciqadamq");
    let path = binary.to_string_lossy();
    let quoted = shlex::try_quote(&path)?;
    write_script(&script, &format!("exec {EMULATOR} -L {LIBRARIES} {quoted} \"$@\""))?;
    Ok(script)
}

fn require(programs: &[&str]) -> anyhow::Result<()> {
    for program in programs {
        ensure!(
            locate(program).is_some(),
            "`{program}` is not installed; on Debian, run `apt install cmake g++-aarch64-linux-gnu qemu-user`"
        );
    }
    Ok(())
}
