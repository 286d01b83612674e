//! `ciqadamq man` and `ciqadamq completions`, which are generated from the argument definitions.

use std::path::Path;
use std::process::ExitCode;

use clap::Command;
use clap_complete::Shell;

use crate::print::{failed, said};

pub(crate) fn man(command: Command, dir: &Path) -> ExitCode {
    match std::fs::create_dir_all(dir).and_then(|()| clap_mangen::generate_to(command, dir)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => failed(&format!("cannot write to `{}`: {error}", dir.display())),
    }
}

pub(crate) fn completions(mut command: Command, shell: Shell) -> ExitCode {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command, "ciqadamq", &mut script);
    said(String::from_utf8_lossy(&script).trim_end())
}
