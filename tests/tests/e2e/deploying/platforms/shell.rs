//! An operator's shell, in which the test plays the programs that cannot run here, such as `docker` and `systemctl`.

use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::process::{Command, Stdio};
use std::time::Duration;
use std::{env, iter, thread};

use ciqadamq_tests::{command, programs};
use tempfile::TempDir;

/// Passes its call to the test, and runs the test's reply with its own input and output.
const RELAY: &str = r#"#!/bin/sh
here=$(dirname "$0")
printf '%s\0' "${SERVER:-}" "${0##*/}" "$@" > "$here/call.new"
mv "$here/call.new" "$here/call"
eval "$(cat "$here/reply")"
"#;

pub struct Call<'a> {
    /// The caller's variable `SERVER`.
    pub server: &'a str,
    /// The program's name and its arguments.
    pub words: &'a [&'a str],
}

pub enum Reply {
    Success,
    Failure(&'static str),
    /// Runs this command in place of the program.
    Run(Command),
}

/// Runs `shell` with `ciqadamq` and the `played` programs on its `PATH`. Returns all its output.
pub fn run(mut shell: Command, played: &[&str], mut play: impl FnMut(Call<'_>) -> Reply) -> Result<String, String> {
    let dir = TempDir::new().unwrap();
    let path = |name: &str| dir.path().join(name);
    for program in played {
        fs::write(path(program), RELAY).unwrap();
        fs::set_permissions(path(program), Permissions::from_mode(0o755)).unwrap();
    }
    symlink(command(dir.path()).get_program(), path("ciqadamq")).unwrap();
    programs::output(programs::find("mkfifo").arg(path("reply")));

    let usual = env::var_os("PATH").unwrap();
    shell.env("PATH", env::join_paths(iter::once(dir.path().into()).chain(env::split_paths(&usual))).unwrap());
    let log = File::create(path("log")).unwrap();
    let mut process = shell.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap();
    while process.try_wait().unwrap().is_none() {
        let Ok(call) = fs::read_to_string(path("call")) else {
            thread::sleep(Duration::from_millis(10));
            continue;
        };
        fs::remove_file(path("call")).unwrap();
        let words = Vec::from_iter(call.split_terminator('\0'));
        fs::write(path("reply"), line(play(Call { server: words[0], words: &words[1..] }))).unwrap();
    }
    let output = fs::read_to_string(path("log")).unwrap();
    if process.wait().unwrap().success() { Ok(output) } else { Err(output) }
}

fn line(reply: Reply) -> String {
    match reply {
        Reply::Success => "exit 0".into(),
        Reply::Failure(reason) => format!("echo {} >&2; exit 1", quote(reason.as_ref())),
        Reply::Run(command) => {
            let assign = |(name, value): (&OsStr, Option<&OsStr>)| format!("{}={}", quote(name), quote(value.unwrap()));
            let words = iter::once(command.get_program()).chain(command.get_args()).map(quote);
            format!("exec env {}", Vec::from_iter(command.get_envs().map(assign).chain(words)).join(" "))
        }
    }
}

fn quote(word: &OsStr) -> String {
    format!("'{}'", word.to_str().unwrap().replace('\'', r"'\''"))
}
