//! Decides whether a node serves from direct announcements while the routing cluster does not work.
//!
//! Announcements carry every filter that the table lacks, so the table only saves memory and traffic. A node whose raft
//! cannot recover *detaches*: it closes the raft's port and reports that it takes no part. The other nodes can then form
//! a new raft. The detached node joins that one at its next start.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ciqadamq_core::NodeId;

use super::watch::RoutingHealth;
use crate::liveness::{View, majority};
use crate::wire::NodeState;

/// How long a starting node waits for the routing cluster before it serves without it.
const START_GRACE: Duration = Duration::from_secs(5);
const DETACHED: &str = "this node has left the routing raft, and rejoins it at its next start";

/// Revises the verdicts of [`super::watch`].
#[derive(Debug, Default)]
pub(crate) struct Fallback {
    first_look: Option<Instant>,
}

impl Fallback {
    /// Turns a verdict that makes the node unready into [`RoutingHealth::Degraded`] while a majority of the members responds.
    pub(crate) fn revise(
        &mut self,
        verdict: RoutingHealth,
        own: &NodeState,
        members: &[NodeId],
        views: &BTreeMap<NodeId, View>,
        now: Instant,
    ) -> RoutingHealth {
        let running_for = now.duration_since(*self.first_look.get_or_insert(now));
        let why = match verdict {
            _ if own.is_detached() => DETACHED.to_owned(),
            RoutingHealth::Waits(why) => why,
            verdict => return verdict,
        };
        if let Some(lack) = lack_of_quorum(own, members, views) {
            return RoutingHealth::Waits(lack);
        }
        // The raft cannot survive a further restart once a member has left it for good, so nobody need repair it.
        let mut reported = views.values().filter_map(|view| view.state.as_ref());
        if reported.any(|state| state.lacks_plugin && members.contains(&state.node)) {
            return RoutingHealth::Direct;
        }
        let others = views.values().filter_map(View::alive).filter(|state| members.contains(&state.node));
        let attached = others.filter(|state| !state.is_detached()).count();
        let is_starting = !own.serves && running_for < START_GRACE;
        // The raft of a starting node normally gets its majority within moments.
        let expects_raft = is_starting && 1 + attached >= majority(members);
        if expects_raft { RoutingHealth::Waits(why) } else { RoutingHealth::Degraded(why) }
    }
}

/// The verdict of a node that does not run the plugin.
pub(crate) fn without_plugin(own: &NodeState, members: &[NodeId], views: &BTreeMap<NodeId, View>) -> RoutingHealth {
    lack_of_quorum(own, members, views).map_or(RoutingHealth::Direct, RoutingHealth::Waits)
}

/// `None` while a majority of the members responds.
fn lack_of_quorum(own: &NodeState, members: &[NodeId], views: &BTreeMap<NodeId, View>) -> Option<String> {
    let alive = views.values().filter_map(View::alive).chain([own]);
    let responding = alive.filter(|state| members.contains(&state.node)).count();
    let needed = majority(members);
    (responding < needed).then(|| format!("{responding} of {} nodes are available, {needed} are needed", members.len()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::Participation::{self, Attached, Detached};

    const ALL: &[NodeId] = &[1, 2, 3];

    /// The verdicts of node 1 while it has no leader: at once, and a minute later.
    fn verdicts(own: Participation, serves: bool, others: &[Participation]) -> [RoutingHealth; 2] {
        let own = NodeState { participation: own, serves, ..NodeState::new(1, 1) };
        let view = |(node, participation): (NodeId, &Participation)| {
            (node, View::said(NodeState { participation: *participation, ..NodeState::new(node, 1) }))
        };
        let views = (2..).zip(others).map(view).collect();
        let mut fallback = Fallback::default();
        let start = Instant::now();
        [start, start + Duration::from_secs(60)]
            .map(|now| fallback.revise(RoutingHealth::Waits("no leader".into()), &own, ALL, &views, now))
    }

    #[test]
    fn a_serving_node_stays_ready_without_a_leader_while_a_majority_responds() {
        for own in [Attached, Detached] {
            assert!(matches!(
                verdicts(own, true, &[Attached]),
                [RoutingHealth::Degraded(_), RoutingHealth::Degraded(_)]
            ));
            assert!(matches!(verdicts(own, true, &[]), [RoutingHealth::Waits(_), RoutingHealth::Waits(_)]));
        }
    }

    #[test]
    fn a_member_without_the_plugin_degrades_no_node_but_a_quorum_is_still_needed() {
        let off = |node| NodeState { participation: Detached, lacks_plugin: true, ..NodeState::new(node, 1) };
        let views = BTreeMap::from([(2, View::said(off(2)))]);
        let leaderless = RoutingHealth::Waits("no leader".into());
        let verdict = Fallback::default().revise(leaderless, &NodeState::new(1, 1), ALL, &views, Instant::now());
        assert_eq!(verdict, RoutingHealth::Direct);
        assert_eq!(without_plugin(&off(1), ALL, &views), RoutingHealth::Direct);
        assert!(matches!(without_plugin(&off(1), ALL, &BTreeMap::new()), RoutingHealth::Waits(_)));
    }

    #[test]
    fn a_starting_node_waits_only_for_a_raft_that_can_get_a_majority() {
        assert!(matches!(
            verdicts(Attached, false, &[Attached]),
            [RoutingHealth::Waits(_), RoutingHealth::Degraded(_)]
        ));
        assert!(matches!(
            verdicts(Attached, false, &[Detached]),
            [RoutingHealth::Degraded(_), RoutingHealth::Degraded(_)]
        ));
    }
}
