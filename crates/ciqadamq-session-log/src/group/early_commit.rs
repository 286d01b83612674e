//! Avoids a separate call to tell a follower of a commit.
//!
//! The leader syncs an entry before it sends it. If the leader and one follower are a quorum, as two of three voters are,
//! the entry is therefore committed as soon as that follower has stored it. The append itself can say so.

use ciqadamq_consensus::{Metrics, is_quorum};
use ciqadamq_core::NodeId;
use openraft::raft::AppendEntriesRequest;
use openraft::{EntryPayload, LogIdOptionExt as _};

use crate::types::{LogId, Types};

/// What one follower knows of this leader's commits.
#[derive(Default)]
pub(super) struct KnownCommit {
    /// The commit in openraft's last request.
    offered: Option<LogId>,
    /// The commit in the last request that the follower has accepted.
    accepted: Option<LogId>,
}

impl KnownCommit {
    /// Whether openraft has made this request only for a commit that the follower knows. A heartbeat repeats the last one.
    pub(super) fn is_redundant(&mut self, request: &AppendEntriesRequest<Types>) -> bool {
        let is_new = std::mem::replace(&mut self.offered, request.leader_commit) < request.leader_commit;
        // openraft takes the response as an acknowledgement of the previous entry.
        request.entries.is_empty() && is_new && request.leader_commit.max(request.prev_log_id) <= self.accepted
    }

    /// Notes that the follower has accepted a request with this commit, and has entries up to `last`.
    pub(super) fn accept(&mut self, commit: Option<LogId>, last: Option<LogId>) {
        self.accepted = self.accepted.max(commit.min(last));
    }

    pub(super) fn has(&self, commit: Option<LogId>) -> bool {
        commit <= self.accepted
    }
}

/// The last entry of a request, if it is committed once `follower` has stored it.
pub(super) fn commit_on_receipt(
    request: &AppendEntriesRequest<Types>,
    metrics: &Metrics,
    follower: NodeId,
) -> Option<LogId> {
    // A quorum's copies commit only an entry of the leader's own term (Raft §5.4.2).
    let last = request.entries.last().map(|entry| entry.log_id).filter(|id| id.leader_id == request.vote.leader_id)?;
    let members = &metrics.membership_config;
    // The metrics may be older than the request, and must not lack a change of the members before its entries.
    let is_known = metrics.vote == request.vote && metrics.last_log_index >= request.prev_log_id.index();
    let is_changing = *members.log_id() > request.leader_commit
        || request.entries.iter().any(|entry| matches!(entry.payload, EntryPayload::Membership(_)));
    let suffices = is_quorum(members.membership(), |node, _| node == metrics.id || node == follower);
    (is_known && !is_changing && suffices).then_some(last)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::Arc;

    use ciqadamq_consensus::Membership;
    use openraft::{CommittedLeaderId, StoredMembership, Vote};

    use super::*;
    use crate::types::Entry;

    fn id(term: u64, index: u64) -> LogId {
        LogId::new(CommittedLeaderId::new(term, 1), index)
    }

    /// Node 1 leads in term 2, and sends the entries after index 10.
    fn request(terms: &[u64], commit: u64) -> AppendEntriesRequest<Types> {
        let entry = |(term, index): (&u64, u64)| Entry { log_id: id(*term, index), payload: EntryPayload::Blank };
        AppendEntriesRequest {
            vote: Vote::new_committed(2, 1),
            prev_log_id: Some(id(1, 10)),
            entries: terms.iter().zip(11..).map(entry).collect(),
            leader_commit: Some(id(1, commit)),
        }
    }

    fn metrics(voters: u64, changed_at: u64) -> Metrics {
        let members = Membership::new(vec![BTreeSet::from_iter(1..=voters)], ());
        Metrics {
            vote: Vote::new_committed(2, 1),
            last_log_index: Some(10),
            membership_config: Arc::new(StoredMembership::new(Some(id(1, changed_at)), members)),
            ..Metrics::new_initial(1)
        }
    }

    #[test]
    fn only_a_voter_that_completes_a_settled_quorum_commits_on_receipt() {
        let commit = |request, metrics, follower| commit_on_receipt(&request, &metrics, follower);
        assert_eq!(commit(request(&[1, 2], 9), metrics(3, 5), 2), Some(id(2, 12)));
        assert_eq!(commit(request(&[1], 9), metrics(3, 5), 2), None, "an earlier term");
        assert_eq!(commit(request(&[2], 9), metrics(5, 5), 2), None, "two of five");
        assert_eq!(commit(request(&[2], 9), metrics(3, 5), 4), None, "a learner");
        assert_eq!(commit(request(&[2], 9), metrics(3, 10), 2), None, "the members are changing");
        assert_eq!(commit(request(&[2], 9), Metrics { last_log_index: Some(9), ..metrics(3, 5) }, 2), None);
        let mut change = request(&[2, 2], 9);
        change.entries[0].payload = EntryPayload::Membership(Membership::default());
        assert_eq!(commit(change, metrics(3, 5), 2), None);
    }

    #[test]
    fn a_known_commit_is_not_sent_again_and_a_heartbeat_is() {
        let mut known = KnownCommit::default();
        assert!(!known.is_redundant(&request(&[1], 8)));
        known.accept(Some(id(1, 10)), Some(id(1, 11)));
        assert!(known.is_redundant(&request(&[], 10)));
        assert!(!known.is_redundant(&request(&[], 10)));
        assert!(!known.is_redundant(&request(&[], 11)));
    }
}
