//! Checks that cargo can load the workspace from the image's build context. This takes seconds, unlike a build of the
//! image.
#![allow(clippy::unwrap_used)]

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use tempfile::TempDir;

use crate::cargo::{cargo, root};

fn lines(file: &str) -> Vec<String> {
    let text = fs::read_to_string(root().join(file)).unwrap();
    let lines: Vec<_> = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')).collect();
    lines.join("\n").replace("\\\n", "").lines().map(String::from).collect()
}

/// Copies what `.dockerignore` admits. That file must stay a plain list, which needs no pattern matching.
fn build_context() -> TempDir {
    let rules = lines(".dockerignore");
    assert_eq!(rules[0], "*");
    let context = TempDir::new().unwrap();
    for rule in &rules[1..] {
        let path = rule.strip_prefix('!').filter(|path| !path.contains(['*', '?', '[']));
        let path = path.unwrap_or_else(|| panic!("`{rule}` in .dockerignore is not of the form !PATH"));
        let mut copy = Command::new("cp");
        copy.args(["-r", "--parents", path]).arg(context.path()).current_dir(root());
        assert!(copy.status().unwrap().success(), "{path}");
    }
    context
}

fn fetch(tree: &Path) -> Output {
    cargo(&["fetch", "--locked"]).unwrap().current_dir(tree).output().unwrap()
}

#[test]
fn each_stage_that_runs_cargo_has_the_whole_context_and_nothing_else() {
    let mut copies = Vec::new();
    let mut runs = 0;
    for instruction in lines("deploy/Dockerfile") {
        match instruction.split(' ').next().unwrap() {
            "FROM" => copies.clear(),
            "COPY" | "ADD" => copies.push(instruction),
            "RUN" if instruction.contains("cargo ") => {
                assert_eq!(copies, ["COPY . ."], "{instruction}");
                runs += 1;
            }
            _ => {}
        }
    }
    assert!(runs > 0);
}

#[test]
fn cargo_loads_the_context() {
    let context = build_context();
    let loaded = fetch(context.path());
    assert!(loaded.status.success(), "{}", String::from_utf8_lossy(&loaded.stderr));
    assert!(context.path().join("deploy/ciqadamq.toml").is_file());

    // The check notices a target that a manifest names and the context lacks.
    fs::remove_dir_all(context.path().join("crates/ciqadamq-session-log/tests")).unwrap();
    assert!(!fetch(context.path()).status.success());
}
