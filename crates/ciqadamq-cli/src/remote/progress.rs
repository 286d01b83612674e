//! A progress bar on standard error.

use std::io::{IsTerminal as _, Write as _, stderr};

const WIDTH: usize = 30;

/// Redraws one line on a terminal. Elsewhere it prints a line for each tenth.
#[derive(Default)]
pub(super) struct ProgressBar {
    pub(super) done: usize,
}

impl ProgressBar {
    pub(super) fn show(&mut self, done: usize, total: usize, unit: &str) {
        let (before, is_terminal) = (std::mem::replace(&mut self.done, done), stderr().is_terminal());
        if total > 0 && (is_terminal || done * 10 / total > before * 10 / total) {
            let (bar, end) = ("#".repeat(done * WIDTH / total), if is_terminal && done < total { '\r' } else { '\n' });
            // A closed standard error must not stop the work.
            write!(stderr(), "[{bar:WIDTH$}] {done}/{total} {unit}{end}").ok();
        }
    }
}
