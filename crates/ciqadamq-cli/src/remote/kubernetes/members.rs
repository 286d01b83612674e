//! The cluster's membership, as a ready node reports it.

use std::collections::{BTreeMap, BTreeSet};

use ciqadamq_api::{ClusterNode, ClusterView};
use ciqadamq_core::Health;

use crate::remote::Failure;
use crate::remote::status::{this_state, troubles};

#[derive(Debug, Default)]
pub(super) struct Members {
    /// The voters of the user directory.
    pub voters: BTreeSet<u64>,
    /// The voters and learners of both logs. The session log follows a removal a few seconds later.
    pub all: BTreeSet<u64>,
    /// Whether the session log still has a node that the user directory has removed.
    pub is_removing: bool,
    /// The API of each other node in the configuration.
    pub urls: BTreeMap<u64, String>,
    /// The configured nodes that are not ready, with their reasons.
    pub unready: BTreeMap<u64, String>,
}

impl Members {
    pub fn of(view: &ClusterView) -> Result<Self, Failure> {
        let raft = |name: &str| this_state(view).and_then(|state| state.rafts.get(name));
        let users = raft("users").filter(|users| !users.voters.is_empty());
        let users = users.ok_or_else(|| Failure::Refused(format!("node {} knows no members", view.node)))?;
        let logs = std::iter::once(users).chain(raft("sessions"));
        let is_unready = |node: &&ClusterNode| !node.state.as_ref().is_some_and(|state| state.ready);
        let all: BTreeSet<_> = logs.flat_map(|log| log.voters.iter().chain(&log.learners)).copied().collect();
        Ok(Self {
            voters: users.voters.iter().copied().collect(),
            is_removing: all.iter().any(|id| !users.voters.contains(id) && !users.learners.contains(id)),
            all,
            urls: view.nodes.iter().filter_map(|node| Some((node.id, node.url.clone()?))).collect(),
            unready: view.nodes.iter().filter(is_unready).map(|node| (node.id, troubles(node).join("; "))).collect(),
        })
    }

    /// The problem and its remedy, if one of these pods reports that an operator has removed its node.
    pub fn removed(&self, replicas: u64) -> Option<String> {
        let is_removed =
            |id: &u64| self.unready.get(id).is_some_and(|why| why.contains("was removed from the cluster"));
        let id = (1..=replicas).find(is_removed)?;
        Some(format!(
            "node {id} was removed from the cluster; lower replicas, or delete its volume claim and its pod to add it again"
        ))
    }

    /// The problem and its remedy, if this number of pods leaves a member without one.
    pub(crate) fn beyond(&self, replicas: u64) -> Option<String> {
        let surplus = self.all.iter().rev().filter(|id| **id > replicas);
        let commands: Vec<_> = surplus.map(|id| format!("`ciqadamq cluster remove {id}`")).collect();
        (!commands.is_empty()).then(|| {
            format!(
                "the cluster has the members {:?}, but replicas is {replicas}; raise it, or first run {} in pod 1",
                Vec::from_iter(&self.all),
                commands.join(" and ")
            )
        })
    }
}

/// The number of nodes that await a restore. A starting node meets the condition until it knows that it has no data.
pub(super) fn awaiting_restore(view: &ClusterView) -> u64 {
    let conditions = view.nodes.iter().filter_map(|node| node.state.as_ref()?.conditions.get(Health::AWAIT_RESTORE));
    conditions.filter(|condition| *condition != "met").count() as u64
}
