//! Sets the log time from the leader or from a majority of the wall clocks, and reports a wrong wall clock.

use std::collections::BTreeSet;

use ciqadamq_core::{Condition, NodeId};
use ciqadamq_session_state::Millis;

use super::Group;
use super::contacts::Contacts;
use crate::clock::millis;

const CONDITION: &str = "clock";
/// A wall clock is reported as wrong when its skew exceeds `SKEW_REPORTED`, until the skew is within `SKEW_CLEARED`.
const SKEW_REPORTED: Millis = 2000;
const SKEW_CLEARED: Millis = 1000;
/// A follower may be this far ahead of its leader, so that rounding never sets its time back.
const LEAD_MAX: Millis = 100;

impl Group {
    /// Adjusts the log time. `leader` is the other node that this one follows.
    pub(super) fn keep_time(&self, contacts: &Contacts, voters: &BTreeSet<NodeId>, leader: Option<NodeId>) {
        self.clock.set_calendar(&self.other_wall_times(contacts, voters));
        let followed = leader.and_then(|leader| contacts.leadership.contact(leader)?.response.as_ref());
        if let Some(response) = followed
            && let Some(time) = response.status.details.figures.time
        {
            let earliest = time.saturating_add(millis(response.received.elapsed()));
            let latest = time.saturating_add(millis(response.asked.elapsed()) + LEAD_MAX);
            return self.clock.keep_between(earliest, latest);
        }
        // A node that is a majority by itself trusts its wall clock only at its start.
        let may_jump = voters.len() > 1 || (voters.contains(&self.config.node) && self.clock.known().is_none());
        if may_jump && let Some(time) = self.majority_wall_time(contacts, voters) {
            self.clock.advance_to(time);
        }
        if self.clock.known().is_some() {
            self.clock.advance_to(self.replica.time());
        }
    }

    /// Logs and reports a change between a right and a wrong wall clock. Returns whether it is wrong.
    pub(super) fn report_skew(&self, was_wrong: bool) -> bool {
        let skew = self.clock.skew();
        let is_wrong = skew.saturating_abs() > if was_wrong { SKEW_CLEARED } else { SKEW_REPORTED };
        let skew_secs = skew / 1000;
        if is_wrong && !was_wrong {
            tracing::warn!(skew_secs, "this node's clock differs from the log time, which decides expiry; check NTP");
            self.health.set(CONDITION, Condition::Degraded("the wall clock differs from the log time".into()));
        } else if was_wrong && !is_wrong {
            tracing::info!("this node's clock agrees with the log time again");
            self.health.remove(CONDITION);
        }
        is_wrong
    }

    /// The latest time that a majority of the voters' wall clocks has reached.
    fn majority_wall_time(&self, contacts: &Contacts, voters: &BTreeSet<NodeId>) -> Option<Millis> {
        let mut times = self.other_wall_times(contacts, voters);
        times.extend(voters.contains(&self.config.node).then(|| self.clock.wall()));
        times.sort_unstable_by(|a, b| b.cmp(a));
        times.get(voters.len() / 2).copied()
    }

    /// What the wall clocks of the other voters that respond show now.
    fn other_wall_times(&self, contacts: &Contacts, voters: &BTreeSet<NodeId>) -> Vec<Millis> {
        let wall = |node: &NodeId| {
            let response = contacts.leadership.recent_response(*node)?;
            Some(response.status.details.figures.wall.saturating_add(millis(response.received.elapsed())))
        };
        voters.iter().filter(|node| **node != self.config.node).filter_map(wall).collect()
    }
}
