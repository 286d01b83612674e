//! Notices that this node has applied other entries than the majority.

use std::io;
use std::time::Duration;

use ciqadamq_consensus::Incarnation;
use ciqadamq_consensus::leadership::{Uptime, contradicts};
use ciqadamq_consensus::runtime::Safeguard;
use ciqadamq_consensus::tasks::{Host as _, Refusal, admit_leader};
use ciqadamq_core::NodeId;
use ciqadamq_session_state::VersionedEntry;
use openraft::EntryPayload;
use openraft::raft::AppendEntriesRequest;

use super::Group;
use super::contacts::Contacts;
use crate::digests::Digest;
use crate::status::{Own, Status};
use crate::store::{Divergence, Store};
use crate::terms::{Terms, TermsAt, differ_at, shared_until};
use crate::types::{GROUP, LogId, Types, Vote};

const CONFLICT: &str = "session-conflict";
/// The nodes settle a conflict within this time, if they can.
const SPLIT_AFTER: Duration = Duration::from_secs(5);
/// The limit of the entries that are read to count the messages that a divergence may have lost.
const INSPECTED_BYTES_MAX: usize = 64 << 20;

impl Group {
    /// Compares this node's commits with those in the latest responses.
    pub(super) fn find_conflicts(&self) {
        let mut contacts = self.contacts.lock();
        let store = self.store();
        let statuses = contacts.leadership.responses().map(|response| &response.status);
        let found: Vec<_> = statuses.map(|status| (status.node, self.conflict_with(&store, status))).collect();
        for (node, index) in found {
            if contacts.leadership.note_conflict(node, index) {
                tracing::warn!(node, index, "another node has committed other sessions; the majority's history counts");
            }
        }
    }

    /// The index that a restarted node must know as committed, in order to recognise another history.
    ///
    /// It covers the last change of members, because nodes from before that change can have a quorum of their own.
    pub(super) fn history_known_at(&self) -> Option<u64> {
        let membership = self.raft().and_then(|raft| *raft.metrics().borrow().membership_config.log_id());
        self.replica.terms.lock().known_at().max(membership.map(|id| id.index))
    }

    pub(super) fn conflict_with(&self, store: &Store, other: &Status) -> Option<u64> {
        let is_same_group = other.lineage.is_some() && other.lineage == store.identity().lineage;
        if !is_same_group || !Safeguard::ConflictCheck.is_on() {
            return None;
        }
        let starts = &other.details.figures.term_starts;
        let fork = self.replica.lease.applied().zip(other.applied).and_then(|(own, applied)| {
            let terms = other.details.terms.clone().unwrap_or_else(|| Terms::of_starts(starts));
            differ_at((&self.replica.terms.lock(), own.index), (&terms, applied))
        });
        fork.or_else(|| self.find_contradiction(store, starts.iter().rev().map(|start| (*start).into())))
    }

    /// Reports that this node's history and another one both have a quorum. Returns since when that is so.
    pub(super) fn report_split(&self, since: Option<Uptime>) -> Option<Uptime> {
        let leadership = self.leadership();
        let now = leadership.now();
        let leads = |node: &NodeId| leadership.recent(*node).is_some_and(|status| status.is_leading);
        let other = leadership.conflicting().find(leads).filter(|_| self.replica.lease.is_current());
        drop(leadership);
        match (other, since) {
            (Some(node), Some(since)) if now - since >= SPLIT_AFTER => {
                let reason = format!("node {node} leads other nodes with another history of the sessions");
                self.health.set(CONFLICT, ciqadamq_core::Condition::Degraded(reason));
            }
            (None, Some(_)) => self.health.remove(CONFLICT),
            _ => {}
        }
        other.map(|_| since.unwrap_or(now))
    }

    /// Compares this node's replica with the latest responses.
    pub(super) fn compare_replicas(&self, contacts: &mut Contacts, own: &Own) {
        let store = self.store();
        let lineage = store.identity().lineage;
        if let Some((node, index)) = contacts.leadership.overruled_by(own) {
            let cause = "the majority lacks an entry that was committed";
            self.note_divergence(&store, Divergence { node, index, cause });
        }
        if !Safeguard::Digests.is_on() || lineage.is_none() {
            return;
        }
        let statuses = contacts.leadership.responses().map(|response| &response.status);
        let digest = |status: &Status| Some((status.node, status.incarnation, status.details.figures.digest?));
        let latest: Vec<_> = statuses.filter(|status| status.lineage == lineage).filter_map(digest).collect();
        for (node, incarnation, digest) in latest {
            let earlier = contacts.digests_ahead.remove(&node).filter(|(store, _)| *store == incarnation);
            for digest in earlier.map(|(_, digest)| digest).into_iter().chain([digest]) {
                self.compare_digest(contacts, (node, incarnation), digest);
            }
        }
        if let Some((node, index)) = contacts.leadership.outvoted_by(own) {
            self.note_divergence(&store, Divergence { node, index, cause: "its digest differs" });
        }
    }

    fn compare_digest(&self, contacts: &mut Contacts, (node, incarnation): (NodeId, Incarnation), other: Digest) {
        let digests = self.replica.digests.lock();
        let Digest { index, .. } = other;
        if let Some(own) = digests.at(index) {
            if own != other && contacts.leadership.comparison(node).differed.is_none() {
                tracing::warn!(node, index, "the sessions of another node differ from this node's");
            }
            contacts.leadership.note_comparison(node, index, own == other);
        } else if digests.last().is_none_or(|last| last.index < index) {
            contacts.digests_ahead.entry(node).or_insert((incarnation, other));
        }
    }

    /// Refuses the append of a leader with another history. openraft would accept it.
    pub(super) fn check_append(&self, store: &Store, request: &AppendEntriesRequest<Types>) -> Result<(), Refusal> {
        let ids = request.prev_log_id.into_iter().chain(request.entries.iter().map(|entry| entry.log_id));
        let conflict = self.find_contradiction(store, ids);
        admit_leader(self, request.vote.leader_id.into(), conflict, store.vote())
    }

    /// Whether a node leads, and its last response has shown no conflict with this node.
    pub(super) fn follows(&self, node: NodeId) -> bool {
        let own = self.observe().status;
        own.is_active && self.leadership().leader(&own).is_some_and(|leader| leader.node == node)
    }

    /// Whether a snapshot may replace the replica. A replica that has applied entries must first be compared with the
    /// sender's, or the snapshot would hide a divergence.
    pub(super) fn may_take_snapshot(&self, sender: NodeId) -> bool {
        self.replica.lease.applied().is_none() || self.follows(sender)
    }

    /// Fails if a snapshot with these terms, whose last entry is from `author`, lacks an applied entry. The raft must be
    /// stopped.
    pub(super) fn refuse_other_history(&self, store: &Store, author: Vote, snapshot: TermsAt<'_>) -> io::Result<()> {
        let applied = self.replica.lease.applied().map_or(0, |id| id.index);
        let difference = differ_at((&self.replica.terms.lock(), applied), snapshot);
        let Some(index) = difference.filter(|_| Safeguard::ConflictCheck.is_on()) else { return Ok(()) };
        if author >= store.vote() {
            self.leadership().note_rival(author, index);
        }
        Err(io::Error::other(Refusal::Conflict))
    }

    /// Whether a snapshot with these terms certainly has all entries that the state has. The raft must be stopped.
    pub(super) fn is_continued_by(&self, snapshot: TermsAt<'_>) -> bool {
        let applied = self.replica.lease.applied().map_or(0, |id| id.index);
        let shared = shared_until((&self.replica.terms.lock(), applied), snapshot);
        shared >= Some(self.replica.state.read().applied())
    }

    /// The index of the first of these entries that no log can hold together with this node's commits.
    fn find_contradiction(&self, store: &Store, mut ids: impl Iterator<Item = LogId>) -> Option<u64> {
        let entries = store.entries.lock();
        let committed = entries.committed.max(self.replica.lease.applied())?;
        let found = ids.find(|id| contradicts(*id, committed, |index| entries.id_at(index)));
        found.map(|id| id.index).filter(|_| Safeguard::ConflictCheck.is_on())
    }

    /// Logs what the store holds that the cluster may not have. Blocks for the disk.
    pub(super) fn report_divergence(&self, store: &Store, divergence: Divergence, aside: Option<&std::path::Path>) {
        let Divergence { node, index, cause } = divergence;
        let applied = self.replica.lease.applied().map_or(0, |id| id.index);
        // After a start, the log also has committed entries that are not applied yet.
        let slots = store.entries.lock().slots(index..u64::MAX, INSPECTED_BYTES_MAX);
        let decoded = slots.into_iter().filter_map(|slot| match slot.read().ok()?.payload {
            EntryPayload::Normal(data) => VersionedEntry::decode(GROUP, &data.bytes.0).ok(),
            _ => None,
        });
        // The count misses the entries that were purged, and those before the index.
        let messages = match decoded.flat_map(|entry| entry.changes).filter(|change| change.class().is_message).count()
        {
            0 => "unknown".to_owned(),
            count => format!("at least {count}"),
        };
        tracing::error!(
            cause,
            other_node = node,
            found_at_index = index,
            applied_index = applied,
            messages = messages.as_str(),
            path = aside.map(|path| tracing::field::display(path.display())),
            "this node's sessions have diverged from the majority's and are replaced; \
             changes that only this node has applied are lost, even if they were acknowledged, including bans and logouts"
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
