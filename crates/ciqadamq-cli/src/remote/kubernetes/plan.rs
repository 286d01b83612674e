//! Chooses the next step of a rollout. `deploy/kubernetes/rollout.sh` has the same order.
//!
//! A node reads the list of nodes at its start, and accepts only a new member that is on that list. The members are
//! therefore replaced first, while the new pods wait. These are not ready until they are added.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use anyhow::{anyhow, bail};

use super::members::Members;

#[derive(Debug)]
pub(super) struct StatefulSet {
    pub replicas: u64,
    /// The number of pods that have been ready for `minReadySeconds`.
    pub available: u64,
    /// The pods by their ordinal, which is the node id. Terminating pods are left out.
    pub pods: BTreeMap<u64, Pod>,
}

impl StatefulSet {
    /// Whether every pod exists and is up to date, but none is ready.
    pub(crate) fn is_current_and_unready(&self) -> bool {
        let waiting = self.pods.values().filter(|pod| !pod.is_outdated && pod.unready.is_some());
        waiting.count() as u64 == self.replicas
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Pod {
    pub name: String,
    pub uid: String,
    pub is_outdated: bool,
    pub has_machine: bool,
    /// Why Kubernetes does not count the pod as ready.
    pub unready: Option<String>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step<'a> {
    /// Stop the pod, if the PodDisruptionBudget allows it.
    Evict(&'a Pod),
    /// Stop the pod without asking the budget.
    Delete(&'a Pod),
    Add {
        id: u64,
        url: String,
    },
    Finish,
}

/// The next step, or the reason to wait.
pub(super) fn next_step(set: &StatefulSet, members: anyhow::Result<Members>) -> anyhow::Result<Step<'_>> {
    // A new pod without a machine would take that of the next member that stops.
    let unplaced = members.as_ref().ok().and_then(|members| unplaced_newcomer(set, members));
    let is_voter = |id: &u64| members.as_ref().is_ok_and(|members| members.voters.contains(id));
    let may_stop = |(id, pod): &(&u64, &Pod)| unplaced.is_none() || !pod.has_machine || !is_voter(id);
    // A pod that is not ready goes first. It serves nobody, and the change may be its repair.
    if let Some((_, pod)) = set.pods.iter().filter(may_stop).find(|(_, pod)| pod.is_outdated && pod.unready.is_some()) {
        return Ok(Step::Evict(pod));
    }
    let members = members
        .map_err(|error| (1..=set.replicas).find_map(|id| unready_pod(set, id)).map_or(error, anyhow::Error::msg))?;
    let mismatch = members.beyond(set.replicas).or_else(|| members.removed(set.replicas));
    if let Some(obstacle) = mismatch.or(unplaced).or_else(|| unready_member(set, &members)) {
        bail!(obstacle);
    }
    let outdated = set.pods.values().rev().find(|pod| pod.is_outdated);
    let newcomer = (1..=set.replicas).find(|id| !members.voters.contains(id));
    match (outdated, newcomer) {
        (None, None) => Ok(Step::Finish),
        (Some(pod), None) => Ok(Step::Evict(pod)),
        (Some(_), Some(id)) if members.voters.len() == 2 => Err(anyhow!(
            "two members cannot restart without losing the quorum; add node {id} with `ciqadamq cluster add`"
        )),
        // The budget counts the new pods as disrupted, so it refuses every eviction. No drain can interfere either.
        (Some(pod), Some(_)) => Ok(Step::Delete(pod)),
        (None, Some(id)) => match members.urls.get(&id) {
            Some(url) => Ok(Step::Add { id, url: url.clone() }),
            None => Err(anyhow!("node {id} is not in the configuration; change the number of pods only with Helm")),
        },
    }
}

fn unplaced_newcomer(set: &StatefulSet, members: &Members) -> Option<String> {
    let has_machine = |id: &u64| set.pods.get(id).is_some_and(|pod| pod.has_machine);
    let id = (1..=set.replicas).find(|id| !members.voters.contains(id) && !has_machine(id))?;
    Some(format!("the new node {id} has no machine; {}", unready_pod(set, id).unwrap_or_default()))
}

fn unready_member(set: &StatefulSet, members: &Members) -> Option<String> {
    let unready = members.voters.iter().find_map(|id| match (unready_pod(set, *id), members.unready.get(id)) {
        (Some(of_pod), Some(of_node)) => Some(format!("{of_pod}; {of_node}")),
        (None, Some(of_node)) => Some(format!("node {id} is not ready: {of_node}")),
        (of_pod, None) => of_pod,
    });
    let is_settling = set.available < members.voters.len() as u64;
    unready.or_else(|| is_settling.then(|| "a pod has only just become ready".into()))
}

fn unready_pod(set: &StatefulSet, id: u64) -> Option<String> {
    match set.pods.get(&id) {
        Some(pod) => pod.unready.as_ref().map(|reason| format!("pod {} is not ready: {reason}", pod.name)),
        None => Some(format!("pod {id} is stopping or has not been created")),
    }
}
