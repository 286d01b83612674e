//! The decisions that raft cannot make: founding the group, leaving a foreign one, and continuing without a quorum.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;

use ciqadamq_consensus::runtime::blocking;
use ciqadamq_consensus::tasks::Host as _;
use ciqadamq_consensus::{Membership, is_quorum};
use ciqadamq_core::{NodeId, PeerError};
use futures::future::join_all;

use super::Group;
use super::lifecycle::{Discard, member};
use crate::Durability;
use crate::status::Status;
use crate::types::{Lineage, LogId};

/// The REST API's response to a call for an unknown service.
const NO_SERVICE: &str = "no such service";
const FOREIGN: &str = "this node has another cluster's session log, and waits for a leader to replace it";
const NO_LOG: &str = "to keep its sessions, stop it, move that directory back and run `ciqadamq store salvage`; \
                      to start without sessions, bans and logouts, stop it and run `ciqadamq store discard`";

/// Fresh responses of the user directory's voters and the group's members.
struct Survey<'a> {
    wanted: &'a BTreeSet<NodeId>,
    /// This node's status, which was read before the other nodes were asked.
    own: Status,
    members: Option<Membership>,
    /// The response of each node, including this one.
    responses: BTreeMap<NodeId, Result<Status, PeerError>>,
}

impl Group {
    /// Runs on a node without a leader, and on a leader whose voters are a minority of `wanted`. Returns whether it
    /// changed the store. If it returns an error, such a leader must not add members.
    pub(super) async fn form(self: &Arc<Self>, wanted: &BTreeSet<NodeId>) -> Result<bool, String> {
        let survey = self.survey(wanted).await;
        // Its members say nothing about this node's store. The rules for conflicts decide which of the two stays.
        let is_rival = |status: &&Status| status.is_leading && self.conflict_with(&self.store(), status).is_some();
        if let Some(rival) = survey.voters().find(is_rival) {
            return Err(format!("node {} leads with another history", rival.node));
        }
        let (own, is_volatile) = (&survey.own, self.config.durability == Durability::Memory);
        let Some(lineage) = survey.best_lineage() else {
            survey.require_responses(is_volatile)?;
            if let Some(status) = survey.voters().find(|status| status.may_have_forgotten) {
                return Err(format!(
                    "no node has a session log, and node {} has set its store aside; {NO_LOG}",
                    status.node
                ));
            }
            if survey.voters().any(|status| status.node < own.node && status.is_active) {
                return Ok(false);
            }
            return self.continue_alone(&survey).await.map(|()| true);
        };
        if own.lineage.is_none() {
            return survey.require_responses(false).map(|()| false);
        }
        let Some(members) = survey.committed_members(lineage) else {
            return if own.lineage == Some(lineage) {
                self.recover(&survey, lineage).await
            } else {
                Err(FOREIGN.into())
            };
        };
        let reason = if own.lineage != Some(lineage) {
            survey.require_responses(survey.holders(lineage).count() > wanted.len() / 2)?;
            Discard::Foreign
        } else if members.get_node(&own.node).is_none() {
            self.store().faults.damage().map_or(Discard::Outdated, Discard::Damaged)
        } else {
            return survey.require_responses(is_volatile || !own.details.is_suspect).map(|()| false);
        };
        self.confirm(wanted).await?;
        self.discard(reason).await;
        Ok(true)
    }

    /// Takes a store with a damaged log out of the group, and replaces it once the leader has committed that. Returns
    /// whether it changed the store.
    pub(super) async fn replace_if_damaged(self: &Arc<Self>, wanted: &BTreeSet<NodeId>) -> Result<bool, String> {
        let Some(damage) = self.store().faults.damage() else { return Ok(false) };
        let survey = self.survey(wanted).await;
        let own = &survey.own;
        let Some(members) = own.lineage.and_then(|lineage| survey.committed_members(lineage)) else { return Ok(false) };
        if !members.voter_ids().any(|node| node == own.node) {
            self.discard(Discard::Damaged(damage)).await;
            return Ok(true);
        }
        let may_leave = !self.store().faults.is_renounced.load(SeqCst) && survey.has_copies(&members, own.applied);
        if may_leave {
            self.renounce().await.map_err(|error| error.to_string())?;
        }
        Ok(may_leave)
    }

    /// The committed members, if they have a leader and enough of them have applied as much as this node's log has.
    pub(super) async fn members_with_all_entries(&self, wanted: &BTreeSet<NodeId>) -> Option<Membership> {
        let survey = self.survey(wanted).await;
        let members = survey.committed_members(survey.own.lineage?)?;
        survey.has_copies(&members, survey.own.last.map(|last| LogId::from(last).index)).then_some(members)
    }

    /// Continues the group from the longest surviving log, if its voters can never form a quorum again.
    async fn recover(self: &Arc<Self>, survey: &Survey<'_>, lineage: Lineage) -> Result<bool, String> {
        let (own, Some(members)) = (&survey.own, &survey.members) else { return Ok(false) };
        let has_waited = self.replica.lease.has_no_quorum.load(SeqCst);
        let is_renumbered = members.nodes().map(|(_, member)| member.incarnation).eq([own.incarnation]);
        let can_return = is_quorum(members, |node, member| match survey.responses.get(&node) {
            Some(Ok(status)) => status.incarnation == member.incarnation,
            _ => survey.wanted.contains(&node) || !(has_waited || is_renumbered),
        });
        // A silent node may have a longer log, or may be making the same decision.
        survey.require_responses(false)?;
        if can_return || survey.holders(lineage).any(|other| (other.last, other.node) > (own.last, own.node)) {
            return Ok(false);
        }
        if !is_renumbered {
            let rewinds = self.rewinds.clone();
            blocking(move || rewinds.note()).await.map_err(|error| error.to_string())?;
        }
        self.continue_alone(survey).await?;
        if !is_renumbered {
            tracing::error!(
                "the session log lost its quorum of stores and continues from this node's copy; recent messages, bans and logouts may be lost"
            );
        }
        Ok(true)
    }

    async fn continue_alone(self: &Arc<Self>, survey: &Survey<'_>) -> Result<(), String> {
        self.confirm(survey.wanted).await?;
        let (stopped, own) = (self.stop_raft().await, &survey.own);
        let current = self.observe().status;
        if (current.last, current.vote) != (own.last, own.vote) {
            return Err("the session log has changed".into());
        }
        let survivors = || survey.voters().filter(|status| status.lineage == own.lineage);
        let learners = survivors().map(|status| (status.node, member(status.incarnation))).collect();
        let term = survivors().map(|status| status.vote.term).max().unwrap_or(0);
        self.take_over(&stopped, own.lineage, learners, term).await.map_err(|error| error.to_string())?;
        self.start_raft(&stopped).await.map_err(|error| error.to_string())
    }

    async fn survey<'a>(&self, wanted: &'a BTreeSet<NodeId>) -> Survey<'a> {
        let own = self.observe().status;
        let members = self.metrics().map(|metrics| metrics.membership_config.membership().clone());
        let mut others = wanted.clone();
        others.extend(members.iter().flat_map(Membership::voter_ids));
        others.remove(&own.node);
        let responses = join_all(others.into_iter().map(|node| async move { (node, self.probe(node).await) })).await;
        let responses = responses.into_iter().chain([(own.node, Ok(own.clone()))]).collect();
        Survey { wanted, own, members, responses }
    }
}

impl Survey<'_> {
    /// The user directory's voters that responded.
    fn voters(&self) -> impl Iterator<Item = &Status> {
        self.responses.values().flatten().filter(|status| self.wanted.contains(&status.node))
    }

    fn holders(&self, lineage: Lineage) -> impl Iterator<Item = &Status> {
        self.voters().filter(move |status| status.lineage == Some(lineage))
    }

    /// The members as a leader of this group has committed them.
    fn committed_members(&self, lineage: Lineage) -> Option<Membership> {
        let mut leaders = self.holders(lineage).filter_map(|status| status.details.leading.as_ref());
        leaders.find(|leading| leading.is_established).map(|leading| Membership::from(leading.members.clone()))
    }

    /// Whether enough other voters have applied this index, so that the group can do without this node.
    fn has_copies(&self, members: &Membership, index: Option<u64>) -> bool {
        let own = &self.own;
        let is_copy = |status: &&Status| {
            let is_member =
                members.get_node(&status.node).is_some_and(|member| member.incarnation == status.incarnation);
            // Of two damaged nodes, the lower one leaves first.
            let may_leave_first = status.is_unable_to_lead && status.node < own.node;
            status.node != own.node
                && is_member
                && status.is_active
                && status.applied >= index
                && !status.may_have_forgotten
                && !may_leave_first
        };
        let needed = (self.wanted.len() / 2 + 1).min(self.wanted.len() - 1).max(1);
        self.voters().filter(is_copy).count() >= needed
    }

    /// Chooses the lineage that the cluster keeps. It prefers one that no joining node brought along, then the one that
    /// most nodes have, and then that of the lowest node id.
    fn best_lineage(&self) -> Option<Lineage> {
        let all = self.voters().filter_map(|status| Some((status.lineage?, status)));
        let best = all.max_by_key(|(lineage, status)| {
            (!status.details.is_suspect, self.holders(*lineage).count(), Reverse(status.node))
        });
        best.map(|(lineage, _)| lineage)
    }

    /// Fails if too few voters have responded. The error names one that is missing.
    fn require_responses(&self, majority_suffices: bool) -> Result<(), String> {
        let is_old = |error: &PeerError| matches!(error, PeerError::Refused(text) if text.contains(NO_SERVICE));
        let errors = self.wanted.iter().filter_map(|node| Some((node, self.responses.get(node)?.as_ref().err()?)));
        match errors.min_by_key(|(_, error)| !is_old(error)) {
            Some((node, error)) if is_old(error) => {
                Err(format!("node {node} runs an older version or is still starting; run one version on all nodes"))
            }
            Some((node, error)) if !majority_suffices || self.voters().count() <= self.wanted.len() / 2 => {
                Err(format!("waiting for node {node}: {error}"))
            }
            _ => Ok(()),
        }
    }
}
