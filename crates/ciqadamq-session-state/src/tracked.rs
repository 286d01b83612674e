//! A table that notes which values may have changed, so that the counts over it cannot miss a change.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::ops::Deref;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::table::Table;

pub(crate) trait Counted: Clone {
    /// A value's part of the counts.
    type Tally: Debug + Clone + Eq;

    fn tally(&self) -> Self::Tally;
}

/// The encoding is that of the table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Tracked<K: Ord, V: Counted> {
    table: Table<K, V>,
    /// What each changed value was last counted as.
    changed: BTreeMap<K, Option<V::Tally>>,
}

/// A value's tally before and after a change. `None` if it did not exist.
pub(crate) struct Difference<K, T> {
    pub(crate) key: K,
    pub(crate) before: Option<T>,
    pub(crate) after: Option<T>,
}

impl<K: Ord + Clone, V: Counted> Tracked<K, V> {
    pub(crate) fn get_mut<Q>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
        Q: Ord + ToOwned<Owned: Into<K>> + ?Sized,
    {
        let value = self.table.get_mut(key)?;
        if !self.changed.contains_key(key) {
            self.changed.insert(key.to_owned().into(), Some(value.tally()));
        }
        Some(value)
    }

    /// Adds a value that is not in the table.
    pub(crate) fn insert(&mut self, key: K, value: V) {
        self.changed.entry(key.clone()).or_insert(None);
        self.table.insert(key, value);
    }

    pub(crate) fn remove<Q>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
        Q: Ord + ToOwned<Owned: Into<K>> + ?Sized,
    {
        let value = self.table.remove(key)?;
        self.changed.entry(key.to_owned().into()).or_insert_with(|| Some(value.tally()));
        Some(value)
    }

    /// For a state whose counts are not built yet, or no longer needed.
    pub(crate) fn uncounted(&mut self) -> &mut Table<K, V> {
        &mut self.table
    }

    /// The next value whose tally has changed. The caller corrects the counts.
    pub(crate) fn pop_difference(&mut self) -> Option<Difference<K, V::Tally>> {
        loop {
            let (key, before) = self.changed.pop_first()?;
            let after = self.table.get(&key).map(Counted::tally);
            if before != after {
                return Some(Difference { key, before, after });
            }
        }
    }
}

impl<K: Ord, V: Counted> Default for Tracked<K, V> {
    fn default() -> Self {
        Self { table: Table::default(), changed: BTreeMap::new() }
    }
}

impl<K: Ord, V: Counted> Deref for Tracked<K, V> {
    type Target = Table<K, V>;

    fn deref(&self) -> &Self::Target {
        &self.table
    }
}

impl<K: Ord + Serialize, V: Counted + Serialize> Serialize for Tracked<K, V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.table.serialize(serializer)
    }
}

impl<'de, K: Ord + Clone + Deserialize<'de>, V: Counted + Deserialize<'de>> Deserialize<'de> for Tracked<K, V> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Table::deserialize(deserializer).map(|table| Self { table, changed: BTreeMap::new() })
    }
}
