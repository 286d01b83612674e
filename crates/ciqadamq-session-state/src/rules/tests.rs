//! Replays the logs that the releases have recorded.

use std::fs;
use std::path::{Path, PathBuf};

use super::recording::{self, REVIEW_INTERVAL, Review, Step};
use super::{Rules, TABLE};
use crate::State;

/// The highest version that a release has.
const RELEASED_VERSION: u16 = 9;

struct Log {
    path: PathBuf,
    steps: Vec<Step>,
    reviews: Vec<Review>,
}

impl Log {
    fn read(path: PathBuf) -> Self {
        let bytes = fs::read(&path).unwrap();
        let (steps, rest) = postcard::take_from_bytes(&bytes).unwrap();
        let reviews = if rest.is_empty() { Vec::new() } else { postcard::from_bytes(rest).unwrap() };
        Self { path, steps, reviews }
    }

    fn name(&self) -> &str {
        self.path.file_name().unwrap().to_str().unwrap()
    }

    /// The first result that differs from the release's. `change` edits the rules in force.
    fn first_difference(&self, change: impl Fn(&mut Rules)) -> Option<String> {
        let mut state = State::default();
        let mut reviews = self.reviews.iter();
        for (index, step) in (1..).zip(&self.steps) {
            change(&mut state.data.rules);
            let (checksums, _) = recording::apply(&mut state, &step.entry);
            if checksums != step.checksums {
                return Some(format!("entry {index} gives {checksums:?} instead of {:?}", step.checksums));
            }
            if (index % REVIEW_INTERVAL == 0 || index == self.steps.len())
                && let Some(recorded) = reviews.next()
            {
                let mut copy = recording::copy_of(&state);
                change(&mut copy.data.rules);
                let review = recording::review(copy);
                if review != *recorded {
                    return Some(format!("entry {index} gives {review:?} instead of {recorded:?}"));
                }
            }
        }
        None
    }

    /// Makes some of the comparisons of [`Self::first_difference`], which spends most of its time on encoding the state.
    fn differs_in_a_sample(&self, change: impl Fn(&mut Rules)) -> bool {
        let mut state = State::default();
        (1..).zip(&self.steps).any(|(index, step)| {
            change(&mut state.data.rules);
            if index % REVIEW_INTERVAL == 0 {
                recording::apply(&mut state, &step.entry).0 != step.checksums
            } else {
                recording::apply_for_effects(&mut state, &step.entry).0 != step.checksums.effects
            }
        })
    }
}

fn files_in(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten();
    entries.map(|entry| entry.unwrap().path()).collect()
}

/// The random logs come first, because the scripted ones take longer.
fn recorded_logs() -> Vec<Log> {
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/fixtures");
    let paths = files_in(&fixtures).into_iter().flat_map(|release| files_in(&release.join("logs")));
    let mut logs: Vec<_> = paths.map(Log::read).collect();
    assert!(!logs.is_empty(), "{} has no logs", fixtures.display());
    logs.sort_by_key(|log| (!log.name().contains("-seed-"), log.path.clone()));
    logs
}

#[test]
fn every_recorded_entry_has_the_result_that_it_had_in_its_release() {
    for log in recorded_logs() {
        assert_eq!(log.first_difference(|_| {}), None, "{}", log.path.display());
    }
}

/// Decoding a snapshot rebuilds the indexes, counters and timers, so this also finds one that an entry has left wrong.
#[test]
fn a_replica_that_starts_from_a_snapshot_gets_the_same_results() {
    for log in recorded_logs() {
        let path = log.path.display();
        let mut state = State::default();
        for (index, step) in (1..).zip(&log.steps) {
            if index % 7 == 1 {
                let restarted = recording::copy_of(&state);
                assert!(restarted == state, "a snapshot before entry {index} of {path} gives another state");
                state = restarted;
            }
            let (checksums, _) = recording::apply(&mut state, &step.entry);
            assert_eq!(checksums, step.checksums, "entry {index} of {path}");
        }
    }
}

/// This shows that the logs reach every rule, in each version that has it and in the version that ends it.
#[test]
fn a_change_to_any_rule_of_a_released_version_fails_the_replay() {
    let logs = recorded_logs();
    assert!(!logs.iter().any(|log| log.differs_in_a_sample(|_| {})));
    let mut unnoticed = Vec::new();
    for version in 2..=RELEASED_VERSION {
        let prefix = format!("version-{version}-");
        for (_, name, field) in TABLE.iter().filter(|(group, name, _)| can_be_inverted(group, name)) {
            let holds = *field(&mut Rules::of(version));
            if !holds && !*field(&mut Rules::of(version - 1)) {
                continue;
            }
            let invert = |rules: &mut Rules| {
                if rules.version() == version {
                    *field(rules) = !holds;
                }
            };
            let mut of_version = logs.iter().filter(|log| log.name().starts_with(&prefix));
            let is_noticed = of_version.clone().any(|log| log.differs_in_a_sample(invert))
                || of_version.any(|log| log.first_difference(invert).is_some());
            if !is_noticed {
                unnoticed.push(format!("{name} in version {version}"));
            }
        }
    }
    assert_eq!(unnoticed, [""; 0]);
}

/// The rules for proposals decide what a node writes into a log, so no replay reads them. `has_history` is read only
/// from the table, at an upgrade and when a snapshot is decoded, so a test cannot invert it in a state.
fn can_be_inverted(group: &str, name: &str) -> bool {
    group != "proposals" && name != "has_history"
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
