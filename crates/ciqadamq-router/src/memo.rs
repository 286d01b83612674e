//! The cache that maps Topic Names to their matching filters.
//!
//! The cache is set-associative: a name's hash selects a small set of slots. A new entry replaces the same name if it
//! is there, otherwise an empty or invalid slot, and otherwise each slot in turn. The cache thus has a fixed size,
//! needs no LRU list, and holds a lock for only a few comparisons.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ahash::RandomState;
use ciqadamq_core::FilterCache;
use parking_lot::Mutex;
use rmqtt::types::TopicFilter;

use crate::epochs::Epochs;

/// Number of sets, a power of two.
const SETS: usize = 8192;
/// The number of slots in a set.
const WAYS: usize = 4;
/// The cache's capacity in Topic Names.
pub(crate) const PLACES: usize = SETS * WAYS;
/// The maximum size of an entry, which is a Topic Name with its filters. A larger result is not cached. With [`PLACES`]
/// entries, the cache holds at most 32 MiB.
pub(crate) const ENTRY_BYTES_MAX: usize = 1024;

/// The filters that a Topic Name matches, in the order in which the engine's tree gives them.
pub(crate) struct Known {
    topic: Box<str>,
    hash: u64,
    anchors: Box<[u32]>,
    epoch: u64,
    pub(crate) filters: Box<[TopicFilter]>,
}

/// A name's epoch from before the tree search. It becomes part of the resulting [`Known`].
pub(crate) struct Search {
    anchors: Box<[u32]>,
    epoch: u64,
}

#[derive(Default)]
struct Set {
    ways: [Option<Arc<Known>>; WAYS],
    /// Selects the next slot to evict.
    turn: u8,
    /// Cache hits in this set.
    hits: u64,
}

pub(crate) struct Memo {
    sets: Box<[Mutex<Set>]>,
    hasher: RandomState,
    epochs: Epochs,
    misses: AtomicU64,
    evictions: AtomicU64,
}

/// Cache statistics since start-up.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    /// Lookups that found a valid entry.
    pub(crate) hits: u64,
    /// Lookups that needed a tree search.
    pub(crate) misses: u64,
    /// Valid entries that were replaced by other names.
    pub(crate) evictions: u64,
}

impl Memo {
    pub(crate) fn new() -> Self {
        Self {
            sets: (0..SETS).map(|_| Mutex::default()).collect(),
            hasher: RandomState::new(),
            epochs: Epochs::new(),
            misses: AtomicU64::new(0),
            evictions: AtomicU64::new(0),
        }
    }

    /// The entry for a Topic Name, if there is a valid one.
    pub(crate) fn get(&self, topic: &str) -> Option<Arc<Known>> {
        self.get_up_to(topic, usize::MAX)
    }

    fn get_up_to(&self, topic: &str, filters_max: usize) -> Option<Arc<Known>> {
        let hash = self.hasher.hash_one(topic);
        let mut set = self.set(hash).lock();
        let known = set.ways.iter().flatten().find(|known| known.is_of(hash, topic));
        let known = known.filter(|known| known.filters.len() <= filters_max && self.holds(known))?.clone();
        set.hits += 1;
        Some(known)
    }

    /// Call this before searching the tree, so that a filter that is added during the search invalidates the result.
    pub(crate) fn search(&self, topic: &str) -> Search {
        self.misses.fetch_add(1, Ordering::Relaxed);
        let anchors = self.epochs.anchors_of(topic);
        let epoch = self.epochs.sum(&anchors);
        Search { anchors, epoch }
    }

    /// Caches the result of a search, unless it is too large.
    pub(crate) fn found(&self, topic: &str, search: Search, filters: Vec<TopicFilter>) -> Arc<Known> {
        let Search { anchors, epoch } = search;
        let hash = self.hasher.hash_one(topic);
        let known = Arc::new(Known { topic: topic.into(), hash, anchors, epoch, filters: filters.into() });
        if known.bytes() <= ENTRY_BYTES_MAX {
            self.remember(known.clone());
        }
        known
    }

    fn remember(&self, known: Arc<Known>) {
        let mut set = self.set(known.hash).lock();
        let same = |way: &Option<Arc<Known>>| way.as_ref().is_some_and(|old| old.is_of(known.hash, &known.topic));
        let worthless = |way: &Option<Arc<Known>>| way.as_ref().is_none_or(|old| !self.holds(old));
        let place = set.ways.iter().position(same).or_else(|| set.ways.iter().position(worthless));
        let place = place.unwrap_or_else(|| {
            self.evictions.fetch_add(1, Ordering::Relaxed);
            set.turn = set.turn.wrapping_add(1);
            usize::from(set.turn) % WAYS
        });
        set.ways[place] = Some(known);
    }

    /// Removes an entry because one of its filters has no subscribers.
    pub(crate) fn forget(&self, known: &Arc<Known>) {
        let mut set = self.set(known.hash).lock();
        let is_it = |way: &&mut Option<Arc<Known>>| way.as_ref().is_some_and(|way| Arc::ptr_eq(way, known));
        if let Some(way) = set.ways.iter_mut().find(is_it) {
            *way = None;
        }
    }

    /// Invalidates the entries that a newly added filter may match.
    pub(crate) fn filter_added(&self, filter: &str) {
        self.epochs.added(filter);
    }

    pub(crate) fn counts(&self) -> Counts {
        Counts {
            hits: self.sets.iter().map(|set| set.lock().hits).sum(),
            misses: self.misses.load(Ordering::Relaxed),
            evictions: self.evictions.load(Ordering::Relaxed),
        }
    }

    fn holds(&self, known: &Known) -> bool {
        self.epochs.sum(&known.anchors) == known.epoch
    }

    fn set(&self, hash: u64) -> &Mutex<Set> {
        &self.sets[hash as usize & (SETS - 1)]
    }
}

impl FilterCache for Memo {
    fn visit_sole_filter(&self, topic: &str, visit: &mut dyn FnMut(&str)) -> bool {
        let Some(known) = self.get_up_to(topic, 1) else { return false };
        known.filters.iter().for_each(|filter| visit(filter));
        true
    }
}

impl Known {
    fn is_of(&self, hash: u64, topic: &str) -> bool {
        self.hash == hash && *self.topic == *topic
    }

    fn bytes(&self) -> usize {
        let filters: usize = self.filters.iter().map(|filter| size_of::<TopicFilter>() + filter.len()).sum();
        size_of::<Self>() + self.topic.len() + size_of_val(&*self.anchors) + filters
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn remember(memo: &Memo, topic: &str, filters: &[&str]) -> Arc<Known> {
        let search = memo.search(topic);
        memo.found(topic, search, filters.iter().map(|filter| TopicFilter::from(*filter)).collect())
    }

    #[test]
    fn a_result_is_cached_until_a_filter_that_may_match_is_added() {
        let memo = Memo::new();
        assert!(memo.get("chat/u1").is_none());
        remember(&memo, "chat/u1", &["chat/+"]);
        assert_eq!(*memo.get("chat/u1").unwrap().filters, [TopicFilter::from("chat/+")]);
        memo.filter_added("+/u1");
        assert!(memo.get("chat/u1").is_none());
        remember(&memo, "chat/u1", &["chat/+", "+/u1"]);
        assert_eq!(memo.get("chat/u1").unwrap().filters.len(), 2);
        assert_eq!(memo.counts(), Counts { hits: 2, misses: 2, evictions: 0 });
    }

    #[test]
    fn only_a_current_sole_filter_is_visited() {
        let memo = Memo::new();
        let sole = |topic| {
            let mut visited = Vec::new();
            memo.visit_sole_filter(topic, &mut |filter| visited.push(filter.to_owned())).then_some(visited)
        };
        remember(&memo, "a/none", &[]);
        remember(&memo, "a/one", &["+/one"]);
        remember(&memo, "a/two", &["+/two", "a/two"]);
        assert_eq!(sole("a/none"), Some(Vec::new()));
        assert_eq!(sole("a/one"), Some(vec!["+/one".to_owned()]));
        assert_eq!((sole("a/two"), sole("a/unknown")), (None, None));
        assert_eq!(memo.counts().hits, 2);
        memo.filter_added("a/#");
        assert_eq!((sole("a/none"), sole("a/one")), (None, None));
    }

    #[test]
    fn a_filter_added_during_a_search_invalidates_its_result() {
        let memo = Memo::new();
        let search = memo.search("a/b");
        memo.filter_added("a/#");
        memo.found("a/b", search, Vec::new());
        assert!(memo.get("a/b").is_none());
    }

    #[test]
    fn a_full_cache_evicts_entries() {
        let memo = Memo::new();
        for n in 0..3 * PLACES {
            remember(&memo, &format!("t/{n}"), &[]);
        }
        let known = memo.sets.iter().map(|set| set.lock().ways.iter().flatten().count()).sum::<usize>();
        assert!(known <= PLACES);
        assert_eq!(memo.counts().evictions as usize, 3 * PLACES - known);
        assert!(memo.get(&format!("t/{}", 3 * PLACES - 1)).is_some(), "the last one");
    }

    #[test]
    fn an_oversized_result_is_not_cached() {
        let memo = Memo::new();
        let long = "x".repeat(ENTRY_BYTES_MAX);
        remember(&memo, &long, &[]);
        assert!(memo.get(&long).is_none());
        let many = ["a/+/c"; 64];
        assert_eq!(remember(&memo, "a/b/c", &many).filters.len(), 64);
        assert!(memo.get("a/b/c").is_none());
    }

    #[test]
    fn forgetting_an_old_entry_keeps_its_replacement() {
        let memo = Memo::new();
        let old = remember(&memo, "a", &["a"]);
        let new = remember(&memo, "a", &["a", "+"]);
        memo.forget(&old);
        assert!(memo.get("a").is_some());
        memo.forget(&new);
        assert!(memo.get("a").is_none());
    }
}
