//! The filters that another node has announced, until the local replica of the table has them.

use std::collections::HashMap;
use std::time::Duration;

use ciqadamq_core::{NodeId, filter_matches};
use parking_lot::RwLock;
use rmqtt::topic::Topic;
use rmqtt::trie::TopicTree;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::escape;
use super::local::{LEASE, Update};
use crate::raft_plugin::table::{RouteId, Table};

/// How long the list at the start of a connection is kept even if the table has its routes. Their removal may have been
/// proposed while the node was down. The plugin retries that for a minute, and the owner needs time to notice.
const HOLD: Duration = Duration::from_secs(120);
/// Announcements checked per lock, which publishers wait for.
const PRUNE_BATCH: usize = 256;

pub(crate) struct RemoteFilters {
    node: NodeId,
    state: RwLock<State>,
    /// Makes the feed start again with a full list.
    pub reload: Notify,
}

/// What the announcements say about a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Match {
    /// One matches, or one may be missing.
    Possible,
    /// None matches, but the table has replaced some.
    AskTable,
    /// None matches, and they are all of the node's filters.
    No,
}

#[derive(Default)]
struct State {
    boot: u64,
    generations: HashMap<String, u64>,
    tree: TopicTree<()>,
    lease: Option<Instant>,
    /// The last generation of the initial list, and the end of its [`HOLD`].
    hold: Option<(u64, Instant)>,
    /// The table has replaced an announcement. Until then it adds nothing, and without a leader it may be outdated.
    is_pruned: bool,
}

impl RemoteFilters {
    pub fn new(node: NodeId) -> Self {
        Self { node, state: RwLock::default(), reload: Notify::new() }
    }

    pub(crate) fn is_current(&self) -> bool {
        self.state.read().lease > Some(Instant::now())
    }

    /// Whether the announcements are all of the node's filters.
    pub(crate) fn is_complete(&self) -> bool {
        let state = self.state.read();
        state.lease.is_some() && !state.is_pruned
    }

    /// `parsed` caches the topic between nodes.
    pub fn matches(&self, topic: &str, parsed: &mut Option<Topic>, now: Instant) -> Match {
        let state = self.state.read();
        if state.lease <= Some(now) {
            return Match::Possible;
        }
        if parsed.is_none() && !state.generations.is_empty() {
            *parsed = escape(topic).parse().ok();
        }
        match parsed {
            Some(topic) if state.tree.is_match(topic) => Match::Possible,
            _ if state.is_pruned => Match::AskTable,
            _ => Match::No,
        }
    }

    pub fn list(&self, topic: Option<&str>, limit: usize) -> Vec<(NodeId, String)> {
        let state = self.state.read();
        let matching =
            state.generations.keys().filter(|filter| topic.is_none_or(|topic| filter_matches(filter, topic)));
        matching.take(limit).map(|filter| (self.node, filter.clone())).collect()
    }

    /// Drops the announcements whose routes are in the table.
    pub(crate) async fn prune(&self, table: &Table, now: Instant) {
        let candidates: Vec<_> = {
            let state = self.state.read();
            let released = state.generations.iter().filter(|(_, generation)| !state.holds(**generation, now));
            released.map(|(filter, _)| filter.clone()).collect()
        };
        for batch in candidates.chunks(PRUNE_BATCH) {
            tokio::task::yield_now().await;
            let mut state = self.state.write();
            for filter in batch {
                if let Some(&generation) = state.generations.get(filter)
                    && !state.holds(generation, now)
                    && table.contains(filter, RouteId { node: self.node, boot: state.boot, generation })
                {
                    state.set(filter, None);
                    state.is_pruned = true;
                }
            }
        }
    }

    /// Restarts the [`HOLD`]. A replica without a leader may still have removals to apply.
    pub(crate) fn extend_hold(&self) {
        if let Some((_, end)) = &mut self.state.write().hold {
            *end = Instant::now() + HOLD;
        }
    }

    /// Applies the response to a request sent at `asked`.
    pub(super) fn apply(&self, update: Update, asked: Instant) {
        let mut state = self.state.write();
        state.boot = update.boot;
        for (filter, generation) in update.changes {
            state.set(&filter, generation);
        }
        if let Some(generation) = update.complete {
            state.lease = Some(asked + LEASE);
            state.hold.get_or_insert((generation, asked + HOLD));
        }
    }

    /// Forgets the announcements and the lease.
    pub fn reset(&self) {
        // Freed after the lock is released.
        let _old = std::mem::take(&mut *self.state.write());
    }
}

impl State {
    fn holds(&self, generation: u64, now: Instant) -> bool {
        self.hold.is_none_or(|(last, end)| generation <= last && now < end)
    }

    fn set(&mut self, filter: &str, generation: Option<u64>) {
        // An invalid filter matches nothing.
        let Ok(levels) = escape(filter).parse() else { return };
        if let Some(generation) = generation {
            self.generations.insert(filter.to_owned(), generation);
            self.tree.insert(&levels, ());
        } else {
            self.generations.remove(filter);
            self.tree.remove(&levels, &());
        }
    }
}
