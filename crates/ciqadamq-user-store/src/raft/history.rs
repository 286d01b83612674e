//! Which leader wrote each applied entry. The log forgets that when it is purged.

use std::collections::VecDeque;

use ciqadamq_core::NodeId;
use openraft::LogId;

const LEADERS_KEPT: usize = 1024;

/// The entries that this process has applied since it started or installed a snapshot.
#[derive(Debug, Default)]
pub(super) struct History {
    /// The first entry of each leader, oldest first.
    firsts: VecDeque<LogId<NodeId>>,
    last_index: u64,
}

impl History {
    /// A history of which only the last entry is known.
    pub(super) fn ending_at(last: Option<LogId<NodeId>>) -> Self {
        Self { firsts: last.into_iter().collect(), last_index: last.map_or(0, |last| last.index) }
    }

    /// Adds the next entry.
    pub(super) fn push(&mut self, entry: LogId<NodeId>) {
        self.last_index = entry.index;
        if self.firsts.back().is_some_and(|first| first.leader_id == entry.leader_id) {
            return;
        }
        if self.firsts.len() == LEADERS_KEPT {
            self.firsts.pop_front();
        }
        self.firsts.push_back(entry);
    }

    /// The entry at an index, if it is known.
    pub(super) fn entry_at(&self, index: u64) -> Option<LogId<NodeId>> {
        let first = self.firsts.iter().rev().find(|first| first.index <= index)?;
        (index <= self.last_index).then(|| LogId::new(first.leader_id, index))
    }
}
