//! Guesses where a follower's log ends.
//!
//! A new leader's openraft finds that by a binary search, in which each step carries up to 4,096 entries. Instead,
//! `Appends` confirms a guess with an empty append, and responds by itself to the steps below it.

use ciqadamq_core::NodeId;

use super::Group;
use crate::types::{LogId, Vote};

impl Group {
    /// Entries of this leader's log that a follower probably has, the latest first.
    pub(super) fn likely_positions(&self, follower: NodeId, leader: Vote) -> Vec<LogId> {
        let (last, applied) = {
            let contacts = self.contacts.lock();
            let last = contacts.leadership.recent(follower).and_then(|status| status.last).map(LogId::from);
            (last, contacts.last_applied.get(&follower).map(|(_, index)| *index))
        };
        let store = self.store();
        let entries = store.entries.lock();
        let guesses = [
            // After a handover, a follower has more than its last response says.
            entries.last_before(leader),
            last.filter(|last| entries.id_at(last.index) == Some(*last)),
            applied.and_then(|index| entries.id_at(index)),
        ];
        drop(entries);
        // A later leader may have rewritten the log by now. This node has then taken its vote first.
        let is_own_log = store.vote() == leader;
        let mut guesses: Vec<_> = guesses.into_iter().flatten().filter(|_| is_own_log).collect();
        guesses.sort_unstable_by(|a, b| b.cmp(a));
        guesses.dedup();
        guesses
    }
}
