//! The address book: each node's URL, connections and reachability.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use ciqadamq_core::{Lane, NodeId, Reachability};
use ciqadamq_os::dns::Endpoint;
use parking_lot::{Mutex, RwLock};
use tokio::sync::Semaphore;

use crate::credentials::Preference;
use crate::dialler::Dialler;
use crate::linger::LINGERING_MAX;
use crate::offer::Offer;
use crate::round_trip::RoundTrip;
use crate::trust::Trust;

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
    pub(crate) dialler: Arc<Dialler>,
    pub(crate) offer: Mutex<Offer>,
    pub(crate) lingering: Arc<Semaphore>,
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
    pub(crate) fn configured(addresses: impl IntoIterator<Item = (NodeId, String)>, trust: &Trust) -> Self {
        let entries = addresses.into_iter().map(|(node, url)| (node, Entry::new(Way::new(&url, trust), true)));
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

    /// The endpoints of the nodes that have responded to their last call, and have done so lately.
    pub(crate) fn responding(&self) -> Vec<(NodeId, Endpoint)> {
        let now = Instant::now().into();
        let responds =
            |entry: &Entry| matches!(entry.state, State::Reachable) && entry.way.round_trip.lock().get(now).is_some();
        let book = self.0.read();
        let entries = book.iter().filter(|(_, entry)| responds(entry));
        entries.filter_map(|(node, entry)| Some((*node, entry.way.dialler.base().ok()?.endpoint.clone()))).collect()
    }

    /// Makes later calls open new connections.
    pub(crate) fn reconnect(&self, trust: &Trust) {
        for entry in self.0.write().values_mut() {
            entry.way = entry.way.renewed(&entry.way.url, trust);
        }
    }

    pub(crate) fn learn(&self, node: NodeId, url: &str, trust: &Trust) {
        let mut book = self.0.write();
        match book.get_mut(&node) {
            Some(entry) if entry.configured || entry.way.url == url => {}
            Some(entry) => entry.way = entry.way.renewed(url, trust),
            None => drop(book.insert(node, Entry::new(Way::new(url, trust), false))),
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
    fn new(way: Way, configured: bool) -> Self {
        Self { way: Arc::new(way), configured, state: State::Unknown }
    }
}

impl Way {
    pub(crate) fn new(url: &str, trust: &Trust) -> Self {
        Self {
            url: url.to_owned(),
            dialler: Dialler::new(url, trust),
            offer: Mutex::default(),
            lingering: Arc::new(Semaphore::new(LINGERING_MAX)),
            preference: Arc::default(),
            round_trip: Mutex::default(),
            lanes: Arc::new(Lanes { vital: Semaphore::new(VITAL_AT_ONCE), common: Semaphore::new(COMMON_AT_ONCE) }),
        }
    }

    /// The semaphore that limits a lane's calls.
    pub(crate) fn slots(&self, lane: Lane) -> &Semaphore {
        match lane {
            Lane::Vital => &self.lanes.vital,
            Lane::Common => &self.lanes.common,
        }
    }

    /// The same lanes and preference with an empty pool.
    fn renewed(&self, url: &str, trust: &Trust) -> Arc<Self> {
        Arc::new(Self { preference: self.preference.clone(), lanes: self.lanes.clone(), ..Self::new(url, trust) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_learned_address_can_be_replaced_but_a_configured_one_cannot() {
        let book = Book::configured([(2, "http://a:1".to_owned())], &Trust::default());
        book.learn(2, "http://b:1", &Trust::default());
        book.learn(3, "http://c:1", &Trust::default());
        book.learn(3, "http://d:1", &Trust::default());
        assert_eq!(book.url(2).as_deref(), Some("http://a:1"));
        assert_eq!(book.url(3).as_deref(), Some("http://d:1"));
        assert_eq!(book.nodes(), [2, 3]);
    }

    #[test]
    fn a_reconnect_replaces_the_pool_and_keeps_the_lanes() {
        let book = Book::configured([(2, "http://a:1".to_owned())], &Trust::default());
        let before = book.way(2).expect("it is configured");
        book.reconnect(&Trust::default());
        let after = book.way(2).expect("it is configured");
        assert!(!Arc::ptr_eq(&before, &after) && Arc::ptr_eq(&before.lanes, &after.lanes));
        assert_eq!(before.url, after.url);
    }

    #[test]
    fn reachability_follows_the_last_call() {
        let book = Book::configured([(2, "http://a:1".to_owned())], &Trust::default());
        assert_eq!(book.reachability(2), Reachability::Unknown);
        book.failed(2, "refused");
        book.failed(2, "timeout");
        assert!(matches!(book.reachability(2), Reachability::Unreachable { reason, .. } if reason == "timeout"));
        book.answered(2);
        assert_eq!(book.reachability(2), Reachability::Reachable);
        assert_eq!(book.reachability(9), Reachability::Unknown);
    }
}
