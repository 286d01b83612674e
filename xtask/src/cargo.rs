//! Runs cargo and other tools in the root of the workspace, and provides cmake to build scripts.

use std::env;
use std::ffi::OsStr;
use std::fs;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, bail, ensure};

use crate::{phases, tools};

/// The feature that the packages and the image have besides the default ones.
pub const KAFKA: &str = "--features=ciqadamq/bridge-kafka";

/// Makes the crate `openssl-sys` link the system's OpenSSL instead of compiling its own.
const SYSTEM_OPENSSL: &str = "OPENSSL_NO_VENDOR";

/// The root of the workspace.
pub fn root() -> &'static Path {
    // The manifest of this package is one level below.
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap_or(Path::new("."))
}

/// A cargo command in the root. It uses the system's OpenSSL if that is installed, unless `OPENSSL_NO_VENDOR` is set.
pub fn cargo(args: &[&str]) -> anyhow::Result<Command> {
    static HAS_OPENSSL: LazyLock<bool> =
        LazyLock::new(|| is_there(Command::new("pkg-config").args(["--atleast-version=3", "openssl"])));
    let mut command = prepare(own_cargo(), args)?;
    if env::var_os(SYSTEM_OPENSSL).is_none() && *HAS_OPENSSL {
        command.env(SYSTEM_OPENSSL, "1");
    }
    Ok(command)
}

/// A cargo command for a binary that other machines run, which must not need their OpenSSL.
pub fn portable_cargo(args: &[&str]) -> anyhow::Result<Command> {
    let mut command = own_cargo();
    command.env_remove(SYSTEM_OPENSSL);
    prepare(command, args)
}

/// Like [`portable_cargo`], with the toolchain in `sysroot`.
pub fn toolchain_cargo(sysroot: &Path, args: &[&str]) -> anyhow::Result<Command> {
    let mut command = Command::new(sysroot.join("bin/cargo"));
    command.env("RUSTC", sysroot.join("bin/rustc")).env_remove(SYSTEM_OPENSSL);
    prepare(command, args)
}

/// The cargo that has started xtask.
fn own_cargo() -> Command {
    Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()))
}

fn prepare(mut command: Command, args: &[&str]) -> anyhow::Result<Command> {
    command.args(args).current_dir(root());
    // `cargo run` sets these variables to describe xtask itself. Some build scripts watch them, so those scripts and
    // all their dependants would be rebuilt whenever a build from here follows one from a shell.
    for (name, _) in env::vars_os() {
        let about_us =
            ["CARGO_MANIFEST_", "CARGO_PKG_"].iter().any(|prefix| name.to_string_lossy().starts_with(prefix));
        if about_us {
            command.env_remove(name);
        }
    }
    // rustc is faster on huge pages. A program that `cargo run` measures must keep its own setting.
    if cfg!(target_os = "linux") && args.first() != Some(&"run") && env::var_os("MALLOC_CONF").is_none() {
        command.env("MALLOC_CONF", "thp:always,metadata_thp:always");
    }
    // Installing cmake needs `cargo metadata`. Most builds work without cmake, and the others ask for it themselves.
    if args.first() != Some(&"metadata")
        && !on_path(OsStr::new("cmake"))
        && let Some(dir) = cmake().ok().and_then(Path::parent)
    {
        // Setting `CMAKE` instead would make the build scripts that watch that variable run again.
        let path = env::var_os("PATH").unwrap_or_default();
        command.env("PATH", env::join_paths(env::split_paths(&path).chain([dir.into()]))?);
    }
    Ok(command)
}

/// The cmake that builds librdkafka. The first call installs it if necessary.
pub fn cmake() -> anyhow::Result<&'static Path> {
    static CMAKE: LazyLock<anyhow::Result<PathBuf>> = LazyLock::new(|| tools::CMAKE.provide());
    CMAKE.as_deref().map_err(|error| anyhow!("the Kafka bridges need cmake; install it ({error:#})"))
}

/// Fails unless this machine can build the Kafka bridges.
pub fn require_kafka() -> anyhow::Result<()> {
    let has_compiler = env::var_os("CXX").is_some() || on_path(OsStr::new("c++"));
    ensure!(has_compiler, "the Kafka bridges need a C++ compiler; install one, such as g++");
    cmake().map(drop)
}

/// [`KAFKA`], if this machine can build it. The first call says why it cannot.
fn kafka_if_possible() -> Option<&'static str> {
    static IS_POSSIBLE: LazyLock<bool> =
        LazyLock::new(|| require_kafka().inspect_err(|error| eprintln!("building without Kafka: {error}")).is_ok());
    IS_POSSIBLE.then_some(KAFKA)
}

/// Gives every package of a build the features that it has in the development broker, so that our crates are compiled once.
pub fn test_features<'a>() -> Vec<&'a str> {
    ["--no-default-features", "--features=ciqadamq/default"].into_iter().chain(kafka_if_possible()).collect()
}

/// [`execute`] prints the duration of a command that takes at least this long.
const LONG: Duration = Duration::from_secs(10);

/// Prints a command and runs it. Any exit status but success is an error.
pub fn execute(command: &mut Command) -> anyhow::Result<()> {
    let line = show(command);
    phases::say(&format!("$ {line}"));
    let begun = Instant::now();
    let child = phases::spawn(command, false).with_context(|| format!("`{line}` cannot be started"))?;
    let status = phases::wait(child)?;
    if begun.elapsed() >= LONG {
        phases::say(&format!("({} s)", begun.elapsed().as_secs()));
    }
    if !status.success() {
        bail!("`{line}` failed: {status}");
    }
    Ok(())
}

/// The trimmed output of a command that must succeed. The error names only the program: arguments may be secret.
pub fn output(command: &mut Command) -> anyhow::Result<String> {
    let program = command.get_program().to_string_lossy().into_owned();
    let mut child = phases::spawn(command, true).with_context(|| format!("`{program}` cannot be started"))?;
    let mut output = Vec::new();
    let read = child.stdout.take().map(|mut stdout| stdout.read_to_end(&mut output));
    let status = phases::wait(child)?;
    read.transpose().with_context(|| format!("cannot read the output of `{program}`"))?;
    if !status.success() {
        bail!("`{program}` failed: {status}");
    }
    Ok(String::from_utf8_lossy(&output).trim().into())
}

/// Writes an executable shell script with one command.
pub fn write_script(path: &Path, command: &str) -> anyhow::Result<()> {
    path.parent().map_or(Ok(()), fs::create_dir_all).with_context(|| path.display().to_string())?;
    fs::write(path, format!("#!/bin/sh\n{command}\n")).with_context(|| path.display().to_string())?;
    output(Command::new("chmod").arg("+x").arg(path)).map(drop)
}

/// Runs a command without output, and returns whether it started and succeeded.
pub fn is_there(command: &mut Command) -> bool {
    let quiet = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    quiet.status().is_ok_and(|status| status.success())
}

/// Looks for a program on `PATH`, then in the `sbin` directories, as the tests do.
pub fn locate(program: &str) -> Option<PathBuf> {
    env::split_paths(&env::var_os("PATH").unwrap_or_default())
        .chain(["/usr/local/sbin", "/usr/sbin", "/sbin"].map(PathBuf::from))
        .map(|dir| dir.join(program).with_extension(env::consts::EXE_EXTENSION))
        .find(|path| path.is_file())
}

/// The output of `cargo metadata`, with `args` as further arguments.
pub fn metadata(args: &[&str]) -> anyhow::Result<serde_json::Value> {
    let mut command = cargo(&["metadata", "--format-version", "1"])?;
    let output = command.args(args).stderr(Stdio::inherit()).output().context("cargo metadata cannot be started")?;
    if !output.status.success() {
        bail!("cargo metadata failed: {}", output.status);
    }
    serde_json::from_slice(&output.stdout).context("cargo metadata gave something that is no JSON")
}

/// The broker's binary, as a build with the given profile leaves it.
pub fn broker_binary(release: bool) -> anyhow::Result<PathBuf> {
    binary_in(if release { "release" } else { "debug" })
}

/// The broker's binary in a profile's directory.
pub fn binary_in(directory: &str) -> anyhow::Result<PathBuf> {
    Ok(target_directory()?.join(directory).join(format!("ciqadamq{}", env::consts::EXE_SUFFIX)))
}

/// Builds the broker for development, and returns its binary.
pub fn build_broker() -> anyhow::Result<PathBuf> {
    build_shipped_broker(false)
}

/// Builds the broker with the features of the packages, and returns its binary. It omits the Kafka bridges if
/// this machine cannot build them.
pub fn build_shipped_broker(release: bool) -> anyhow::Result<PathBuf> {
    let mut build = cargo(&["build", "--package", "ciqadamq"])?;
    execute(build.args(release.then_some("--release")).args(kafka_if_possible()))?;
    broker_binary(release)
}

/// Builds the broker for a benchmark, and returns its binary.
pub fn build_benchmark_broker() -> anyhow::Result<PathBuf> {
    eprintln!("building ciqadamq with optimisation, which takes many minutes the first time");
    execute(&mut cargo(&["build", "--package", "ciqadamq", "--locked", "--release"])?)?;
    broker_binary(true)
}

/// Cargo's target directory.
pub fn target_directory() -> anyhow::Result<PathBuf> {
    let metadata = metadata(&["--no-deps"])?;
    let target = metadata["target_directory"].as_str().context("cargo metadata names no target directory")?;
    Ok(target.into())
}

fn on_path(program: &OsStr) -> bool {
    let Some(path) = env::var_os("PATH") else { return false };
    env::split_paths(&path).any(|dir| dir.join(program).with_extension(env::consts::EXE_EXTENSION).is_file())
}

fn show(command: &Command) -> String {
    let program = Path::new(command.get_program()).file_stem().unwrap_or(command.get_program());
    let words = std::iter::once(program).chain(command.get_args());
    words.map(|word| word.to_string_lossy().into_owned()).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_build_for_other_machines_ignores_the_shells_choice_of_openssl() {
        for command in [portable_cargo(&["metadata"]), toolchain_cargo(Path::new("sysroot"), &["metadata"])] {
            assert!(command.unwrap().get_envs().any(|variable| variable == (OsStr::new(SYSTEM_OPENSSL), None)));
        }
    }
}
