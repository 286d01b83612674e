//! Gives each test only what it has declared.
//!
//! Cargo and nextest start every test binary through `runner.sh`, their target runner. That script compares the names
//! of the selected tests with the declarations, which this module writes out as shell code.

#[cfg(test)]
#[cfg(unix)]
mod tests;

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fmt::Write as _;
#[cfg(unix)]
use std::os::unix::fs::symlink;
#[cfg(windows)]
use std::os::windows::fs::symlink_file as symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use anyhow::Context as _;

use super::BASIC_PROGRAMS;
use super::kinds::{GUARDED_CAPABILITIES, Grant, Requirement};
use super::probes::program;
use crate::cargo::is_there;

/// The value of a tool's variable in the tests that have not declared the tool. Without the variable, they could find
/// another copy.
const UNDECLARED_TOOL: &str = "/not-declared-in-requirements.rs";

/// The script and its files. Dropping the value deletes them.
#[derive(Debug)]
pub struct Runner {
    dir: PathBuf,
    grants: Vec<Grant>,
    isolation: Isolation,
}

/// How much the runner can withhold on this machine. Each level includes the ones before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Isolation {
    /// Programs and tools. An ordinary user has no privilege to withhold.
    Programs,
    /// Root's capabilities.
    Capabilities,
    /// The files of features, and root's right to write to the system's directories.
    Mounts,
}

/// What a test gets from the runner.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Needs {
    /// Only the basic programs.
    Nothing,
    /// Further programs, but no privilege.
    Programs,
    /// A privilege, and perhaps programs.
    Root,
}

impl Runner {
    /// Writes a runner into `dir`. It withholds each of `requirements` from a test unless one of `grants` has it.
    pub(super) fn create<'a>(
        dir: PathBuf,
        requirements: impl Iterator<Item = &'a Requirement>,
        grants: Vec<Grant>,
    ) -> anyhow::Result<Self> {
        let mut runner = Self { dir, grants, isolation: Isolation::Programs };
        runner.write(requirements).with_context(|| runner.dir.display().to_string())?;
        let is_usable = |isolation: &Isolation| runner.leaves_tests_their_directories(*isolation);
        let strongest = [Isolation::Mounts, Isolation::Capabilities].into_iter().find(is_usable);
        runner.isolation = strongest.unwrap_or(Isolation::Programs);
        Ok(runner)
    }

    /// The argument that makes `cargo test` or nextest use this runner.
    pub fn cargo_argument(&self) -> String {
        let words = self.words(self.isolation);
        let words: toml_edit::Array = words.iter().map(|word| word.to_string_lossy().into_owned()).collect();
        format!("--config=target.'cfg(unix)'.runner={words}")
    }

    /// What the test with this name gets.
    pub fn needs(&self, name: &str) -> Needs {
        let grants = || self.grants.iter().filter(|grant| grant.tests.iter().any(|pattern| name.contains(pattern)));
        match grants().next() {
            None => Needs::Nothing,
            Some(_) if grants().any(|grant| grant.capabilities.is_some()) => Needs::Root,
            Some(_) => Needs::Programs,
        }
    }

    /// Substrings of the names of the tests that get more than [`Needs::Nothing`].
    pub fn patterns(&self) -> impl Iterator<Item = &'static str> {
        self.grants.iter().flat_map(|grant| grant.tests).copied()
    }

    pub(super) fn isolation(&self) -> Isolation {
        self.isolation
    }

    fn write<'a>(&self, requirements: impl Iterator<Item = &'a Requirement>) -> anyhow::Result<()> {
        // A run that was killed may have left the directory.
        if self.dir.exists() {
            fs::remove_dir_all(&self.dir)?;
        }
        // A basic program that is missing fails only the tests that use it.
        link_programs(&self.dir.join("basic"), BASIC_PROGRAMS.split_whitespace().flat_map(program))?;
        let mut code = withholding_code(requirements)?;
        for (index, grant) in self.grants.iter().enumerate() {
            link_programs(&self.dir.join(index.to_string()), grant.programs.iter().cloned())?;
            code += &granting_code(index, grant)?;
        }
        fs::write(self.dir.join("grants.sh"), code)?;
        Ok(fs::write(self.dir.join("runner.sh"), include_str!("runner.sh"))?)
    }

    /// Whether an isolation works here. It also fails if root needs its capabilities to use another user's checkout.
    fn leaves_tests_their_directories(&self, isolation: Isolation) -> bool {
        let mut probe = self.command(isolation);
        probe.args(["sh", "-c", r#"test -w "$0" && test -w "$1""#]);
        is_there(probe.arg(self.dir.join("../..")).arg(env::temp_dir()))
    }

    fn command(&self, isolation: Isolation) -> Command {
        let words = self.words(isolation);
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]);
        command
    }

    fn words(&self, isolation: Isolation) -> Vec<OsString> {
        let (shell, name): (&[&str], _) = match isolation {
            Isolation::Programs => (&["sh"], "programs"),
            Isolation::Capabilities => (&["sh"], "capabilities"),
            Isolation::Mounts => (&["unshare", "--mount", "sh"], "mounts"),
        };
        shell.iter().map(OsString::from).chain([self.dir.join("runner.sh").into(), name.into()]).collect()
    }
}

impl Drop for Runner {
    fn drop(&mut self) {
        // The files are small, and no later run reads them.
        fs::remove_dir_all(&self.dir).ok();
    }
}

fn link_programs(dir: &Path, programs: impl Iterator<Item = PathBuf>) -> anyhow::Result<()> {
    fs::create_dir_all(dir)?;
    for program in programs.collect::<BTreeSet<_>>() {
        symlink(&program, dir.join(program.file_name().context("a program has no name")?))?;
    }
    Ok(())
}

/// Sets the variables of `runner.sh` for a test that has declared nothing.
fn withholding_code<'a>(requirements: impl Iterator<Item = &'a Requirement>) -> anyhow::Result<String> {
    let mut code = format!("capabilities=-{}\n", GUARDED_CAPABILITIES.join(",-"));
    for requirement in requirements {
        match requirement {
            Requirement::Tool(tool) | Requirement::NodeTool(tool) => {
                writeln!(code, "export {}={UNDECLARED_TOOL}", tool.variable)?;
            }
            Requirement::Feature { file, .. } => writeln!(code, r#"feature_files="$feature_files {file}""#)?,
            Requirement::Programs(_) | Requirement::Privilege { .. } | Requirement::Probe(_) => {}
        }
    }
    Ok(code)
}

/// Changes those variables if one of the grant's tests is selected. `index` names its directory of links.
fn granting_code(index: usize, grant: &Grant) -> anyhow::Result<String> {
    let mut code = format!("case $tests in *{}*)\n", grant.tests.join("* | *"));
    writeln!(code, "  path=$path:$dir/{index}")?;
    let mut names: Vec<&str> = grant.programs.iter().filter_map(|program| program.file_name()?.to_str()).collect();
    for (variable, path) in &grant.variables {
        writeln!(code, "  export {variable}='{}'", path.to_string_lossy().replace('\'', r"'\''"))?;
        names.push(variable);
    }
    for file in &grant.files {
        writeln!(code, r#"  visible_files="$visible_files {file}""#)?;
        names.push(file);
    }
    if let Some(capabilities) = &grant.capabilities {
        writeln!(code, "  needs_root=yes")?;
        names.push("root");
        for capability in capabilities {
            writeln!(code, "  capabilities=$capabilities,+{capability}")?;
            names.push(capability);
        }
    }
    writeln!(code, "  declared=\"$declared {}\"\nesac", names.join(" "))?;
    Ok(code)
}
