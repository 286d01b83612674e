//! Names the keys on which the nodes differ. It has no value to show, so it can show no secret.

use ciqadamq_core::NodeId;

use super::Facts;
use super::findings::{Finding, Kind};
use crate::admin::monitor::agreement::{Difference, PATIENCE};
use crate::base::limits::holder::Holder;

/// A node without the site's preset differs in dozens of keys.
const KEYS_MAX: usize = 30;

pub(super) fn differing(facts: &Facts<'_>) -> Vec<Finding> {
    let step = "Compare `ciqadamq check-config --print` on these nodes, in the environment of the service. It shows \
                each value with its source. For a secret, compare its file in secrets.dir instead. Give all nodes the \
                same value, and reload them. Then restart, one at a time, those whose log says `changed keys need a \
                restart`, or whose pepper you have changed.";
    let finding = |fact| Finding::new(Kind::DifferentSettings, &Holder::settings(), fact, step);
    sentences(facts.differences.iter().filter(|difference| difference.lasts)).into_iter().map(finding).collect()
}

/// The differences that are no problem yet.
pub(super) fn notes(differences: &[Difference]) -> Vec<String> {
    let minutes = PATIENCE / 60_000;
    let note = |fact| format!("{fact} This becomes a problem if no node changes for {minutes} minutes.");
    sentences(differences.iter().filter(|difference| !difference.lasts)).into_iter().map(note).collect()
}

/// Keys that divide the nodes in the same way share a sentence.
fn sentences<'a>(differences: impl Iterator<Item = &'a Difference>) -> Vec<String> {
    let mut by_division = Vec::<(String, Vec<&str>)>::new();
    for difference in differences {
        let division = division(difference);
        match by_division.iter_mut().find(|(other, _)| *other == division) {
            Some((_, keys)) => keys.push(&difference.key),
            None => by_division.push((division, vec![&difference.key])),
        }
    }
    let sentence = |(division, keys): (String, Vec<&str>)| {
        let shown = keys[..keys.len().min(KEYS_MAX)].join(", ");
        let more = if keys.len() > KEYS_MAX { format!(" and {} more", keys.len() - KEYS_MAX) } else { String::new() };
        format!("The nodes differ in {shown}{more}: {division}.")
    };
    by_division.into_iter().map(sentence).collect()
}

fn division(Difference { groups, lacking, .. }: &Difference) -> String {
    if !lacking.is_empty() {
        return format!("set on {}, but missing on {}", nodes(&groups.concat()), nodes(lacking));
    }
    let groups: Vec<_> = groups.iter().map(|group| nodes(group)).collect();
    format!("one value on {}", groups.join(", another on "))
}

fn nodes(ids: &[NodeId]) -> String {
    let names: Vec<_> = ids.iter().map(ToString::to_string).collect();
    match names.split_last() {
        Some((last, others)) if !others.is_empty() => format!("nodes {} and {last}", others.join(", ")),
        _ => format!("node {}", names.concat()),
    }
}
