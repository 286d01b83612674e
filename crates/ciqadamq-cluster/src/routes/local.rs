//! This node's Topic Filters, and how much each other node knows of them.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use ciqadamq_core::NodeId;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout_at};

/// How long a complete [`Update`] lets a peer assume that it knows all filters.
pub(super) const LEASE: Duration = Duration::from_secs(1);
/// An unused filter keeps its route for this long, so that a reconnecting client causes no proposal.
const LINGER: Duration = Duration::from_secs(5);
/// Further unused filters are withdrawn at once.
const LINGERING_MAX: usize = 100_000;
/// An update ends with the change that exceeds this size.
pub(super) const UPDATE_BYTES: usize = 128 * 1024;

/// A response of the feed.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Update {
    pub boot: u64,
    /// Filters with the generations of their routes. `None` withdraws a filter.
    pub changes: Vec<(String, Option<u64>)>,
    /// The latest generation, if no changes are left to send.
    pub complete: Option<u64>,
}

pub(crate) struct LocalFilters {
    boot: u64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    filters: HashMap<Arc<str>, Filter>,
    /// The filters without subscribers, and since when.
    unused: HashMap<Arc<str>, Instant>,
    generation: u64,
    followers: BTreeMap<NodeId, Follower>,
}

struct Filter {
    subscribers: usize,
    generation: u64,
}

#[derive(Default)]
struct Follower {
    /// Identifies the current connection, and wakes it.
    connection: Option<Arc<Notify>>,
    unsent: VecDeque<(Arc<str>, Option<u64>)>,
    /// The latest generation that the node has confirmed.
    confirmed: watch::Sender<Option<u64>>,
    /// The end of its lease. This outlasts the connection, because the node may not have noticed the break.
    lease: Option<Instant>,
}

impl LocalFilters {
    pub fn new(boot: u64) -> Self {
        Self { boot, state: Mutex::default() }
    }

    pub fn add(&self, filter: &str) {
        let mut state = self.state.lock();
        if let Some(entry) = state.filters.get_mut(filter) {
            entry.subscribers += 1;
            state.unused.remove(filter);
        } else {
            state.announce(filter.into(), 1);
        }
    }

    pub fn remove(&self, filter: &str) {
        let mut state = self.state.lock();
        let Some(entry) = state.filters.get_mut(filter).filter(|entry| entry.subscribers > 0) else { return };
        entry.subscribers -= 1;
        if entry.subscribers > 0 {
            return;
        }
        if state.unused.len() < LINGERING_MAX {
            state.unused.insert(filter.into(), Instant::now());
        } else {
            state.withdraw(&filter.into());
        }
    }

    /// Waits until each node has confirmed the filters added so far, or its present lease is over. Any later lease
    /// comes with those filters.
    pub(crate) async fn announced(&self) {
        let (generation, behind) = {
            let state = self.state.lock();
            let (generation, now) = (Some(state.generation), Instant::now());
            let behind = state.followers.values().filter(|node| *node.confirmed.borrow() < generation);
            let leased = |node: &Follower| Some((node.lease.filter(|end| *end > now)?, node.confirmed.subscribe()));
            (generation, behind.filter_map(leased).collect::<Vec<_>>())
        };
        for (lease, mut confirmed) in behind {
            drop(timeout_at(lease, confirmed.wait_for(|confirmed| *confirmed >= generation)).await);
        }
    }

    /// Ends the connection and the lease of a node that has given them up. Nothing waits for its confirmation any more.
    pub(crate) fn end_lease(&self, node: NodeId) {
        self.state.lock().followers.remove(&node);
    }

    /// Whether a node has ever confirmed a complete list.
    pub(crate) fn is_known_to(&self, node: NodeId) -> bool {
        self.state.lock().followers.get(&node).is_some_and(|follower| follower.confirmed.borrow().is_some())
    }

    /// Withdraws the filters that have been unused for [`LINGER`].
    pub fn expire(&self, now: Instant) {
        let mut state = self.state.lock();
        let expired: Vec<_> = state.unused.extract_if(|_, since| now >= *since + LINGER).collect();
        for (filter, _) in expired {
            state.withdraw(&filter);
        }
    }

    /// All filters, with their generations.
    pub fn wanted(&self) -> Vec<(u64, Arc<str>)> {
        self.state.lock().filters.iter().map(|(filter, entry)| (entry.generation, filter.clone())).collect()
    }

    /// The generation of a filter that has subscribers.
    pub(crate) fn in_use(&self, filter: &str) -> Option<u64> {
        self.state.lock().filters.get(filter).filter(|entry| entry.subscribers > 0).map(|entry| entry.generation)
    }

    /// Announces a filter under a new generation, after its route was lost.
    pub(crate) fn renew(&self, filter: &Arc<str>) {
        let mut state = self.state.lock();
        if let Some(subscribers) = state.filters.get(filter).map(|entry| entry.subscribers) {
            state.announce(filter.clone(), subscribers);
        }
    }

    /// Replaces a node's cursor with one that starts with all filters.
    pub(super) fn cursor(&self, node: NodeId) -> Cursor<'_> {
        let changed = Arc::new(Notify::new());
        changed.notify_one();
        let State { filters, followers, .. } = &mut *self.state.lock();
        let follower = followers.entry(node).or_default();
        follower.connection = Some(changed.clone());
        follower.unsent = filters.iter().map(|(filter, entry)| (filter.clone(), Some(entry.generation))).collect();
        Cursor { filters: self, node, changed }
    }
}

impl State {
    fn announce(&mut self, filter: Arc<str>, subscribers: usize) {
        self.generation += 1;
        self.broadcast(&filter, Some(self.generation));
        self.filters.insert(filter, Filter { subscribers, generation: self.generation });
    }

    fn withdraw(&mut self, filter: &Arc<str>) {
        self.filters.remove(filter);
        self.broadcast(filter, None);
    }

    fn broadcast(&mut self, filter: &Arc<str>, generation: Option<u64>) {
        for follower in self.followers.values_mut() {
            let Some(connection) = &follower.connection else { continue };
            connection.notify_one();
            follower.unsent.push_back((filter.clone(), generation));
            // A node this far behind is better served by a new list.
            if follower.unsent.len() > self.filters.len() + 2 * LINGERING_MAX {
                follower.disconnect();
            }
        }
    }
}

impl Follower {
    fn disconnect(&mut self) {
        (self.connection, self.unsent) = (None, VecDeque::new());
    }
}

/// One connection's position in the changes.
pub(super) struct Cursor<'a> {
    filters: &'a LocalFilters,
    node: NodeId,
    pub changed: Arc<Notify>,
}

impl Cursor<'_> {
    /// Takes the next changes, and grants a lease if they are the last. `None` means that the connection must end.
    pub(crate) fn next_update(&self) -> Option<Update> {
        let mut state = self.filters.state.lock();
        let latest = state.generation;
        let follower = self.follower(&mut state)?;
        let (mut changes, mut bytes) = (Vec::new(), 0);
        while bytes < UPDATE_BYTES
            && let Some((filter, generation)) = follower.unsent.pop_front()
        {
            bytes += filter.len() + size_of_val(&generation);
            changes.push((filter.to_string(), generation));
        }
        let complete = follower.unsent.is_empty().then_some(latest);
        if complete.is_some() {
            follower.lease = Some(Instant::now() + LEASE);
            follower.unsent.shrink_to_fit();
        } else {
            self.changed.notify_one();
        }
        Some(Update { boot: self.filters.boot, changes, complete })
    }

    pub(crate) fn confirm(&self, generation: u64) {
        if let Some(follower) = self.follower(&mut self.filters.state.lock()) {
            follower.confirmed.send_replace(Some(generation));
        }
    }

    fn follower<'s>(&self, state: &'s mut State) -> Option<&'s mut Follower> {
        let follower = state.followers.get_mut(&self.node)?;
        Arc::ptr_eq(follower.connection.as_ref()?, &self.changed).then_some(follower)
    }
}

impl Drop for Cursor<'_> {
    fn drop(&mut self) {
        if let Some(follower) = self.follower(&mut self.filters.state.lock()) {
            follower.disconnect();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add_and_remove(filters: &LocalFilters, numbers: std::ops::Range<usize>) {
        for filter in numbers.map(|number| number.to_string()) {
            filters.add(&filter);
            filters.remove(&filter);
        }
    }

    #[test]
    fn a_node_that_is_too_far_behind_gets_the_whole_list_in_several_updates() {
        let filters = LocalFilters::new(1);
        filters.add("used");
        let behind = filters.cursor(2);
        add_and_remove(&filters, 0..2 * LINGERING_MAX + 2);
        assert!(behind.next_update().is_none());

        let cursor = filters.cursor(2);
        let mut updates = vec![cursor.next_update().unwrap()];
        while updates.last().unwrap().complete.is_none() {
            updates.extend(cursor.next_update());
        }
        assert!(updates.len() > 1);
        let announced: HashMap<_, _> = updates.into_iter().flat_map(|update| update.changes).collect();
        assert_eq!(announced.len(), LINGERING_MAX + 1);
        assert!(announced["used"].is_some());
    }
}
