//! Finds a fault in the app that many users have. A large site always has a few stuck devices.

use std::collections::{BTreeMap, BTreeSet};

use super::Facts;
use super::findings::{Finding, Kind};
use crate::admin::operations::stuck::LISTED_MAX;
use crate::base::limits::holder::Holder;

const USERIDS_MIN: usize = 10;

pub(super) fn stuck(facts: &Facts<'_>) -> Vec<Finding> {
    let mut by_kind = BTreeMap::<_, BTreeSet<_>>::new();
    for device in &facts.stuck.items {
        if let Some(userid) = &device.userid {
            by_kind.entry(&device.kind).or_default().insert(userid);
        }
    }
    let userids = by_kind.values().flatten().collect::<BTreeSet<_>>().len();
    if userids < many(facts.state.session_count()) {
        return Vec::new();
    }
    let kinds: Vec<_> = by_kind.iter().map(|(kind, userids)| format!("{kind} for {}", userids.len())).collect();
    let at_least = if facts.stuck.has_more { "At least " } else { "" };
    let fact = format!("{at_least}{userids} userids have a stuck device: {}.", kinds.join(", "));
    let step = "Run `ciqadamq sessions stuck`, which gives each device's cause and remedy.";
    vec![Finding::new(Kind::StuckDevices, &Holder::devices(), fact, step)]
}

/// One for every 200 sessions, and well within the number that the list can show.
pub(super) fn many(sessions: usize) -> usize {
    (sessions / 200).clamp(USERIDS_MIN, LISTED_MAX / 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_larger_site_needs_more_userids() {
        assert_eq!([0, 2000, 20_000, 5_000_000].map(many), [10, 10, 100, 500]);
    }
}
