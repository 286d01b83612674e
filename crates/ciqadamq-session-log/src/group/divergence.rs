//! Notices that this node has applied other entries than the majority.

use std::time::Duration;

use ciqadamq_consensus::{Member, Membership, is_quorum};
use ciqadamq_core::NodeId;
use ciqadamq_session_state::{Change, Command, Record, Request, VersionedEntry};
use openraft::EntryPayload;
use openraft::raft::AppendEntriesRequest;

use super::Group;
use super::contacts::{Contacts, Uptime};
use crate::digests::{Digest, Digests};
use crate::runtime::Safeguard;
use crate::store::{Divergence, Store};
use crate::types::{GROUP, LogId, Types, Vote};

/// If no majority agrees for this long, the leader's replica counts.
const TIE_AFTER: Duration = Duration::from_secs(5);
/// The most entries that are read to say what a divergence has cost.
const INSPECTED_BYTES_MAX: usize = 64 << 20;

/// The comparison of this node's replica with that of one other node.
#[derive(Default)]
pub(super) struct Comparison {
    /// The other's digest at an index that this node has not reached.
    ahead: Option<Digest>,
    /// The highest index at which the two were equal.
    pub(super) agreed: Option<u64>,
    /// The first index at which they were found to differ, and when.
    pub(super) differed: Option<(u64, Uptime)>,
}

impl Comparison {
    pub(super) fn update(&mut self, own: &Digests, other: Option<Digest>, now: Uptime) {
        for other in [self.ahead.take(), other].into_iter().flatten() {
            match own.at(other.index) {
                Some(own) if own == other => {
                    self.agreed = self.agreed.max(Some(other.index));
                    self.differed.take_if(|(index, _)| *index <= other.index);
                }
                Some(_) => {
                    self.agreed.take_if(|index| *index >= other.index);
                    self.differed.get_or_insert((other.index, now));
                }
                None if own.last().is_none_or(|last| last.index < other.index) => {
                    self.ahead.get_or_insert(other);
                }
                None => {}
            }
        }
    }
}

impl Contacts {
    /// A node with the replica that counts, and an index at which this node differs from it.
    fn outvoted_by(&self, me: NodeId, members: &Membership, leader: Option<NodeId>) -> Option<(NodeId, u64)> {
        let comparison = |node: NodeId| self.peers.get(&node).map(|contact| &contact.comparison);
        let differed = |node: NodeId| comparison(node)?.differed;
        let by_majority = members.voter_ids().find_map(|other| {
            let (index, _) = differed(other)?;
            let report = self.recent(other)?.report.as_ref()?;
            let sides_with_other = |node: NodeId, _: &Member| {
                node == other || (differed(node).is_some() && report.agreed.get(&node) >= Some(&index))
            };
            is_quorum(members, sides_with_other).then_some((other, index))
        });
        by_majority.or_else(|| {
            let (index, since) = differed(leader?)?;
            let all_respond = members.voter_ids().all(|node| node == me || self.recent(node).is_some());
            let sides_with_me = |node: NodeId, _: &Member| {
                node == me || comparison(node).is_some_and(|with| with.agreed >= Some(index))
            };
            let is_tie = all_respond && self.now - since > TIE_AFTER && !is_quorum(members, sides_with_me);
            is_tie.then_some((leader?, index))
        })
    }
}

impl Group {
    /// Compares this node's replica with the latest responses.
    pub(super) fn compare_replicas(&self, contacts: &mut Contacts, members: &Membership, leader: Option<NodeId>) {
        let store = self.store();
        let lineage = store.identity().lineage;
        if let Some(leader) = leader.and_then(|leader| contacts.recent(leader)) {
            // An append would not show this if the leader has purged the entries and sends a snapshot.
            let starts = leader.report.iter().flat_map(|report| &report.term_starts);
            self.find_conflict(&store, leader.vote, starts.rev().map(|start| (*start).into()));
        }
        if !Safeguard::Digests.is_on() || lineage.is_none() {
            return;
        }
        for (node, contact) in &mut contacts.peers {
            let status = contact.response.as_ref().map(|response| &response.status);
            let report = status.filter(|status| status.lineage == lineage).and_then(|status| status.report.as_ref());
            let had_differed = contact.comparison.differed.is_some();
            contact.comparison.update(
                &self.replica.digests.lock(),
                report.and_then(|report| report.digest),
                contacts.now,
            );
            if let Some((index, _)) = contact.comparison.differed.filter(|_| !had_differed) {
                tracing::warn!(node, index, "the sessions of another node differ from this node's");
            }
        }
        if let Some((node, index)) = contacts.outvoted_by(self.config.node, members, leader) {
            self.note_divergence(&store, Divergence { node, index, cause: "its digest differs" });
        }
    }

    /// Whether an append contradicts an entry that this node has committed. openraft would accept it.
    pub(super) fn conflicts(&self, store: &Store, request: &AppendEntriesRequest<Types>) -> bool {
        let ids = request.prev_log_id.into_iter().chain(request.entries.iter().map(|entry| entry.log_id));
        self.find_conflict(store, request.vote.leader_id.into(), ids)
    }

    /// Whether a snapshot may replace the replica: not before the two histories have been compared.
    pub(super) fn may_take_snapshot(&self) -> bool {
        let own = self.status(None);
        self.replica.lease.applied().is_none() || (own.is_active && self.contacts.lock().leader(&own).is_some())
    }

    /// Notes a divergence if a current leader's log, of which `ids` is an ascending sample, lacks a committed entry.
    fn find_conflict(&self, store: &Store, leader: Vote, ids: impl Iterator<Item = LogId>) -> bool {
        let conflict = {
            let entries = store.entries.lock();
            let Some(committed) = entries.committed.max(self.replica.lease.applied()) else { return false };
            let is_other = |id: &LogId| *id > committed || entries.id_at(id.index).is_some_and(|own| own != *id);
            ids.take_while(|id| id.index <= committed.index).find(is_other)
        };
        // A replaced leader may well have other entries. The vote is read last, because it only rises.
        let Some(conflict) = conflict.filter(|_| leader >= store.vote() && Safeguard::ConflictCheck.is_on()) else {
            return false;
        };
        let cause = "the leader lacks an entry that was committed";
        self.note_divergence(store, Divergence { node: leader.node, index: conflict.index, cause });
        true
    }

    /// Logs what the store holds that the cluster may not have. Blocks for the disk.
    pub(super) fn report_divergence(&self, store: &Store, divergence: Divergence, aside: Option<&std::path::Path>) {
        let Divergence { node, index, cause } = divergence;
        let applied = self.replica.lease.applied().map_or(0, |id| id.index);
        let slots = store.entries.lock().slots(index..applied + 1, INSPECTED_BYTES_MAX);
        let decoded = slots.into_iter().filter_map(|slot| match slot.read().ok()?.payload {
            EntryPayload::Normal(data) => VersionedEntry::decode(GROUP, &data.bytes.0).ok(),
            _ => None,
        });
        let messages = decoded.flat_map(|entry| entry.changes).filter(is_message).count();
        tracing::error!(
            cause,
            other_node = node,
            found_at_index = index,
            applied_index = applied,
            messages,
            path = aside.map(|path| tracing::field::display(path.display())),
            "this node's sessions have diverged from the majority's and are replaced; \
             changes that only this node has applied are lost, even if they were acknowledged"
        );
        self.counters.divergences.inc();
        let reason = format!("the sessions had diverged from the majority's at entry {index} or before: {cause}");
        self.health.set("session-divergence", ciqadamq_core::Condition::Degraded(reason));
    }

    /// Stops serving at once. The store is replaced shortly afterwards.
    fn note_divergence(&self, store: &Store, divergence: Divergence) {
        store.faults.divergence.get_or_init(|| divergence);
        self.replica.lease.exclude();
    }
}

fn is_message(change: &Change) -> bool {
    let Some(Record::Proposal { command, .. }) = change.record() else { return false };
    matches!(command, Command::Publish(_) | Command::Session(_, Request::Publish(..)))
}
