//! A sharded map by Client Identifier. It grows and is copied a shard at a time, so that neither pauses a large node.

use parking_lot::RwLock;
use rmqtt::types::{ClientId, HashMap};

/// A shard has about 4,000 entries with a million connections.
const SHARDS: usize = 256;

pub(super) struct Shards<V> {
    hasher: ahash::RandomState,
    shards: Vec<RwLock<HashMap<ClientId, V>>>,
}

impl<V> Default for Shards<V> {
    fn default() -> Self {
        Self { hasher: ahash::RandomState::new(), shards: (0..SHARDS).map(|_| RwLock::default()).collect() }
    }
}

impl<V: Clone> Shards<V> {
    /// The shard that this identifier belongs to.
    pub(super) fn of(&self, client_id: &str) -> &RwLock<HashMap<ClientId, V>> {
        &self.shards[self.hasher.hash_one(client_id) as usize % SHARDS]
    }

    /// Copies each shard when the iterator reaches it.
    pub(super) fn values(&self) -> impl Iterator<Item = V> {
        (0..SHARDS).flat_map(|index: usize| self.shards[index].read().values().cloned().collect::<Vec<V>>())
    }

    pub(super) fn len(&self) -> usize {
        self.shards.iter().map(|shard| shard.read().len()).sum()
    }
}
