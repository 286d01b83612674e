//! Keeps the group's members equal to the user directory's voters, through ordinary raft membership changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ciqadamq_consensus::runtime::{blocking, sleep_to_tick};
use ciqadamq_consensus::{CAUGHT_UP_WITHIN, Member, Metrics, matched_index};
use ciqadamq_core::NodeId;
use openraft::ChangeMembers;
use tokio::time::{sleep, timeout};

use super::lifecycle::{Discard, member};
use super::{Group, TICK};
use crate::protocol::MemberCall;
use crate::status::Status;

const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);

type Change = ChangeMembers<NodeId, Member>;

impl Group {
    pub(super) async fn follow_directory(self: Arc<Self>) {
        loop {
            let result = self.reconcile().await;
            let pause = match result {
                Ok(true) => sleep(TICK / 10),
                Ok(false) => sleep_to_tick(TICK),
                Err(_) => sleep(2 * TICK),
            };
            *self.obstacle.lock() = result.err();
            pause.await;
        }
    }

    /// Takes one step. Returns whether it changed anything, or the obstacle.
    async fn reconcile(self: &Arc<Self>) -> Result<bool, String> {
        let wanted = self.directory_voters();
        self.update_suspicion(&wanted).await?;
        self.restore_vote().await?;
        if let Some(divergence) = self.store().faults.divergence.get() {
            self.discard(Discard::Diverged(*divergence)).await;
            return Ok(true);
        }
        if !wanted.contains(&self.config.node) {
            return Err("waiting for this node to be a member of the user directory".into());
        }
        if self.replace_if_damaged(&wanted).await? || self.replace_if_outgrown(&wanted).await {
            return Ok(true);
        }
        let Some(metrics) = self.metrics() else { return Ok(false) };
        // One lock at a time: the monitor changes `leader` while it holds `contacts`.
        let leader = *self.leader.borrow();
        let leads = self.contacts.lock().confirmed_since.is_some();
        let voters = metrics.membership_config.voter_ids().filter(|id| wanted.contains(id)).count();
        if (leader.is_none() || (leads && voters <= wanted.len() / 2)) && self.form(&wanted).await? {
            return Ok(true);
        }
        if leads && let Some(change) = self.next_change(&metrics, &wanted) {
            self.confirm(&wanted).await?;
            return self.change(change).await.map(|()| true);
        }
        // A removed node cannot confirm its own removal with the user directory.
        if let Some(leader) = leader.filter(|leader| !wanted.contains(&leader.vote.node)) {
            self.confirm(&wanted).await?;
            let link = self.link(leader.vote.node, leader.incarnation);
            link.call(MemberCall::Resign, CHANGE_TIMEOUT).await.map_err(|error| error.to_string())?;
        }
        Ok(false)
    }

    fn next_change(&self, metrics: &Metrics, wanted: &BTreeSet<NodeId>) -> Option<Change> {
        let (members, contacts) = (metrics.membership_config.membership(), self.contacts.lock());
        if let [_, goal] = &members.get_joint_config()[..] {
            return Some(Change::ReplaceAllVoters(goal.clone()));
        }
        let lineage = self.store().identity().lineage;
        let is_obsolete = |id: &NodeId| {
            // A member that has another group's store discards it. Until then, it may be a node of another cluster.
            let status = contacts.leadership.recent(*id).filter(|status| status.lineage.or(lineage) == lineage);
            let stores = status.zip(members.get_node(id));
            !wanted.contains(id) || stores.is_some_and(|(status, member)| status.incarnation != member.incarnation)
        };
        let some = |ids: BTreeSet<NodeId>| Some(ids).filter(|ids| !ids.is_empty());
        if let Some(ids) = some(members.voter_ids().filter(is_obsolete).collect()) {
            return Some(Change::RemoveVoters(ids));
        }
        if let Some(ids) = some(members.learner_ids().filter(is_obsolete).collect()) {
            return Some(Change::RemoveNodes(ids));
        }
        // Only a node with an empty store is added. Any other node discards its store first.
        let missing =
            wanted.iter().filter(|id| members.get_node(id).is_none()).filter_map(|id| contacts.leadership.recent(*id));
        let is_addable =
            |status: &&Status| status.is_active && status.details.figures.version_max >= self.replica.version();
        let empty = missing.filter(|status| status.lineage.is_none()).filter(is_addable);
        let new: BTreeMap<_, _> = empty.map(|status| (status.node, member(status.incarnation))).collect();
        if !new.is_empty() {
            return Some(Change::AddNodes(new));
        }
        let is_ready = |id: &NodeId| {
            has_caught_up(metrics, *id) && contacts.leadership.recent(*id).is_some_and(|status| status.is_active)
        };
        some(members.learner_ids().filter(is_ready).collect()).map(Change::AddVoterIds)
    }

    /// Removes this leader from the group.
    pub(super) async fn resign(self: Arc<Self>) -> Result<(), String> {
        let metrics = self.metrics().ok_or("the session log is stopped")?;
        let members = metrics.membership_config.membership();
        let successors = members.voter_ids().chain(members.learner_ids().filter(|id| has_caught_up(&metrics, *id)));
        self.change(Change::ReplaceAllVoters(successors.filter(|id| *id != self.config.node).collect())).await
    }

    /// Checks that `wanted` is the user directory's current set of voters.
    pub(super) async fn confirm(&self, wanted: &BTreeSet<NodeId>) -> Result<(), String> {
        if let Some(cluster) = self.cluster.get() {
            cluster.directory.up_to_date().await.map_err(|error| error.to_string())?;
        }
        if self.directory_voters() == *wanted { Ok(()) } else { Err("the members are changing".into()) }
    }

    async fn change(&self, change: Change) -> Result<(), String> {
        let raft = self.raft().ok_or("the session log is stopped")?;
        let _changing = self.changing.try_lock().map_err(|_| "the members are changing")?;
        // Several followers may ask a leader to resign, and openraft panics if a removed leader changes the members.
        let node = self.config.node;
        if raft.with_raft_state(move |state| state.membership_state.effective().get_node(&node).is_some()).await
            != Ok(true)
        {
            return Err("this node is no longer a member".into());
        }
        let changed = timeout(CHANGE_TIMEOUT, raft.change_membership(change, false)).await;
        let changed =
            changed.map_err(|_| "no quorum has accepted the new members")?.map_err(|error| error.to_string())?;
        let members = changed.membership.unwrap_or_default();
        let (voters, learners): (Vec<_>, Vec<_>) = (members.voter_ids().collect(), members.learner_ids().collect());
        tracing::info!(?voters, ?learners, "the members of the session log have changed");
        Ok(())
    }

    /// Ends the withholding of this node's vote once its replica is current. The node then has every entry that it may
    /// have forgotten.
    async fn restore_vote(&self) -> Result<(), String> {
        let store = self.store();
        let has_caught_up = self.replica.lease.is_current() && store.faults.damage().is_none();
        if store.identity().may_have_forgotten && has_caught_up {
            let cleared = blocking(move || store.change_identity(|identity| identity.may_have_forgotten = false));
            cleared.await.map_err(|error| error.to_string())?;
            tracing::info!("this node has caught up with the session log and votes again");
        }
        Ok(())
    }

    /// Records whether the log is older than this node's membership of the user directory.
    async fn update_suspicion(&self, wanted: &BTreeSet<NodeId>) -> Result<(), String> {
        let store = self.store();
        let identity = store.identity();
        let is_outside = !wanted.contains(&self.config.node)
            && self.cluster.get().is_some_and(|cluster| cluster.users.raft().term.is_some());
        let is_suspect =
            identity.lineage.is_some() && (is_outside || (identity.is_suspect && self.problem.borrow().is_some()));
        if is_suspect == identity.is_suspect {
            return Ok(());
        }
        blocking(move || store.change_identity(|identity| identity.is_suspect = is_suspect))
            .await
            .map_err(|error| error.to_string())
    }
}

fn has_caught_up(metrics: &Metrics, node: NodeId) -> bool {
    matched_index(metrics, node).map(|index| index + CAUGHT_UP_WITHIN) >= metrics.last_log_index
}
