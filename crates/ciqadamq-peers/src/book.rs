//! The address book: each node's URL, connections and reachability.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use ciqadamq_core::{Lane, NodeId, Reachability};
use parking_lot::{Mutex, RwLock};
use tokio::sync::Semaphore;

use crate::credentials::Preference;
use crate::pool::Pool;
use crate::round_trip::RoundTrip;

/// The most concurrent calls to one node in each lane. A further call waits, within its own timeout.
const VITAL_AT_ONCE: usize = 32;
const COMMON_AT_ONCE: usize = 64;

/// The nodes and their state.
#[derive(Default)]
pub(crate) struct Book(RwLock<BTreeMap<NodeId, Entry>>);

struct Entry {
    way: Arc<Way>,
    configured: bool,
    state: State,
}

/// The URL, connections and lanes for one node. Replacing it closes its connections once their calls have ended.
pub(crate) struct Way {
    pub(crate) url: String,
    pub(crate) pool: Pool,
    pub(crate) preference: Arc<Preference>,
    pub(crate) round_trip: Mutex<RoundTrip>,
    lanes: Arc<Lanes>,
}

struct Lanes {
    vital: Semaphore,
    common: Semaphore,
}

enum State {
    Unknown,
    Reachable,
    Unreachable { since: Instant, reason: String },
}

impl Book {
    pub(crate) fn configured(addresses: impl IntoIterator<Item = (NodeId, String)>) -> Self {
        let entries = addresses.into_iter().map(|(node, url)| (node, Entry::new(url, true)));
        Self(RwLock::new(entries.collect()))
    }

    pub(crate) fn nodes(&self) -> Vec<NodeId> {
        self.0.read().keys().copied().collect()
    }

    pub(crate) fn url(&self, node: NodeId) -> Option<String> {
        self.0.read().get(&node).map(|entry| entry.way.url.clone())
    }

    pub(crate) fn way(&self, node: NodeId) -> Option<Arc<Way>> {
        self.0.read().get(&node).map(|entry| entry.way.clone())
    }

    /// Makes later calls open new connections.
    pub(crate) fn reconnect(&self) {
        for entry in self.0.write().values_mut() {
            entry.way = entry.way.renewed(&entry.way.url);
        }
    }

    pub(crate) fn learn(&self, node: NodeId, url: &str) {
        let mut book = self.0.write();
        match book.get_mut(&node) {
            Some(entry) if entry.configured || entry.way.url == url => {}
            Some(entry) => entry.way = entry.way.renewed(url),
            None => drop(book.insert(node, Entry::new(url.to_owned(), false))),
        }
    }

    pub(crate) fn reachability(&self, node: NodeId) -> Reachability {
        match self.0.read().get(&node).map(|entry| &entry.state) {
            None | Some(State::Unknown) => Reachability::Unknown,
            Some(State::Reachable) => Reachability::Reachable,
            Some(State::Unreachable { since, reason }) => {
                Reachability::Unreachable { since: since.elapsed(), reason: reason.clone() }
            }
        }
    }

    /// Marks a node as reachable.
    pub(crate) fn answered(&self, node: NodeId) {
        // The state rarely changes, so check it under the read lock first.
        if matches!(self.0.read().get(&node).map(|entry| &entry.state), None | Some(State::Reachable)) {
            return;
        }
        if let Some(entry) = self.0.write().get_mut(&node) {
            if let State::Unreachable { since, .. } = &entry.state {
                tracing::info!(node, after_secs = since.elapsed().as_secs(), "node is reachable again");
            }
            entry.state = State::Reachable;
        }
    }

    /// Marks a node as unreachable.
    pub(crate) fn failed(&self, node: NodeId, reason: &str) {
        let mut book = self.0.write();
        let Some(entry) = book.get_mut(&node) else { return };
        match &mut entry.state {
            State::Unreachable { reason: last, .. } => reason.clone_into(last),
            state => {
                tracing::warn!(node, url = entry.way.url, reason, "node is not reachable");
                *state = State::Unreachable { since: Instant::now(), reason: reason.to_owned() };
            }
        }
    }
}

impl Entry {
    fn new(url: String, configured: bool) -> Self {
        let lanes = Lanes { vital: Semaphore::new(VITAL_AT_ONCE), common: Semaphore::new(COMMON_AT_ONCE) };
        let (pool, preference, round_trip) = Default::default();
        let way = Way { url, pool, preference, round_trip, lanes: Arc::new(lanes) };
        Self { way: Arc::new(way), configured, state: State::Unknown }
    }
}

impl Way {
    /// The semaphore that limits a lane's calls.
    pub(crate) fn slots(&self, lane: Lane) -> &Semaphore {
        match lane {
            Lane::Vital => &self.lanes.vital,
            Lane::Common => &self.lanes.common,
        }
    }

    /// The same lanes and preference with an empty pool.
    fn renewed(&self, url: &str) -> Arc<Self> {
        let (preference, lanes) = (self.preference.clone(), self.lanes.clone());
        Arc::new(Self { url: url.to_owned(), pool: Pool::default(), preference, round_trip: Mutex::default(), lanes })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_learned_address_can_be_replaced_but_a_configured_one_cannot() {
        let book = Book::configured([(2, "http://a:1".to_owned())]);
        book.learn(2, "http://b:1");
        book.learn(3, "http://c:1");
        book.learn(3, "http://d:1");
        assert_eq!(book.url(2).as_deref(), Some("http://a:1"));
        assert_eq!(book.url(3).as_deref(), Some("http://d:1"));
        assert_eq!(book.nodes(), [2, 3]);
    }

    #[test]
    fn a_reconnect_replaces_the_pool_and_keeps_the_lanes() {
        let book = Book::configured([(2, "http://a:1".to_owned())]);
        let before = book.way(2).expect("it is configured");
        book.reconnect();
        let after = book.way(2).expect("it is configured");
        assert!(!Arc::ptr_eq(&before, &after) && Arc::ptr_eq(&before.lanes, &after.lanes));
        assert_eq!(before.url, after.url);
    }

    #[test]
    fn reachability_follows_the_last_call() {
        let book = Book::configured([(2, "http://a:1".to_owned())]);
        assert_eq!(book.reachability(2), Reachability::Unknown);
        book.failed(2, "refused");
        book.failed(2, "timeout");
        assert!(matches!(book.reachability(2), Reachability::Unreachable { reason, .. } if reason == "timeout"));
        book.answered(2);
        assert_eq!(book.reachability(2), Reachability::Reachable);
        assert_eq!(book.reachability(9), Reachability::Unknown);
    }
}
