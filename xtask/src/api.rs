//! `cargo xtask api`: compares the Rust API of every crate with a release, as a minor version.
//!
//! Left to itself, cargo-semver-checks compiles the engine twice for each crate. This task instead runs rustdoc once on
//! each side's workspace, over the dependencies that clippy has already checked, and hands the JSON files to the tool.

mod shipped;

use std::fs;
use std::path::{self, Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, bail, ensure};
use toml_edit::{DocumentMut, value};

use crate::cargo::{execute, output, root, target_directory};
use crate::workspace::END_TO_END;
use crate::{rustdoc, tools};

/// The commit of the last release, 2.7.0.
pub const RELEASE: &str = "91ca569";

/// The version of a crate whose API is internal.
pub const INTERNAL: &str = "0.0.0";

/// What to compare.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The commit to compare with
    #[arg(long, default_value = RELEASE)]
    baseline: String,
    /// Where the descriptions of baselines are kept [default: target/xtask/api]
    #[arg(long)]
    cache: Option<PathBuf>,
    /// Only these crates, such as ciqadamq-core
    crates: Vec<String>,
}

impl Default for Args {
    fn default() -> Self {
        Self { baseline: RELEASE.into(), cache: None, crates: Vec::new() }
    }
}

/// Checks every crate of the baseline, and reports at the end.
pub fn run(args: &Args) -> anyhow::Result<()> {
    let checker = tools::SEMVER_CHECKS.provide()?;
    let work = target_directory()?.join("xtask/api");
    let commit = output(git().args(["rev-parse", "--verify", &format!("{}^{{commit}}", args.baseline)]))?;
    let cache = path::absolute(args.cache.as_ref().unwrap_or(&work))?;
    let baseline = describe_baseline(&commit, &cache, &work)?;
    let released = released_crates(&baseline)?;
    if let Some(unknown) = args.crates.iter().find(|name| !released.contains(name)) {
        bail!("{} has no released crate named {unknown}", args.baseline);
    }
    let current = rustdoc::describe_workspace()?;
    let names = if args.crates.is_empty() { &released } else { &args.crates };
    let mut failed = Vec::new();
    for name in names {
        let compared = compare(&checker, name, &baseline, current);
        // Check the version only against the last release, because the changes since then decide which version a crate
        // must have.
        let versioned = if args.baseline == RELEASE { check_version(name) } else { Ok(()) };
        for error in [compared, versioned].into_iter().filter_map(Result::err) {
            eprintln!("{name}: {error:#}");
            failed.push(name.as_str());
        }
    }
    failed.dedup();
    ensure!(failed.is_empty(), "api failed: {}", failed.join(", "));
    eprintln!("api: {} crates are compatible with {}", names.len(), args.baseline);
    Ok(())
}

fn compare(checker: &Path, name: &str, baseline: &Path, current: &Path) -> anyhow::Result<()> {
    let current = current.join(json_name(name));
    ensure!(current.exists(), "the crate was released and no longer exists");
    let mut command = Command::new(checker);
    command.args(["semver-checks", "--release-type", "minor"]);
    command.arg("--baseline-rustdoc").arg(baseline.join(format!("{name}.json")));
    execute(command.arg("--current-rustdoc").arg(current))
}

/// A crate carries the version of the release that last changed what it ships. No other crate's version matters.
fn check_version(name: &str) -> anyhow::Result<()> {
    let product = version(&root().join("bin"))?;
    let own = version(&root().join("crates").join(name))?;
    let is_current = own == product || !shipped::has_changed(&format!("crates/{name}"), RELEASE)?;
    ensure!(is_current, "its source has changed; set its version to {product}");
    Ok(())
}

/// Returns a directory with `CRATE.json` for each released crate of `commit`.
fn describe_baseline(commit: &str, cache: &Path, work: &Path) -> anyhow::Result<PathBuf> {
    let cached = cache.join(format!("{commit}-{}", rustdoc::version()?));
    if cached.exists() {
        return Ok(cached);
    }
    let source = work.join("source");
    let archive = work.join("source.tar");
    recreate(&source)?;
    execute(git().args(["archive", commit, "--output"]).arg(&archive))?;
    execute(Command::new("tar").arg("-xf").arg(&archive).arg("-C").arg(&source))?;
    let mut released = Vec::new();
    // The launcher stays in the build. Without it, the dependencies would have other features than in lint.
    let mut internal = vec![END_TO_END.to_owned()];
    for entry in fs::read_dir(source.join("crates"))? {
        let entry = entry?;
        let names = if version(&entry.path())? == INTERNAL { &mut internal } else { &mut released };
        names.push(entry.file_name().to_string_lossy().into_owned());
        mark(&entry.path(), commit)?;
    }
    for package in ["bin", "tests", "xtask"] {
        mark(&source.join(package), commit)?;
    }
    copy_profiles(&source)?;
    // The new versions change the lock file, but only in our own crates.
    let described = rustdoc::describe_baseline(&source, &internal)?;
    let incomplete = cache.join("incomplete");
    recreate(&incomplete)?;
    for name in released {
        fs::copy(described.join(json_name(&name)), incomplete.join(format!("{name}.json")))
            .with_context(|| format!("rustdoc did not describe {name}"))?;
    }
    for used in [&described, &source] {
        fs::remove_dir_all(used).with_context(|| used.display().to_string())?;
    }
    fs::remove_file(&archive).with_context(|| archive.display().to_string())?;
    fs::rename(&incomplete, &cached).with_context(|| cached.display().to_string())?;
    Ok(cached)
}

/// Adds the commit to a package's version. Both sides share a build directory, in which cargo would otherwise take a
/// package of one side for the same version of the other.
fn mark(package: &Path, commit: &str) -> anyhow::Result<()> {
    let mut marked = manifest(package)?;
    marked["package"]["version"] = value(format!("{}+{commit}", version(package)?));
    fs::write(package.join("Cargo.toml"), marked.to_string()).with_context(|| package.display().to_string())
}

/// Copies our cargo profiles into a baseline. With the baseline's own profiles, cargo would check every dependency
/// again.
fn copy_profiles(workspace: &Path) -> anyhow::Result<()> {
    let mut changed = manifest(workspace)?;
    changed["profile"] = manifest(root())?["profile"].clone();
    fs::write(workspace.join("Cargo.toml"), changed.to_string()).with_context(|| workspace.display().to_string())
}

fn released_crates(baseline: &Path) -> anyhow::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(baseline)? {
        names.extend(entry?.file_name().to_string_lossy().strip_suffix(".json").map(String::from));
    }
    ensure!(!names.is_empty(), "{} is empty; delete it", baseline.display());
    names.sort();
    Ok(names)
}

fn json_name(package: &str) -> String {
    format!("{}.json", package.replace('-', "_"))
}

fn manifest(package: &Path) -> anyhow::Result<DocumentMut> {
    let path = package.join("Cargo.toml");
    let text = fs::read_to_string(&path).with_context(|| path.display().to_string())?;
    text.parse().with_context(|| path.display().to_string())
}

/// The version in the manifest of this directory. A version that is inherited from the workspace is an error.
pub fn version(package: &Path) -> anyhow::Result<String> {
    let manifest = manifest(package)?;
    let version = manifest.get("package").and_then(|package| package.get("version")?.as_str());
    Ok(version.with_context(|| format!("{} has no version of its own", package.display()))?.into())
}

fn recreate(dir: &Path) -> anyhow::Result<()> {
    if dir.exists() {
        fs::remove_dir_all(dir).with_context(|| dir.display().to_string())?;
    }
    fs::create_dir_all(dir).with_context(|| dir.display().to_string())
}

fn git() -> Command {
    let mut git = Command::new("git");
    git.current_dir(root());
    git
}
