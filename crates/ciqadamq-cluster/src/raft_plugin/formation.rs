//! Joins the routing cluster or starts it, so that exactly one forms in any start order.
//!
//! `rmqtt-cluster-raft` keeps its log and votes in memory, and decides from the first response whether to lead or join.
//! On its own it can form clusters of one, join itself or exit the process. It is therefore started only when the
//! decision is safe:
//!
//! - **Join** if another node reports that it is the leader.
//! - **Lead** if there is no leader, and a majority of the members is waiting or detached and has promised not to
//!   follow another starter. Two starters cannot both have a majority's promise.
//! - **Wait** otherwise, and report the reason in `/ready`.
//!
//! Starting the plugin makes a node a voter, so only members of the user directory that have caught up may do it.
//! Majorities also count those members. They are agreed and stored on disk, whereas the nodes' configurations differ
//! during a rolling change.
//!
//! A running node that has permanently lost its leader detects that itself. See [`super::watch`].

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::bail;
use ciqadamq_core::NodeId;
use parking_lot::Mutex;
use tracing::{info, warn};

use crate::config::ClusterConfig;
use crate::liveness::{View, majority};
use crate::member::Member;
use crate::wire::{Answer, Ask, NodeState, Phase, call};

/// How long a promise is binding. A starter becomes the leader in less time.
const PROMISE: Duration = Duration::from_secs(15);
/// The timeout of a request for a promise.
const ANSWER: Duration = Duration::from_secs(1);
/// How long to wait for the configured starter before another node takes that role.
const STARTER_GRACE: Duration = Duration::from_secs(3);
/// The interval between decisions.
const LOOK_EVERY: Duration = Duration::from_millis(200);
/// The reason that a node reports until it is a member of the user directory.
const OUTSIDE: &str = "this node will join once it is a member of the user directory and has caught up; see `users`";

/// The next step of a node that is not in the routing cluster yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision {
    /// Join the cluster that the given node leads.
    Join(NodeId),
    /// Ask the others for their promises, and lead.
    Start,
    /// Wait, for this reason.
    Wait(String),
}

/// How this node enters the routing raft.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Starter,
    Joiner,
}

/// Decides from the other nodes' states. `members` includes this node, and `waited` is how long it has waited so far.
pub fn decide(
    config: &ClusterConfig,
    members: &[NodeId],
    views: &BTreeMap<NodeId, View>,
    waited: Duration,
) -> Decision {
    let me = config.node;
    let alive: BTreeMap<NodeId, &NodeState> =
        views.iter().filter_map(|(node, view)| Some((*node, view.alive()?))).collect();
    let leads =
        |node: &NodeId| alive.get(node).is_some_and(|state| state.phase == Phase::Running && state.leader == *node);
    if let Some(leader) = alive.keys().find(|node| leads(node)) {
        // The plugin tries to join only once. If the leader cannot reach this node then, it fails after 30 s.
        if !views[leader].has_called {
            return Decision::Wait(format!(
                "the leader, node {leader}, has not reached this node yet; check DNS and its list of nodes"
            ));
        }
        return Decision::Join(*leader);
    }
    let running = alive.values().find(|state| state.phase == Phase::Running);
    if let Some(running) = running {
        let why = match running.leader {
            0 => "has no leader".into(),
            leader if leader == me => "has not noticed yet that this node was restarted".into(),
            leader => format!("follows node {leader}, which does not respond"),
        };
        return Decision::Wait(format!("node {} belongs to a cluster and {why}", running.node));
    }
    if let Some(state) = alive.values().find(|state| state.phase == Phase::Starting) {
        return Decision::Wait(format!("node {} is starting the cluster", state.node));
    }
    let waiting: Vec<NodeId> = std::iter::once(me)
        .chain(alive.values().filter(|state| state.phase == Phase::Waiting).map(|state| state.node))
        .filter(|node| members.contains(node))
        .collect();
    // A detached node cannot join, but its promise counts.
    let detached: Vec<NodeId> = alive.values().filter(|state| state.is_detached()).map(|state| state.node).collect();
    let here = waiting.len() + detached.iter().filter(|node| members.contains(node)).count();
    let needed = majority(members);
    if here < needed {
        return Decision::Wait(format!("{here} of {} nodes are available, {needed} are needed", members.len()));
    }
    if waiting.contains(&config.starter) {
        return match config.starter == me {
            true => Decision::Start,
            false => Decision::Wait(format!("waiting for node {} to start the cluster", config.starter)),
        };
    }
    if waited < STARTER_GRACE && !detached.contains(&config.starter) {
        return Decision::Wait(format!(
            "waiting for node {} to start the cluster; it does not respond yet",
            config.starter
        ));
    }
    match waiting.iter().min() {
        Some(first) if *first == me => Decision::Start,
        first => Decision::Wait(format!("waiting for node {} to start the cluster", first.unwrap_or(&me))),
    }
}

/// The starter that this node has promised to follow: its id, its boot and the time of the promise.
#[derive(Debug, Default)]
pub(crate) struct Promise(Mutex<Option<(NodeId, u64, Instant)>>);

impl Promise {
    /// Gives the promise, unless another process holds one that is still binding.
    pub fn give(&self, candidate: NodeId, boot: u64) -> bool {
        let mut given = self.0.lock();
        match &*given {
            Some((node, at_boot, since)) if (*node, *at_boot) != (candidate, boot) && since.elapsed() < PROMISE => {
                false
            }
            _ => {
                *given = Some((candidate, boot, Instant::now()));
                true
            }
        }
    }

    /// Withdraws the promise if `candidate` holds it.
    fn withdraw(&self, candidate: NodeId) {
        let mut given = self.0.lock();
        if given.as_ref().is_some_and(|(node, ..)| *node == candidate) {
            *given = None;
        }
    }
}

/// Reports why this node waits, in its readiness and in the log, and counts the tries.
struct Waiting<'a, S> {
    config: &'a ClusterConfig,
    say: S,
    why: String,
    logged: Instant,
    tries: u32,
}

impl<'a, S: Fn(String)> Waiting<'a, S> {
    fn new(config: &'a ClusterConfig, say: S) -> Self {
        Self { config, say, why: String::new(), logged: Instant::now(), tries: 0 }
    }

    async fn until(&mut self, admitted: impl Future<Output = ()>) -> anyhow::Result<()> {
        let mut admitted = std::pin::pin!(admitted);
        while tokio::time::timeout(LOOK_EVERY, &mut admitted).await.is_err() {
            self.note(OUTSIDE.to_owned())?;
        }
        Ok(())
    }

    /// Fails after the last try.
    fn note(&mut self, why: String) -> anyhow::Result<()> {
        (self.say)(why.clone());
        if why != self.why {
            info!(reason = why, "waiting for the routing cluster");
            (self.why, self.logged) = (why, Instant::now());
        } else if self.logged.elapsed() >= self.config.join_retry {
            self.tries += 1;
            let tries = self.tries;
            warn!(reason = why, tries, "still waiting for the routing cluster");
            self.logged = Instant::now();
            if self.config.join_max_retries > 0 && tries >= self.config.join_max_retries {
                bail!("no routing cluster after cluster.join_max_retries = {tries} tries: {why}");
            }
        }
        Ok(())
    }
}

/// Waits for `admitted` alone, on a node that does not run the plugin.
pub(crate) async fn wait_for_admission(
    cluster: &Member,
    admitted: impl Future<Output = ()>,
    say: impl Fn(String),
) -> anyhow::Result<()> {
    Waiting::new(&cluster.config, say).until(admitted).await
}

/// Waits for `admitted`, and then until this node may lead or join. It passes each reason for waiting to `say`.
pub(crate) async fn form(
    cluster: &Member,
    promise: &Promise,
    admitted: impl Future<Output = ()>,
    say: impl Fn(String),
) -> anyhow::Result<Role> {
    let (config, liveness) = (&cluster.config, &cluster.liveness);
    let mut waiting = Waiting::new(config, say);
    waiting.until(admitted).await?;
    liveness.set_phase(Phase::Waiting);
    let since = Instant::now();
    loop {
        let why = match decide(config, &cluster.members(), &liveness.views(), since.elapsed()) {
            Decision::Join(leader) => {
                info!(leader, "joining the routing cluster");
                liveness.set_phase(Phase::Starting);
                return Ok(Role::Joiner);
            }
            Decision::Start => match promised(cluster, promise).await {
                Ok(by) => {
                    info!(promised = by, "starting the routing cluster");
                    liveness.set_phase(Phase::Starting);
                    return Ok(Role::Starter);
                }
                Err(missing) => {
                    promise.withdraw(config.node);
                    missing
                }
            },
            Decision::Wait(why) => why,
        };
        waiting.note(why)?;
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// Asks the waiting members for their promises. Returns their number including this node's, or why there are too few.
async fn promised(cluster: &Member, promise: &Promise) -> Result<usize, String> {
    let (own, members) = (cluster.liveness.own(), cluster.members());
    if !promise.give(own.node, own.boot) {
        return Err("another node is about to start the cluster".into());
    }
    let ask = Ask::Promise { candidate: own.node, boot: own.boot };
    let views = cluster.liveness.views();
    let others = views.iter().filter(|(_, view)| view.alive().is_some()).map(|(node, _)| *node);
    let asked = others.filter(|node| members.contains(node)).map(|node| {
        let ask = &ask;
        async move { matches!(call(&*cluster.deps.peers, node, ask, ANSWER).await, Ok(Answer::Promised(true))) }
    });
    let given = 1 + futures::future::join_all(asked).await.into_iter().filter(|given| *given).count();
    if given >= majority(&members) {
        Ok(given)
    } else {
        Err(format!("only {given} of {} nodes agreed to follow this node", members.len()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(node: NodeId) -> ClusterConfig {
        crate::config::test_config(node)
    }

    fn views(states: &[(NodeId, Phase, NodeId)]) -> BTreeMap<NodeId, View> {
        states
            .iter()
            .map(|(node, phase, leader)| {
                let state = NodeState { phase: *phase, leader: *leader, ..NodeState::new(*node, 1) };
                (*node, View::said(state))
            })
            .collect()
    }

    const LONG: Duration = Duration::from_secs(60);
    const ALL: &[NodeId] = &[1, 2, 3];

    #[test]
    fn a_node_that_reports_itself_as_leader_is_joined() {
        let views = views(&[(2, Phase::Running, 2), (3, Phase::Waiting, 0)]);
        assert_eq!(decide(&config(1), ALL, &views, LONG), Decision::Join(2));
    }

    #[test]
    fn a_leader_is_joined_only_after_it_has_reached_this_node() {
        let mut views = views(&[(2, Phase::Running, 2), (3, Phase::Running, 2)]);
        views.entry(2).and_modify(|leader| leader.has_called = false);
        assert!(matches!(decide(&config(1), ALL, &views, LONG), Decision::Wait(why) if why.contains("DNS")));
    }

    #[test]
    fn a_killed_leader_that_is_back_waits_until_the_others_have_another_one() {
        let stale = views(&[(2, Phase::Running, 1), (3, Phase::Running, 1)]);
        assert!(matches!(decide(&config(1), ALL, &stale, LONG), Decision::Wait(_)));
        let elected = views(&[(2, Phase::Running, 3), (3, Phase::Running, 3)]);
        assert_eq!(decide(&config(1), ALL, &elected, LONG), Decision::Join(3));
    }

    #[test]
    fn a_minority_starts_nothing() {
        assert!(matches!(decide(&config(1), ALL, &BTreeMap::new(), LONG), Decision::Wait(_)));
    }

    #[test]
    fn the_configured_node_starts_and_another_one_only_without_it() {
        let both = [(1, Phase::Waiting, 0), (2, Phase::Waiting, 0), (3, Phase::Waiting, 0)];
        let of = |me: NodeId, states: &[(NodeId, Phase, NodeId)], waited| {
            let others: Vec<_> = states.iter().filter(|(node, ..)| *node != me).copied().collect();
            decide(&config(me), ALL, &views(&others), waited)
        };
        assert_eq!(of(1, &both, Duration::ZERO), Decision::Start);
        assert!(matches!(of(2, &both, LONG), Decision::Wait(_)));
        assert!(matches!(of(2, &both[1..], Duration::ZERO), Decision::Wait(_)));
        assert_eq!(of(2, &both[1..], LONG), Decision::Start);
        assert!(matches!(of(3, &both[1..], LONG), Decision::Wait(_)));
    }

    #[test]
    fn a_non_member_does_not_count_towards_the_majority() {
        let stranger = views(&[(2, Phase::Waiting, 0), (3, Phase::Outside, 0)]);
        assert_eq!(decide(&config(1), &[1], &BTreeMap::new(), LONG), Decision::Start, "it is the only member");
        assert!(matches!(decide(&config(1), &[1, 3], &stranger, LONG), Decision::Wait(_)), "half is no majority");
        assert_eq!(decide(&config(1), &[1, 2], &stranger, LONG), Decision::Start);
    }

    #[test]
    fn a_detached_node_counts_towards_the_majority_and_is_not_waited_for() {
        let detached = NodeState { participation: crate::wire::Participation::Detached, ..NodeState::new(1, 1) };
        let views = BTreeMap::from([(1, View::said(detached))]);
        assert_eq!(decide(&config(2), ALL, &views, Duration::ZERO), Decision::Start);
    }

    #[test]
    fn no_cluster_is_started_beside_a_running_node() {
        let views = views(&[(2, Phase::Waiting, 0), (3, Phase::Running, 0)]);
        assert!(matches!(decide(&config(1), ALL, &views, LONG), Decision::Wait(_)));
    }

    #[test]
    fn a_promise_binds_against_others_and_not_against_the_same_process() {
        let promise = Promise::default();
        assert!(promise.give(1, 7) && promise.give(1, 7));
        assert!(!promise.give(2, 7) && !promise.give(1, 8));
        promise.withdraw(1);
        assert!(promise.give(2, 7));
    }
}
