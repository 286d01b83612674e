//! Notices that nothing commits through this node, whatever the leader says about itself. The watchdog reads no clock
//! and takes no lock.
//!
//! Each node times its own proposals, and gives up a leader that commits none of them. An election needs a quorum of
//! such nodes. A node without clients therefore sends an empty proposal, a *canary*, when it has a reason for doubt.
//!
//! A node that has given its leader up refuses that leader's entries. The leader may still commit its own proposals, and
//! no candidate could show that its log is long enough while the logs keep growing.

use std::time::Duration;

use ciqadamq_consensus::leadership::{SPEED_RATIO, Uptime};

use crate::types::Vote;

/// A proposal that waits this long makes the other nodes send canaries.
const DOUBT_AFTER: Duration = Duration::from_millis(300);
/// A node gives up a leader that commits nothing for this long. That is a little longer than a leader needs to notice a
/// stall itself, because a handover is faster than an election.
const GIVE_UP_AFTER: Duration = Duration::from_millis(1600);
/// After giving up a leader, the node alternates: it refuses the leader for `REFUSE_FOR`, and then accepts it for
/// `ACCEPT_FOR`. A leader that has recovered can then commit, and the refusals of two nodes still overlap.
const REFUSE_FOR: Duration = Duration::from_secs(2);
const ACCEPT_FOR: Duration = Duration::from_millis(500);
/// A node is not ready once a proposal has waited this long, which is longer than it takes to replace a leader.
const BLOCKED_AFTER: Duration = Duration::from_secs(4);
/// Two of five nodes may be faulty. If more leaders fail in a row, the cause is a load on all nodes, and each further
/// leader gets twice the time.
const FAULTY_LEADERS_MAX: u32 = 2;
const DOUBLINGS_MAX: u32 = 5;
const FAILURES_REMEMBERED: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct Watchdog {
    leader: Option<Vote>,
    leader_since: Uptime,
    gave_up_at: Option<Uptime>,
    is_refusing: bool,
    wait: Option<Wait>,
    /// How long the last wait took. The next one raises no doubt unless it is much longer.
    last_wait: Duration,
    is_canary_requested: bool,
    /// A canary was requested for the present lapse of the lease.
    has_checked_lapse: bool,
    /// The number of leaders that were replaced after this node had given them up, and when the last one was.
    failed_leaders: u32,
    failed_at: Uptime,
}

/// The time from a proposal to the next commit of any proposal of this node. It spans retries and leaders.
struct Wait {
    since: Uptime,
    /// The extra time that is allowed for the size of the proposal, or of the entries before it.
    allowance: Duration,
    /// Whether this wait may make the other nodes send canaries. The wait for a canary may not, or the nodes would
    /// trigger each other endlessly.
    may_raise_doubt: bool,
}

/// This node at one moment.
pub(super) struct Observation {
    pub(super) now: Uptime,
    /// The confirmed leader.
    pub(super) leader: Option<Vote>,
    /// A quorum responds without the leader, so that giving it up could help.
    pub(super) can_elect: bool,
    pub(super) is_lease_current: bool,
    /// How long this node takes to write or apply an entry.
    pub(super) delay: Duration,
    /// The extra time that is allowed for the size of the leader's uncommitted entries. Every proposal waits behind
    /// them.
    pub(super) leader_allowance: Duration,
}

/// What the monitor must do.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Intervention {
    /// Ask the other voters for canaries.
    pub(super) raises_doubt: bool,
    /// Report that this node has just given up its leader.
    pub(super) gives_up: bool,
}

impl Watchdog {
    /// Notes that a proposal is being sent. A canary has no `allowance`.
    pub(super) fn proposed(&mut self, now: Uptime, allowance: Option<Duration>) {
        self.is_canary_requested = false;
        let wait = self.wait.get_or_insert(Wait {
            since: now,
            allowance: Duration::ZERO,
            may_raise_doubt: allowance.is_some(),
        });
        wait.allowance = wait.allowance.max(allowance.unwrap_or_default());
    }

    pub(super) fn committed(&mut self, now: Uptime) {
        self.last_wait = self.wait.take().map_or(Duration::ZERO, |wait| now - wait.since);
        self.gave_up_at = None;
        self.is_refusing = false;
    }

    pub(super) fn request_canary(&mut self) {
        self.is_canary_requested = true;
    }

    /// Whether this node must propose something, also if it has no records. Only a commit ends a wait.
    pub(super) fn needs_canary(&self) -> bool {
        self.is_canary_requested || self.wait.is_some()
    }

    /// Whether this node takes no entries from this leader now, and wants an election.
    pub(super) fn refuses(&self, leader: Vote) -> bool {
        self.is_refusing && self.leader == Some(leader)
    }

    /// Whether nothing has committed through this node for so long that clients should go elsewhere.
    pub(super) fn is_blocked(&self, now: Uptime) -> bool {
        self.wait.as_ref().is_some_and(|wait| now - wait.since > BLOCKED_AFTER + wait.allowance)
    }

    /// Decides whether to ask for canaries or to give up the leader. Waits that began under another leader, or without
    /// one, count from the time at which this one was confirmed.
    pub(super) fn review(&mut self, seen: &Observation) -> Intervention {
        self.follow(seen);
        if self.leader.is_none() {
            return Intervention::default();
        }
        let own_share = seen.delay * SPEED_RATIO;
        let led_for = seen.now - self.leader_since;
        // Without a lease a node holds its clients' requests back, so it has no proposal to time. It sends a canary
        // instead.
        if seen.is_lease_current {
            self.has_checked_lapse = false;
        } else if !self.has_checked_lapse && led_for > DOUBT_AFTER.max(own_share) {
            self.has_checked_lapse = true;
            self.is_canary_requested = true;
        }

        let doublings = (self.failed_leaders + 1).saturating_sub(FAULTY_LEADERS_MAX).min(DOUBLINGS_MAX);
        let patience = own_share.max(GIVE_UP_AFTER * (1 << doublings));
        let doubt_after = (2 * self.last_wait).clamp(DOUBT_AFTER, patience);
        let Some(wait) = &mut self.wait else { return Intervention::default() };
        // The allowances do not add up, so a leader cannot delay the verdict with one entry after another.
        wait.allowance = wait.allowance.max(seen.leader_allowance);
        let waited = (seen.now - wait.since).min(led_for).saturating_sub(wait.allowance);
        let verdict = Intervention {
            raises_doubt: wait.may_raise_doubt && waited > doubt_after,
            gives_up: self.gave_up_at.is_none() && seen.can_elect && waited > patience,
        };
        wait.may_raise_doubt &= !verdict.raises_doubt;
        if verdict.gives_up {
            self.gave_up_at = Some(seen.now);
        }
        let is_turn =
            |at: Uptime| (seen.now - at).as_millis() % (REFUSE_FOR + ACCEPT_FOR).as_millis() < REFUSE_FOR.as_millis();
        self.is_refusing = seen.can_elect && self.gave_up_at.is_some_and(is_turn);
        verdict
    }

    fn follow(&mut self, seen: &Observation) {
        if seen.now - self.failed_at > FAILURES_REMEMBERED {
            self.failed_leaders = 0;
        }
        if seen.leader == self.leader {
            return;
        }
        if self.gave_up_at.take().is_some() {
            self.failed_leaders += 1;
            self.failed_at = seen.now;
        }
        self.leader = seen.leader;
        self.leader_since = seen.now;
        self.is_refusing = false;
        self.has_checked_lapse = false;
        if let Some(wait) = &mut self.wait {
            wait.may_raise_doubt = true;
        }
    }
}

#[cfg(test)]
mod tests;
