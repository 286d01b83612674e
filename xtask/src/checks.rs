//! The checks that `cargo xtask test --with-checks` runs beside the tests, which wait most of the time.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::PathBuf;
use std::process::Command;
use std::thread::{self, JoinHandle};

use anyhow::{Context as _, bail};

use crate::cargo::{is_there, target_directory};

/// The API check comes after lint, whose dependencies it reuses.
const TASKS: &[&[&str]] = &[&["lint"], &["simulate"], &["api"], &["fuzz", "--build-only"]];

/// The running checks.
pub struct Checks(JoinHandle<anyhow::Result<()>>);

impl Checks {
    /// `program` is this xtask.
    pub fn start(program: PathBuf) -> anyhow::Result<Self> {
        beside(program, TASKS).map(Self)
    }

    /// Waits for all of them.
    pub fn finish(self) -> anyhow::Result<()> {
        self.0.join().unwrap_or_else(|_| bail!("a check has panicked"))
    }
}

/// Runs other tasks one after the other, at the lowest priority. Each says what it did when it has ended.
fn beside(program: PathBuf, tasks: &'static [&[&str]]) -> anyhow::Result<JoinHandle<anyhow::Result<()>>> {
    let logs = target_directory()?.join("xtask");
    fs::create_dir_all(&logs).with_context(|| logs.display().to_string())?;
    let one = move |task: &[&str]| {
        let path = logs.join(format!("{}.log", task[0]));
        let log = File::create(&path).with_context(|| path.display().to_string())?;
        let mut command = Command::new(&program);
        if is_there(Command::new("nice").arg("true")) {
            command = Command::new("nice");
            command.args(["-n", "19"]).arg(&program);
        }
        let status = command.args(task).stdout(log.try_clone()?).stderr(log).status()?;
        let text = fs::read_to_string(&path)?;
        // In one piece, between the lines of the tests.
        std::io::stderr().lock().write_all(format!("\n== {}\n{text}== end\n", task.join(" ")).as_bytes())?;
        if !status.success() {
            bail!("{} failed: {status}", task[0]);
        }
        anyhow::Ok(())
    };
    Ok(thread::spawn(move || {
        let outcomes: Vec<_> = tasks.iter().map(|task| one(task)).collect();
        outcomes.into_iter().collect()
    }))
}
