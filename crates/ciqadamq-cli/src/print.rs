//! Prints results and errors, and turns them into exit codes.

use std::process::ExitCode;

/// Prints a line. A write error is reported instead of causing a panic. A closed pipe, as after `head`, is not an
/// error.
pub fn say(text: &str) -> std::io::Result<()> {
    use std::io::{ErrorKind, Write};
    let mut out = std::io::stdout().lock();
    match writeln!(out, "{text}").and_then(|()| out.flush()) {
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
        Err(error) => {
            eprintln!("error: standard output: {error}");
            Err(error)
        }
        Ok(()) => Ok(()),
    }
}

/// Prints a line, and returns exit code 1 if that fails.
pub fn said(text: &str) -> ExitCode {
    if say(text).is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Prints an error and returns exit code 1.
pub fn failed(what: &dyn std::fmt::Display) -> ExitCode {
    let priority = if crate::is_journal(std::io::stderr()) { "<3>" } else { "" };
    // The journal makes an entry of each line.
    eprintln!("{priority}error: {}", what.to_string().replace('\n', &format!("\n{priority}")));
    ExitCode::FAILURE
}
