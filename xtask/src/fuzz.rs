//! `cargo xtask fuzz`: builds the fuzz targets and runs them.
//!
//! The stable compiler suffices: ordinary code generation flags give libFuzzer its coverage data. Only the sanitizers
//! would need a nightly compiler.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, bail};

use crate::cargo::{cargo, execute, root, target_directory};

/// The flags that `cargo-fuzz` passes, without the one for the sanitizer.
const FLAGS: &[&str] = &[
    "--cfg",
    "fuzzing",
    "-Cpasses=sancov-module",
    "-Cllvm-args=-sanitizer-coverage-level=4",
    "-Cllvm-args=-sanitizer-coverage-inline-8bit-counters",
    "-Cllvm-args=-sanitizer-coverage-pc-table",
    "-Cllvm-args=-sanitizer-coverage-trace-compares",
    "-Ccodegen-units=1",
];

/// What to run, and for how long.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// One target; all of them when left out
    target: Option<String>,
    /// Seconds for each target
    #[arg(long, visible_alias = "secs", default_value_t = 60)]
    seconds: u32,
    /// Add the inputs that reached something new to the corpus
    #[arg(long)]
    keep: bool,
    /// Build the targets and run none
    #[arg(long)]
    build_only: bool,
}

impl Args {
    /// Long enough for each target to try its corpus and the inputs near it.
    pub fn short() -> Self {
        Self { target: None, seconds: 10, keep: false, build_only: false }
    }

    /// Builds every target and runs none.
    pub fn build_only() -> Self {
        Self { build_only: true, ..Self::short() }
    }
}

/// Builds and runs the selected targets. A finding in one target does not stop the others.
pub fn run(args: &Args) -> anyhow::Result<()> {
    if !cfg!(any(target_os = "linux", target_os = "macos")) {
        eprintln!("fuzz: SKIPPED, NOTHING IS FUZZED HERE: the fuzzer runs on Linux and macOS");
        return Ok(());
    }
    let fuzz = root().join("fuzz");
    let known = targets(&fuzz)?;
    let wanted: Vec<&String> = match &args.target {
        Some(target) => known.iter().filter(|name| *name == target).collect(),
        None => known.iter().collect(),
    };
    if wanted.is_empty() {
        bail!("no such fuzz target; there are {}", known.join(", "));
    }
    let host = host()?;
    let mut build = cargo(&["build", "--release", "--locked", "--target", &host])?;
    build.arg("--target-dir").arg(target_directory()?.join("fuzz")).current_dir(&fuzz);
    build.env("CARGO_ENCODED_RUSTFLAGS", FLAGS.join("\u{1f}"));
    if let Some(target) = &args.target {
        build.args(["--bin", target]);
    }
    execute(&mut build)?;
    if args.build_only {
        return Ok(());
    }
    let mut failed = Vec::new();
    for target in wanted {
        eprintln!("fuzzing {target} for {} s", args.seconds);
        if let Err(error) = fuzz_one(&fuzz, &host, target, args) {
            eprintln!("{target}: {error:#}");
            failed.push(target.as_str());
        }
    }
    if failed.is_empty() { Ok(()) } else { bail!("found something: {}; see fuzz/artifacts", failed.join(", ")) }
}

fn fuzz_one(fuzz: &Path, host: &str, target: &str, args: &Args) -> anyhow::Result<()> {
    let corpus = fuzz.join("corpus").join(target);
    let artifacts = fuzz.join("artifacts").join(target);
    let builds = target_directory()?;
    let found = builds.join("tmp/fuzz-corpus").join(target);
    for dir in [&corpus, &artifacts, &found] {
        std::fs::create_dir_all(dir).with_context(|| format!("cannot make {}", dir.display()))?;
    }
    let mut run = Command::new(builds.join("fuzz").join(host).join("release").join(target));
    run.current_dir(fuzz);
    // New inputs go to the first directory.
    if !args.keep {
        run.arg(&found);
    }
    run.arg(&corpus);
    run.args([
        format!("-max_total_time={}", args.seconds),
        format!("-artifact_prefix={}/", artifacts.display()),
        "-timeout=10".into(),
        "-rss_limit_mb=2048".into(),
        "-max_len=4096".into(),
        "-print_final_stats=1".into(),
        "-verbosity=0".into(),
    ]);
    execute(&mut run)
}

fn targets(fuzz: &Path) -> anyhow::Result<Vec<String>> {
    let dir = fuzz.join("fuzz_targets");
    let entries = std::fs::read_dir(&dir).with_context(|| format!("cannot read {}", dir.display()))?;
    let files = entries.filter_map(|entry| Some(PathBuf::from(entry.ok()?.file_name())));
    let mut names: Vec<String> = files.filter_map(|file| Some(file.file_stem()?.to_str()?.to_owned())).collect();
    names.sort();
    Ok(names)
}

/// The host's target triple. With an explicit `--target`, cargo builds build scripts and macros without [`FLAGS`].
fn host() -> anyhow::Result<String> {
    let output = Command::new("rustc").arg("-vV").output().context("rustc cannot be run")?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let host = text.lines().find_map(|line| line.strip_prefix("host: "));
    host.map(str::to_owned).context("rustc does not name its host")
}
