//! A trie of the filters' hashes, which other threads read while an entry is applied.
//!
//! Two paths may have one hash, so a search can find too much, but never too little.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use ahash::RandomState;

/// Clients choose the filters, so the hash has a secret key.
static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);

/// The hash of the first levels of a filter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Path(pub(super) u64);

/// Says how many subscriptions in the log match a topic. A caller waits only while a subscription is being changed.
#[derive(Debug, Clone, Default)]
pub struct Estimator(Arc<Shared>);

/// The subscriptions that match a topic. An estimate may count a session twice, or one that No Local excludes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Estimate {
    /// The unshared subscriptions of persistent sessions.
    pub unshared: u32,
    /// The Shared Subscriptions.
    pub shared: u32,
    /// The unshared and Shared Subscriptions that make a QoS 1 message durable, whoever has published it.
    pub durable: u32,
    /// The groups of the Shared Subscriptions.
    pub groups: u32,
    /// The Shared Subscriptions of trusted clean sessions. They make a user's QoS 1 message durable.
    pub clean_workers: u32,
    pub(super) streams: u32,
}

#[derive(Debug, Default)]
struct Shared {
    trie: RwLock<Trie>,
    has_bindings: AtomicBool,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Trie {
    /// The paths that some filter continues.
    branches: HashMap<Path, Branch, RandomState>,
    /// The estimates by the path of a whole filter. No estimate is zero.
    estimates: HashMap<Path, Estimate, RandomState>,
}

/// The filters that continue a path: all, and those whose next level is each wildcard.
#[derive(Debug, Default, PartialEq, Eq)]
struct Branch {
    filters: u32,
    single_level: u32,
    multi_level: u32,
}

impl Path {
    const ROOT: Self = Self(0);

    pub(super) fn of(filter: &str) -> Self {
        levels(filter).fold(Self::ROOT, Self::child)
    }

    fn child(self, level: &[u8]) -> Self {
        Self(HASHER.hash_one((self.0, level)))
    }
}

impl Estimate {
    fn combine(self, other: Self, operation: impl Fn(u32, u32) -> u32) -> Self {
        Self {
            unshared: operation(self.unshared, other.unshared),
            shared: operation(self.shared, other.shared),
            durable: operation(self.durable, other.durable),
            groups: operation(self.groups, other.groups),
            clean_workers: operation(self.clean_workers, other.clean_workers),
            streams: operation(self.streams, other.streams),
        }
    }
}

impl Estimator {
    /// `None` if a stream matches or a named queue may. [`crate::State::matches`] then has the result.
    pub fn estimate(&self, topic: &str) -> Option<Estimate> {
        if self.0.has_bindings.load(Ordering::Acquire) {
            return None;
        }
        let trie = self.read();
        let mut sum = Estimate::default();
        trie.search(topic, |path| {
            if let Some(estimate) = trie.estimates.get(&path) {
                sum = sum.combine(*estimate, u32::saturating_add);
            }
        });
        (sum.streams == 0).then_some(sum)
    }

    pub(crate) fn set_has_bindings(&self, has_bindings: bool) {
        self.0.has_bindings.store(has_bindings, Ordering::Release);
    }

    pub(super) fn read(&self) -> RwLockReadGuard<'_, Trie> {
        self.0.trie.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn write(&self) -> RwLockWriteGuard<'_, Trie> {
        self.0.trie.write().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn has_same_content(&self, other: &Self) -> bool {
        let has_bindings = |estimator: &Self| estimator.0.has_bindings.load(Ordering::Acquire);
        Arc::ptr_eq(&self.0, &other.0) || has_bindings(self) == has_bindings(other) && *self.read() == *other.read()
    }
}

impl Trie {
    pub(super) fn change_estimate(&mut self, path: Path, removed: Estimate, added: Estimate) {
        if removed == added {
            return;
        }
        let estimate = self.estimates.entry(path).or_default();
        *estimate = estimate.combine(added, u32::saturating_add).combine(removed, u32::saturating_sub);
        if *estimate == Estimate::default() {
            self.estimates.remove(&path);
        }
    }

    /// Visits the paths of all filters that match a topic, and possibly others.
    pub(super) fn search(&self, topic: &str, mut visit: impl FnMut(Path)) {
        if self.branches.is_empty() {
            return;
        }
        let mut forks = Vec::new();
        let mut next = Some((Path::ROOT, levels(topic)));
        // A wildcard does not match a first level that starts with `$` (MQTT-4.7.2-1).
        let mut is_system_level = topic.starts_with('$');
        while let Some((path, mut rest)) = next.take().or_else(|| forks.pop()) {
            let allows_wildcards = !std::mem::take(&mut is_system_level);
            let level = rest.next();
            if level.is_none() {
                visit(path);
            }
            let Some(branch) = self.branches.get(&path) else { continue };
            if allows_wildcards && branch.multi_level > 0 {
                visit(path.child(b"#"));
            }
            let Some(level) = level else { continue };
            if allows_wildcards && branch.single_level > 0 && level != b"+" {
                forks.push((path.child(b"+"), rest.clone()));
            }
            if branch.filters > branch.multi_level {
                next = Some((path.child(level), rest));
            }
        }
    }

    /// Counts a new filter in each branch on its path, or stops counting a removed one.
    pub(super) fn change_branches(&mut self, filter: &str, change: impl Fn(&mut u32)) {
        let mut path = Path::ROOT;
        for level in levels(filter) {
            let mut entry = match self.branches.entry(path) {
                Entry::Occupied(entry) => entry,
                vacant => vacant.insert_entry(Branch::default()),
            };
            let branch = entry.get_mut();
            change(&mut branch.filters);
            match level {
                b"+" => change(&mut branch.single_level),
                b"#" => change(&mut branch.multi_level),
                _ => {}
            }
            if branch.filters == 0 {
                entry.remove();
            }
            path = path.child(level);
        }
    }
}

fn levels(name: &str) -> impl Iterator<Item = &[u8]> + Clone {
    name.as_bytes().split(|byte| *byte == b'/')
}
