//! Detects live nodes that cannot exchange messages.
//!
//! [`crate::liveness`] probes the API's port, but messages use another one. If a firewall blocks only that port, all
//! nodes look alive and no message arrives. Each node therefore reports the nodes that it cannot send to, so that all
//! compute the same connected groups. A node outside the largest group is not ready, which sends its clients to the
//! others.
//!
//! If all ports between two nodes are blocked, each takes the other for dead, although a third node still reaches it. Both
//! stay ready, because the session log carries their acknowledged messages. They report the link as degraded.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ciqadamq_core::{Condition, NodeId};
use ciqadamq_os::ticks::sleep_to_tick;
use tracing::{info, warn};

use crate::link::{Links, SILENT};
use crate::liveness::View;
use crate::member::Member;

/// The name of the readiness condition.
const CONDITION: &str = "messages";
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// All nodes have stopped forwarding to a node that has really been dead for this long.
const GIVEN_UP_AFTER: Duration = Duration::from_secs(12);

/// For each serving node, the nodes that it reports as unreachable.
type Unreached = BTreeMap<NodeId, Vec<NodeId>>;

impl Member {
    /// Updates the readiness condition for as long as the process runs. It also updates the nodes' metrics, even before
    /// this node has joined.
    pub(crate) async fn watch_reach(self: Arc<Self>, links: Arc<Links>) {
        let mut before = Condition::Met;
        loop {
            let views = self.liveness.views();
            let own = unreached(&views, &links);
            self.metrics.note_nodes(&views, &own);
            if self.liveness.own().serves {
                self.liveness.update(|state| state.unreached.clone_from(&own));
                let others = views.iter().filter_map(|(node, view)| Some((*node, view.alive().filter(|s| s.serves)?)));
                let mut all: Unreached = others.map(|(node, state)| (node, state.unreached.clone())).collect();
                all.insert(self.config.node, own);
                let condition = match judge(self.config.node, &all) {
                    Condition::Met => judge_broken_links(&views, Instant::now()),
                    stuck => stuck,
                };
                if condition != before {
                    match &condition {
                        Condition::Met => info!("message forwarding between nodes has recovered"),
                        Condition::Degraded(reason) | Condition::Unmet(reason) => {
                            warn!(reason, "message forwarding between nodes is failing")
                        }
                    }
                    before = condition.clone();
                }
                self.deps.health.set(CONDITION, condition);
            }
            sleep_to_tick(LOOK_EVERY).await;
        }
    }
}

/// The nodes that serve but have acknowledged nothing for a while.
fn unreached(views: &BTreeMap<NodeId, View>, links: &Links) -> Vec<NodeId> {
    let serving = views.values().filter_map(View::alive).filter(|state| state.serves);
    serving.map(|state| state.node).filter(|node| links.silent_for(*node) >= SILENT).collect()
}

/// Reports the nodes that this node takes for dead, and that another one still forwards to.
fn judge_broken_links(views: &BTreeMap<NodeId, View>, now: Instant) -> Condition {
    let is_given_up = |view: &View| view.dead_since.is_some_and(|since| since + GIVEN_UP_AFTER <= now);
    let is_reached = |node: &NodeId| views.values().filter_map(View::alive).any(|state| state.targets.contains(node));
    let given_up = views.iter().filter(|(_, view)| is_given_up(view)).map(|(node, _)| *node);
    let cut: Vec<NodeId> = given_up.filter(is_reached).collect();
    if cut.is_empty() {
        return Condition::Met;
    }
    Condition::Degraded(format!(
        "nodes {cut:?} respond to other nodes but not to this one, so their clients miss its QoS 0 messages: check the \
         network between them"
    ))
}

/// The readiness condition of node `me`.
fn judge(me: NodeId, all: &Unreached) -> Condition {
    let own = all.get(&me).map(Vec::as_slice).unwrap_or_default();
    let to: Vec<NodeId> = own.iter().copied().filter(|node| all.contains_key(node)).collect();
    let from: Vec<NodeId> =
        all.iter().filter(|(_, unreached)| unreached.contains(&me)).map(|(node, _)| *node).collect();
    if to.is_empty() && from.is_empty() {
        return Condition::Met;
    }
    let mut why = Vec::new();
    if !to.is_empty() {
        why.push(format!(
            "nodes {to:?} accept no messages from this node: check that their addresses in cluster.node_grpc_addrs \
             are reachable"
        ));
    }
    if !from.is_empty() {
        why.push(format!("messages from nodes {from:?} do not arrive: check that they can reach cluster.grpc_laddr"));
    }
    let why = why.join("; ");
    if largest_group(all).contains(&me) { Condition::Degraded(why) } else { Condition::Unmet(why) }
}

/// The largest group of nodes that are connected, directly or through others. In a tie, the group with the lowest node
/// id wins.
fn largest_group(all: &Unreached) -> BTreeSet<NodeId> {
    let exchange = |a: NodeId, b: NodeId| {
        let reaches = |from: NodeId, to: NodeId| all.get(&from).is_some_and(|unreached| !unreached.contains(&to));
        reaches(a, b) && reaches(b, a)
    };
    let group_of = |first: NodeId| {
        let (mut group, mut next) = (BTreeSet::from([first]), vec![first]);
        while let Some(node) = next.pop() {
            next.extend(all.keys().filter(|other| exchange(node, **other) && group.insert(**other)));
        }
        group
    };
    let groups = all.keys().map(|node| group_of(*node));
    groups.max_by_key(|group| (group.len(), Reverse(group.first().copied()))).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::NodeState;

    fn all<const N: usize>(unreached: [(NodeId, &[NodeId]); N]) -> Unreached {
        unreached.into_iter().map(|(node, others)| (node, others.to_vec())).collect()
    }

    fn ready(all: &Unreached) -> Vec<NodeId> {
        all.keys().copied().filter(|node| !matches!(judge(*node, all), Condition::Unmet(_))).collect()
    }

    #[test]
    fn only_the_unreachable_node_is_not_ready() {
        let closed = all([(1, &[3]), (2, &[3]), (3, &[])]);
        assert_eq!(ready(&closed), [1, 2]);
        assert!(matches!(judge(1, &closed), Condition::Degraded(why) if why.contains("[3]")));
        assert!(matches!(judge(3, &closed), Condition::Unmet(why) if why.contains("[1, 2]")));
        assert_eq!(ready(&all([(1, &[2, 3]), (2, &[]), (3, &[])])), [2, 3], "its own messages do not get away");
    }

    #[test]
    fn a_link_is_broken_if_another_node_still_reaches_one_that_has_long_been_silent() {
        let start = Instant::now();
        let judged = |targets: &[NodeId], silence| {
            let witness = View::said(NodeState { targets: targets.to_vec(), ..NodeState::new(2, 1) });
            let mut silent = View::said(NodeState::new(3, 1));
            silent.dead_since = Some(start);
            judge_broken_links(&BTreeMap::from([(2, witness), (3, silent)]), start + silence)
        };
        assert!(matches!(judged(&[1, 3], GIVEN_UP_AFTER), Condition::Degraded(why) if why.contains("[3]")));
        assert_eq!(judged(&[1], GIVEN_UP_AFTER), Condition::Met);
        assert_eq!(judged(&[1, 3], GIVEN_UP_AFTER / 2), Condition::Met, "the witness has yet to give a dead node up");
    }

    #[test]
    fn at_least_one_node_stays_ready_in_any_partition() {
        assert_eq!(ready(&all([(1, &[2, 3]), (2, &[1, 3]), (3, &[1, 2])])), [1]);
        assert_eq!(ready(&all([(2, &[3]), (3, &[])])), [2]);
        // Node 2 connects the other two.
        assert_eq!(ready(&all([(1, &[3]), (2, &[]), (3, &[1])])), [1, 2, 3]);
        // Reports about a node that is gone are ignored.
        assert_eq!(judge(1, &all([(1, &[3]), (2, &[])])), Condition::Met);
    }
}
