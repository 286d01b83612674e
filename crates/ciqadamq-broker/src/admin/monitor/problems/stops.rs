//! Reports a long stop of the whole site, because only the operator knows whether a snapshot was restored during it.

use super::Facts;
use super::findings::{Finding, Kind};
use super::words::duration;
use crate::base::limits::holder::Holder;

/// An operator who has restored a snapshot is present. After a mere outage, the problem needs no action.
const LISTED_SECS: u64 = 3600;
const STEP: &str = "If the nodes were only stopped, do nothing: this problem ends after an hour. If a snapshot of their disks \
     was restored, it has undone all later changes. Repeat the bans, the logouts, the new passwords and the deletions of \
     users and their data since that snapshot.";

pub(super) fn long_stop(facts: &Facts<'_>) -> Vec<Finding> {
    let Some(stop) = facts.long_stop else { return Vec::new() };
    let age_secs = facts.now.abs_diff(stop.ended_at) / 1000;
    if age_secs >= LISTED_SECS {
        return Vec::new();
    }
    let fact = format!(
        "The site started {} ago, and no node had run for {} before. A restored snapshot looks the same, so every \
         session has a new epoch, and the apps reload their history.",
        duration(age_secs),
        duration(stop.length.unsigned_abs() / 1000),
    );
    vec![Finding::new(Kind::LongStop, &Holder::store(), fact, STEP).with_own_cause("stop")]
}
