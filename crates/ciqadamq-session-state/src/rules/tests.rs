//! Replays the logs that the releases have recorded.

use std::fs;
use std::path::{Path, PathBuf};

use super::recording::{self, Step};
use super::{Rules, TABLE};
use crate::State;

/// The highest version that a release has.
const RELEASED_VERSION: u16 = 4;

struct Log {
    path: PathBuf,
    steps: Vec<Step>,
}

impl Log {
    /// The index of the first entry that has another result than in the release. `change` edits the rules in force.
    fn first_difference(&self, change: impl Fn(&mut Rules)) -> Option<usize> {
        let mut state = State::default();
        let position = self.steps.iter().position(|step| {
            change(&mut state.data.rules);
            recording::apply(&mut state, &step.entry) != step.checksums
        });
        position.map(|position| position + 1)
    }
}

fn files_in(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten();
    entries.map(|entry| entry.unwrap().path()).collect()
}

fn recorded_logs() -> Vec<Log> {
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/fixtures");
    let mut paths: Vec<_> = files_in(&fixtures).iter().flat_map(|release| files_in(&release.join("logs"))).collect();
    paths.sort();
    assert!(!paths.is_empty(), "{} has no logs", fixtures.display());
    let read = |path: PathBuf| Log { steps: postcard::from_bytes(&fs::read(&path).unwrap()).unwrap(), path };
    paths.into_iter().map(read).collect()
}

fn logs_of(version: u16) -> Vec<Log> {
    let prefix = format!("version-{version}-");
    let mut logs = recorded_logs();
    logs.retain(|log| log.path.file_name().unwrap().to_string_lossy().starts_with(&prefix));
    logs
}

#[test]
fn every_recorded_entry_has_the_result_that_it_had_in_its_release() {
    for log in recorded_logs() {
        assert_eq!(log.first_difference(|_| {}), None, "the index of the first difference in {}", log.path.display());
    }
}

#[test]
fn a_replica_that_starts_from_a_snapshot_gets_the_same_results() {
    let restart = |state: &State| State::decode(recording::GROUP, &state.encode(recording::GROUP).unwrap()).unwrap();
    for log in recorded_logs() {
        let mut state = State::default();
        for (position, step) in log.steps.iter().enumerate() {
            if position % 7 == 0 {
                state = restart(&state);
            }
            let checksums = recording::apply(&mut state, &step.entry);
            assert_eq!(checksums, step.checksums, "entry {position} of {}", log.path.display());
        }
    }
}

/// This shows that the logs reach every rule, on both sides of the version that adds or ends it.
#[test]
fn a_change_to_any_rule_of_a_released_version_fails_the_replay() {
    let mut unnoticed = Vec::new();
    for version in 2..=RELEASED_VERSION {
        let logs = logs_of(version);
        for (_, name, field) in TABLE.iter().filter(|(group, ..)| *group == "entries") {
            let holds = *field(&mut Rules::of(version));
            if holds == *field(&mut Rules::of(version - 1)) {
                continue;
            }
            let invert = |rules: &mut Rules| *field(rules) = !holds;
            if logs.iter().all(|log| log.first_difference(invert).is_none()) {
                unnoticed.push(format!("{name} in version {version}"));
            }
        }
    }
    assert_eq!(unnoticed, [""; 0]);
}

#[test]
fn only_the_table_of_rules_tests_a_version_number() {
    let mut pending = vec![Path::new(env!("CARGO_MANIFEST_DIR")).join("src")];
    let mut checked = 0;
    while let Some(path) = pending.pop() {
        if path.file_stem().is_some_and(|stem| stem == "rules") {
            continue;
        }
        pending.extend(files_in(&path));
        for line in fs::read_to_string(&path).iter().flat_map(|text| text.lines()) {
            assert!(!compares_version(line), "{}: name a rule in rules.rs for: {line}", path.display());
            checked += 1;
        }
    }
    assert!(checked > 0 && compares_version("if self.version() >= 4 {"));
}

fn compares_version(line: &str) -> bool {
    let code = line.split("//").next().unwrap_or_default().replace("()", "");
    code.split("version ").skip(1).any(|rest| {
        let operand = rest.trim_start_matches(['<', '>', '=', '!']);
        let operator = &rest[..rest.len() - operand.len()];
        !matches!(operator, "" | "=" | "=>") && operand.trim_start().starts_with(|first: char| first.is_ascii_digit())
    })
}
