//! `cargo xtask cross`: runs the broker for 64-bit ARM Linux under QEMU, and type-checks it for macOS and Windows.

pub mod arm;
mod type_check;

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::cargo::{cargo, execute, output, root, target_directory, toolchain_cargo};
use crate::dist::Features;
use crate::phases::Phases;
use crate::targets::Selection;
use crate::tools;

const MACOS: &str = "aarch64-apple-darwin";
const WINDOWS: &str = "x86_64-pc-windows-msvc";
/// The targets. The toolchain needs the standard library of each.
pub const TARGETS: [&str; 3] = [arm::TARGET, MACOS, WINDOWS];

/// The end-to-end test that runs the README's commands.
const QUICK_START: &str = "interop::clients::the_next_lines_of_the_readme_work_word_for_word";

/// How to build.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The cargo profile; `dev` builds faster
    #[arg(long, default_value = "production")]
    profile: String,
}

/// Runs all steps, and prints the time of each.
pub fn run(args: &Args) -> anyhow::Result<()> {
    let phases = Phases::start("cross")?;
    if let Some(build) = phases.run("build for ARM", || arm::build(&args.profile, &Features::default())) {
        for (system, target) in [("macOS", MACOS), ("Windows", WINDOWS)] {
            phases.run(&format!("type-check for {system}"), || type_check::run(target, &args.profile, &build));
        }
        phases.run("quick start on ARM", || run_quick_start(&build.binary));
        println!("{}", build.binary.display());
    }
    phases.finish()
}

/// Whether the toolchain in this directory can compile for all [`TARGETS`].
pub fn has_targets(sysroot: &Path) -> bool {
    TARGETS.iter().all(|target| sysroot.join("lib/rustlib").join(target).is_dir())
}

fn run_quick_start(binary: &Path) -> anyhow::Result<()> {
    let mut test = cargo(&["test", "--locked"])?;
    test.args(Selection::e2e().args()).args(["--", "--exact", QUICK_START]);
    execute(test.env("CIQADAMQ_BIN", arm::emulated(binary)?))
}

/// A cargo command on the broker for `target`. It uses the installed toolchain if that has all targets.
fn cross_cargo(subcommand: &str, target: &str, profile: &str) -> anyhow::Result<Command> {
    let installed: PathBuf = output(Command::new("rustc").args(["--print", "sysroot"]).current_dir(root()))?.into();
    let sysroot = if has_targets(&installed) { installed } else { tools::CROSS_RUST.provide()? };
    let mut command = toolchain_cargo(&sysroot, &[subcommand, "--locked", "--package=ciqadamq"])?;
    command.args(["--target", target, "--profile", profile, "--target-dir"]).arg(directory()?);
    Ok(command)
}

fn directory() -> anyhow::Result<PathBuf> {
    Ok(target_directory()?.join("cross"))
}

#[cfg(test)]
mod tests {
    /// A wrong name would go unnoticed, because `cargo test` succeeds if no test matches.
    #[test]
    fn the_test_of_the_quick_start_exists() {
        let name = super::QUICK_START.strip_prefix("interop::clients::").unwrap();
        assert!(include_str!("../../tests/tests/e2e/interop/clients.rs").contains(&format!("#[test]\nfn {name}()")));
    }
}
