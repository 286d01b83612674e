//! Prints results and errors, and turns them into exit codes.

use std::process::ExitCode;

/// Prints a text with a line end. Standard output that takes nothing is reported, not panicked about; a reader that has
/// had enough is no failure of ours.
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

/// Prints a text; what cannot be printed is a failure.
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
