//! Runs the tool and reads its results.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// What is measured: whoever starts these tests says so, as `cargo xtask test` does. A binary that happens to lie about may be of
/// yesterday.
pub fn broker() -> PathBuf {
    let path = std::env::var_os("CIQADAMQ_BIN").map(PathBuf::from);
    let path =
        path.expect("CIQADAMQ_BIN is not set: name the broker's binary, or run `cargo xtask test`, which builds it");
    assert!(path.is_file(), "CIQADAMQ_BIN: there is no file `{}`", path.display());
    path
}

/// Runs a measurement and asserts that it succeeds.
pub fn measure(task: &str, args: &[&str], dir: &Path) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ciqadamq-perf"));
    command.arg(task).args(args).arg("--out").arg(dir).arg("--binary").arg(broker());
    // The machine that runs the tests has other things to do on every core.
    command.env_clear().env("PATH", std::env::var_os("PATH").unwrap_or_default());
    let output = command.output().unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    assert!(output.status.success(), "{}{}", text(&output.stdout), text(&output.stderr));
}

pub fn rows(path: &Path) -> Vec<Vec<(String, String)>> {
    let text = fs::read_to_string(path).unwrap();
    let mut lines = text.lines().map(|line| line.split(',').map(String::from).collect::<Vec<_>>());
    let head = lines.next().unwrap();
    lines.map(|line| head.iter().cloned().zip(line).collect()).collect()
}

pub fn cell<'a>(row: &'a [(String, String)], name: &str) -> &'a str {
    &row.iter().find(|(head, _)| head == name).unwrap().1
}
