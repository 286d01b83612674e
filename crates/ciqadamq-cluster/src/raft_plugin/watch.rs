//! Whether the routing cluster works here, and when this node's raft cannot recover.
//!
//! `rmqtt-cluster-raft` cannot be restarted inside a process, and a restarted voter cannot rejoin a cluster that has no
//! leader. When a quorum is **permanently** lost, each remaining node therefore gives up its raft: it detaches (see
//! [`super::fallback`]) or restarts. The nodes then form a new one (see [`super::formation`]). A waiting node shows
//! that the loss is permanent, because it has restarted and lost its raft state. A quorum that is only unreachable is
//! waited for.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ciqadamq_core::NodeId;

use crate::liveness::{View, majority};
use crate::wire::Phase;

/// How long a problem must last before this node gives up its raft. An election takes under a second, or up to five on
/// a stalling machine.
const LASTING: Duration = Duration::from_secs(5);
/// The same if another cluster has a leader. Waiting cannot help then, but a single observation may be wrong.
const CUT_OFF_LASTING: Duration = Duration::from_secs(8);
/// The same when so many members have restarted that no election can succeed.
const HOPELESS_LASTING: Duration = Duration::from_secs(1);

/// The state of the routing cluster, as this node sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum RoutingHealth {
    /// There is a leader, and a majority follows it.
    Works {
        /// The leader's id.
        leader: NodeId,
    },
    /// It does not work, and the node serves from direct announcements. Only [`super::fallback`] gives this verdict.
    Degraded(String),
    /// The node serves from direct announcements, because the operator has turned the plugin off on a member.
    Direct,
    /// It does not work, but may recover by itself.
    Waits(String),
    /// It can recover only if this process restarts.
    Restart(String),
}

/// Tracks how long the current problem has lasted.
#[derive(Debug, Default)]
pub struct Watch {
    trouble: Option<(Trouble, Instant)>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Trouble {
    /// This node has no leader, and another node is waiting to join.
    QuorumLost,
    /// This node has no leader, but the given node leads others.
    CutOff(NodeId),
    /// The given node leads a larger cluster than this node's.
    Split(NodeId),
}

impl Watch {
    /// Checks the cluster once. `members` are those of the user directory. `leader` is the leader that this node's raft
    /// knows, or 0.
    pub fn look(
        &mut self,
        members: &[NodeId],
        leader: NodeId,
        views: &BTreeMap<NodeId, View>,
        now: Instant,
    ) -> RoutingHealth {
        let (trouble, why) = match trouble(members, leader, views) {
            Ok(()) => {
                self.trouble = None;
                return RoutingHealth::Works { leader };
            }
            Err((trouble, why)) => (trouble, why),
        };
        let Some(trouble) = trouble else {
            self.trouble = None;
            return RoutingHealth::Waits(why);
        };
        let lasting = match trouble {
            Trouble::CutOff(_) => CUT_OFF_LASTING,
            Trouble::QuorumLost if is_hopeless(members, views) => HOPELESS_LASTING,
            Trouble::QuorumLost | Trouble::Split(_) => LASTING,
        };
        let since = match &self.trouble {
            Some((before, since)) if *before == trouble => *since,
            _ => {
                self.trouble = Some((trouble, now));
                now
            }
        };
        if now.duration_since(since) >= lasting { RoutingHealth::Restart(why) } else { RoutingHealth::Waits(why) }
    }
}

fn is_hopeless(members: &[NodeId], views: &BTreeMap<NodeId, View>) -> bool {
    let states = views.values().filter_map(View::alive).filter(|state| members.contains(&state.node));
    let gone = states.filter(|state| state.phase == Phase::Waiting || state.is_detached()).count();
    members.len() - gone < majority(members)
}

fn trouble(
    members: &[NodeId],
    leader: NodeId,
    views: &BTreeMap<NodeId, View>,
) -> Result<(), (Option<Trouble>, String)> {
    let alive: Vec<_> = views.values().filter_map(View::alive).collect();
    // Ignore removed nodes, which may keep running for a moment.
    let running = || alive.iter().filter(|state| state.phase == Phase::Running && members.contains(&state.node));
    let follow = |whom: NodeId| running().filter(|state| state.leader == whom).count();
    // Another node that reports itself as the leader.
    let other = running()
        .map(|state| state.node)
        .find(|node| *node != leader && { running().any(|state| state.node == *node && state.leader == *node) });
    if leader == 0 {
        if let Some(other) = other {
            return Err((
                Some(Trouble::CutOff(other)),
                format!("node {other} leads a cluster that this node is not part of"),
            ));
        }
        if let Some(waiting) = alive.iter().find(|state| state.phase == Phase::Waiting) {
            let why = format!("no leader, and node {} lost its routing state: the quorum is lost", waiting.node);
            return Err((Some(Trouble::QuorumLost), why));
        }
        return Err((None, "no leader: too few nodes respond to form a quorum".into()));
    }
    let here = 1 + follow(leader);
    if let Some(other) = other {
        let there = follow(other);
        // In a tie, the cluster whose leader has the lower id survives.
        if here < there || (here == there && leader > other) {
            let why = format!(
                "two clusters: {there} nodes follow node {other}, and {here}, including this one, follow node \
                 {leader}"
            );
            return Err((Some(Trouble::Split(other)), why));
        }
    }
    let needed = majority(members);
    if here >= needed {
        return Ok(());
    }
    Err((None, format!("{here} of {} nodes have joined, {needed} are needed", members.len())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::NodeState;

    const ALL: &[NodeId] = &[1, 2, 3];

    fn views(states: &[(NodeId, Phase, NodeId)]) -> BTreeMap<NodeId, View> {
        let said = |&(node, phase, leader)| (node, View::said(NodeState { phase, leader, ..NodeState::new(node, 1) }));
        states.iter().map(said).collect()
    }

    fn lasting(leader: NodeId, states: &[(NodeId, Phase, NodeId)]) -> (RoutingHealth, RoutingHealth) {
        let (mut watch, start) = (Watch::default(), Instant::now());
        let first = watch.look(ALL, leader, &views(states), start);
        (first, watch.look(ALL, leader, &views(states), start + Duration::from_secs(60)))
    }

    #[test]
    fn a_majority_with_one_leader_works() {
        let (first, later) = lasting(2, &[(2, Phase::Running, 2), (3, Phase::Waiting, 0)]);
        assert_eq!((first, later), (RoutingHealth::Works { leader: 2 }, RoutingHealth::Works { leader: 2 }));
    }

    #[test]
    fn an_unreachable_quorum_is_awaited_but_a_lost_one_causes_a_restart() {
        let (_, later) = lasting(0, &[]);
        assert!(matches!(later, RoutingHealth::Waits(_)));
        let (first, later) = lasting(0, &[(2, Phase::Waiting, 0)]);
        assert!(matches!(first, RoutingHealth::Waits(_)) && matches!(later, RoutingHealth::Restart(_)));
    }

    #[test]
    fn an_election_is_no_reason_to_restart() {
        let (mut watch, start) = (Watch::default(), Instant::now());
        let leaderless = views(&[(2, Phase::Running, 0), (3, Phase::Waiting, 0)]);
        let elected = views(&[(2, Phase::Running, 2), (3, Phase::Waiting, 0)]);
        assert!(matches!(watch.look(ALL, 0, &leaderless, start), RoutingHealth::Waits(_)));
        assert!(matches!(watch.look(ALL, 2, &elected, start + Duration::from_secs(4)), RoutingHealth::Works { .. }));
        assert!(matches!(watch.look(ALL, 0, &leaderless, start + Duration::from_secs(60)), RoutingHealth::Waits(_)));
    }

    #[test]
    fn the_smaller_of_two_clusters_restarts() {
        let two_against_one = [(2, Phase::Running, 2), (3, Phase::Running, 2)];
        assert!(matches!(lasting(1, &two_against_one).1, RoutingHealth::Restart(_)));
        let one_against_two = [(2, Phase::Running, 1), (3, Phase::Running, 3)];
        assert!(matches!(lasting(1, &one_against_two).1, RoutingHealth::Works { .. }));
    }

    #[test]
    fn a_node_whose_cluster_went_on_without_it_restarts() {
        assert!(matches!(lasting(0, &[(2, Phase::Running, 2), (3, Phase::Running, 2)]).1, RoutingHealth::Restart(_)));
    }

    #[test]
    fn a_leader_alone_does_not_serve_unless_it_is_the_only_member() {
        assert!(matches!(lasting(1, &[(2, Phase::Waiting, 0)]).1, RoutingHealth::Waits(_)));
        let alone = Watch::default().look(&[1], 1, &views(&[(2, Phase::Outside, 0)]), Instant::now());
        assert_eq!(alone, RoutingHealth::Works { leader: 1 });
    }
}
