//! `cargo xtask ci`: everything a change has to pass.

use std::env;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::PathBuf;
use std::process::Command;
use std::thread::{self, JoinHandle};

use anyhow::{Context as _, bail, ensure};

use crate::cargo::{is_there, target_directory};
use crate::{fuzz, test};

/// Builds the tests and runs them. They wait most of the time, so lint, the simulation and the remaining builds use the idle processors.
/// The fuzzers run last, because their time limits need a processor. A failed step does not hide the others.
pub fn run() -> anyhow::Result<()> {
    // Asked for before the build, which may put a new file in its place: the name of a file that has gone is of no use.
    let program = env::current_exe().context("this program has no name")?;
    let tests = test::Built::all(false)?;
    let background = beside(program, &[&["lint"], &["simulate"], &["fuzz", "--build-only"]])?;
    let steps = [
        ("tests", tests.run()),
        ("benchmark and documentation tests", test::run_perf_and_doc_tests()),
        ("lint, simulation and fuzz build", background.join().unwrap_or_else(|_| bail!("a check has panicked"))),
        ("fuzz", fuzz::run(&fuzz::Args::short())),
    ];
    let failures: Vec<_> =
        steps.into_iter().filter_map(|(name, outcome)| Some(format!("{name}: {:#}", outcome.err()?))).collect();
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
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
