//! Decides which of the slow checks run. A check is skipped if nothing that it builds differs from the last release.

mod lock;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context as _;

use self::lock::{Lock, Locked};
use crate::cargo::{output, root};
use crate::versions::RELEASE;
use crate::workspace::{self, Package};
use crate::{changed, simulate};

/// The files that every check depends on. The lock file is compared by its content instead, because it changes with the
/// version of every crate.
const SHARED_FILES: [&str; 3] = ["Cargo.toml", ".cargo", "xtask/src/cargo.rs"];

/// A check that takes minutes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Check {
    /// `cargo xtask simulate`
    Simulations,
    /// `cargo xtask fuzz`
    Fuzzers,
}

/// The checks that run, and the reason for each decision.
#[derive(Debug)]
pub struct Plan {
    running: Vec<Check>,
    reasons: Vec<String>,
}

impl Plan {
    /// Chooses among `checks`. All of them run with `everything`, and if the release cannot be compared.
    pub fn new(checks: &[Check], packages: &[Package], everything: bool) -> Self {
        if everything {
            return Self { running: checks.into(), reasons: Vec::new() };
        }
        Self::from_changes(checks, Changes::since(RELEASE, packages))
    }

    /// Whether this check runs.
    pub fn runs(&self, check: Check) -> bool {
        self.running.contains(&check)
    }

    /// Prints why each check runs or is skipped.
    pub fn report(&self) {
        self.reasons.iter().for_each(|reason| eprintln!("{reason}"));
    }

    fn from_changes(checks: &[Check], changes: anyhow::Result<Changes<'_>>) -> Self {
        let mut plan = Self { running: Vec::new(), reasons: Vec::new() };
        for &check in checks {
            let cause = match &changes {
                Ok(changes) => changes.first_below(check).map(|input| format!("{input} differs from the last release")),
                Err(error) => Some(format!("the last release cannot be compared: {error:#}")),
            };
            let name = check.name();
            plan.running.extend(cause.is_some().then_some(check));
            plan.reasons.push(match cause {
                Some(cause) => format!("{name}: not skipped, because {cause}"),
                None => format!("{name}: SKIPPED, because no input differs from {RELEASE}; --everything skips nothing"),
            });
        }
        plan
    }
}

impl Check {
    fn name(self) -> &'static str {
        match self {
            Self::Simulations => "simulations",
            Self::Fuzzers => "fuzzers",
        }
    }

    /// The check's inputs outside the crates.
    fn own_files(self) -> &'static [&'static str] {
        match self {
            Self::Simulations => &["xtask/src/simulate.rs"],
            Self::Fuzzers => &["xtask/src/fuzz.rs", "fuzz"],
        }
    }

    /// The packages of this lock file that the check builds. The fuzzers have a lock file of their own.
    fn builds(self, lock: &Lock) -> BTreeSet<&Locked> {
        lock.with_dependencies(|package| match self {
            Self::Simulations => simulate::PACKAGES.contains(&package.name.as_str()),
            Self::Fuzzers => false,
        })
    }
}

/// How the working tree differs from a commit.
struct Changes<'a> {
    packages: &'a [Package],
    files: Vec<String>,
    old_lock: Lock,
    lock: Lock,
    fuzz_lock: Lock,
    /// The fuzz targets include some sources by their paths.
    fuzz_source: String,
}

impl<'a> Changes<'a> {
    fn since(commit: &str, packages: &'a [Package]) -> anyhow::Result<Self> {
        let old_lock = output(Command::new("git").args(["show", &format!("{commit}:Cargo.lock")]).current_dir(root()))?;
        Self::new(packages, changed::files(commit)?, &old_lock)
    }

    fn new(packages: &'a [Package], files: Vec<String>, old_lock: &str) -> anyhow::Result<Self> {
        let read = |path: &str| fs::read_to_string(root().join(path)).with_context(|| path.to_owned());
        Ok(Self {
            packages,
            files,
            old_lock: Lock::parse(old_lock)?,
            lock: Lock::parse(&read("Cargo.lock")?)?,
            fuzz_lock: Lock::parse(&read("fuzz/Cargo.lock")?)?,
            fuzz_source: workspace::read_sources(&root().join("fuzz/fuzz_targets"))?,
        })
    }

    /// A changed file or dependency that this check is built from.
    fn first_below(&self, check: Check) -> Option<String> {
        let inputs = self.inputs(check);
        let is_input = |file: &&String| {
            let is_page = Path::new(file).extension().is_some_and(|extension| extension == "md");
            !is_page && inputs.iter().any(|input| root().join(file).starts_with(input))
        };
        self.files.iter().find(is_input).cloned().or_else(|| {
            let (old, new) = (check.builds(&self.old_lock), check.builds(&self.lock));
            old.symmetric_difference(&new).next().map(|package| format!("{} in Cargo.lock", package.name))
        })
    }

    /// The files and directories that this check is built from.
    fn inputs(&self, check: Check) -> Vec<PathBuf> {
        let is_fuzzing = check == Check::Fuzzers;
        let built = if is_fuzzing { self.fuzz_lock.with_dependencies(|_| true) } else { check.builds(&self.lock) };
        let is_built = |package: &&Package| {
            let is_included = is_fuzzing && self.fuzz_source.contains(&format!("crates/{}/", package.name));
            is_included || built.iter().any(|locked| locked.name == package.name)
        };
        let files = SHARED_FILES.iter().chain(check.own_files()).map(|file| root().join(file));
        files.chain(self.packages.iter().filter(is_built).map(|package| package.dir.clone())).collect()
    }
}
