//! A table that notes which values may have changed, so that its counts and its timers cannot miss a change.

use std::borrow::Borrow;
use std::collections::BTreeSet;
use std::fmt::Debug;
use std::ops::Deref;

use serde::{Deserialize, Serialize};

use super::table::Table;
use crate::Millis;
use crate::timers::{Timer, Timers};

pub(crate) trait Counted: Clone {
    /// A value's part of the counts.
    type Tally: Debug + Clone + Eq;

    fn tally(&self) -> Self::Tally;

    /// The time at which the value's timer is due.
    fn deadline(&self) -> Millis;
}

/// The encoding is that of the table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent, bound(deserialize = "K: Clone + Deserialize<'de>, V: Deserialize<'de>"))]
pub(crate) struct Tracked<K: Ord, V: Counted> {
    table: Table<K, V>,
    #[serde(skip)]
    changed: Changed<K, (V::Tally, Millis)>,
}

/// A list of this many keys is searched without an index.
const FEW_MAX: usize = 8;

/// The tally that each changed value had before its change.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Changed<K, T> {
    tallies: Vec<(K, Option<T>)>,
    /// The keys after the first [`FEW_MAX`].
    later: BTreeSet<K>,
}

impl<K, T> Default for Changed<K, T> {
    fn default() -> Self {
        Self { tallies: Vec::new(), later: BTreeSet::new() }
    }
}

impl<K: Ord + Clone, T> Changed<K, T> {
    /// Only the first call for a key counts.
    fn note<Q>(&mut self, key: &Q, tally: impl FnOnce() -> Option<T>)
    where
        K: Borrow<Q>,
        Q: Ord + ToOwned<Owned: Into<K>> + ?Sized,
    {
        if self.tallies.iter().take(FEW_MAX).any(|(known, _)| known.borrow() == key) || self.later.contains(key) {
            return;
        }
        let key: K = key.to_owned().into();
        if self.tallies.len() >= FEW_MAX {
            self.later.insert(key.clone());
        }
        self.tallies.push((key, tally()));
    }
}

/// A value's tally before and after a change. `None` if it did not exist.
pub(crate) struct Difference<'a, K, T> {
    pub(crate) key: &'a K,
    pub(crate) before: Option<&'a T>,
    pub(crate) after: Option<&'a T>,
}

impl<K: Ord + Clone, V: Counted> Tracked<K, V> {
    pub(crate) fn get_mut<Q>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
        Q: Ord + ToOwned<Owned: Into<K>> + ?Sized,
    {
        let value = self.table.get_mut(key)?;
        self.changed.note(key, || Some((value.tally(), value.deadline())));
        Some(value)
    }

    /// Adds a value that is not in the table.
    pub(crate) fn insert(&mut self, key: K, value: V) {
        self.changed.note::<K>(&key, || None);
        self.table.insert(key, value);
    }

    pub(crate) fn remove<Q>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
        Q: Ord + ToOwned<Owned: Into<K>> + ?Sized,
    {
        let value = self.table.remove(key)?;
        self.changed.note(key, || Some((value.tally(), value.deadline())));
        Some(value)
    }

    /// Gives access that notes no change. Use it only for a state whose counts are not built yet, or no longer needed.
    pub(crate) fn uncounted(&mut self) -> &mut Table<K, V> {
        &mut self.table
    }

    /// Moves the timers of the values that have changed since the last call, and visits those whose tallies differ, in no
    /// order. The caller corrects the counts.
    pub(crate) fn take_differences(
        &mut self,
        timers: &mut Timers,
        timer: impl Fn(&K) -> Timer,
        mut visit: impl FnMut(Difference<'_, K, V::Tally>),
    ) {
        if self.changed.tallies.is_empty() {
            return;
        }
        for (key, before) in &self.changed.tallies {
            let (before, deadline) = before.as_ref().map(|(tally, deadline)| (tally, *deadline)).unzip();
            let value = self.table.get(key);
            timers.change(|| timer(key), deadline, value.map(Counted::deadline));
            let after = value.map(Counted::tally);
            if before != after.as_ref() {
                visit(Difference { key, before, after: after.as_ref() });
            }
        }
        self.changed.tallies.clear();
        if !self.changed.later.is_empty() {
            self.changed = Changed::default();
        }
    }
}

impl<K: Ord, V: Counted> Default for Tracked<K, V> {
    fn default() -> Self {
        Self { table: Table::default(), changed: Changed::default() }
    }
}

impl<K: Ord, V: Counted> Deref for Tracked<K, V> {
    type Target = Table<K, V>;

    fn deref(&self) -> &Self::Target {
        &self.table
    }
}
