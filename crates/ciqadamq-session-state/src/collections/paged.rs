//! An ordered map whose copies share their pages, so that a snapshot can be encoded while entries are applied.

use std::borrow::Borrow;
use std::fmt;
use std::marker::PhantomData;
use std::ops::Bound;
use std::sync::Arc;

use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::exact::Exact;

const PAGE_LEN: usize = 128;

/// The encoding is that of a `BTreeMap`.
#[derive(Clone)]
pub(crate) struct PagedMap<K, V> {
    /// Each page is sorted, and none is empty.
    pages: Vec<Arc<Vec<(K, V)>>>,
    /// The least key that each page after the first may hold.
    bounds: Vec<K>,
    len: usize,
}

impl<K, V> Default for PagedMap<K, V> {
    fn default() -> Self {
        Self { pages: Vec::new(), bounds: Vec::new(), len: 0 }
    }
}

impl<K, V> PagedMap<K, V> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = (&K, &V)> {
        Exact::new(self.iter_from(0, 0), self.len)
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }

    pub(crate) fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.get_entry(key).map(|(_, value)| value)
    }

    pub(crate) fn get_entry<Q: Ord + ?Sized>(&self, key: &Q) -> Option<(&K, &V)>
    where
        K: Borrow<Q>,
    {
        let (page, at) = self.find(key);
        let (key, value) = &self.pages.get(page)?[at.ok()?];
        Some((key, value))
    }

    pub(crate) fn range_from<'a, Q: Ord + ?Sized>(
        &'a self,
        start: Bound<&Q>,
    ) -> impl Iterator<Item = (&'a K, &'a V)> + use<'a, K, V, Q>
    where
        K: Borrow<Q>,
    {
        let (page, at) = match start {
            Bound::Included(key) | Bound::Excluded(key) => self.find(key),
            Bound::Unbounded => (0, Err(0)),
        };
        let at = at.map_or_else(|next| next, |at| at + usize::from(matches!(start, Bound::Excluded(_))));
        self.iter_from(page, at)
    }

    fn iter_from(&self, page: usize, at: usize) -> impl Iterator<Item = (&K, &V)> {
        let mut pages = self.pages[page..].iter();
        let first = pages.next().map_or(&[][..], |first| &first[at..]);
        first.iter().chain(pages.flat_map(|page| page.iter())).map(|(key, value)| (key, value))
    }

    /// The page of a key, and its position or its place there.
    fn find<Q: Ord + ?Sized>(&self, key: &Q) -> (usize, Result<usize, usize>)
    where
        K: Borrow<Q>,
    {
        let page = self.bounds.partition_point(|bound| bound.borrow() <= key);
        let entries = self.pages.get(page).map_or(&[][..], |page| page.as_slice());
        (page, entries.binary_search_by(|(known, _)| known.borrow().cmp(key)))
    }
}

impl<K: Ord + Clone, V: Clone> PagedMap<K, V> {
    pub(crate) fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        let (page, Ok(at)) = self.find(key) else { return None };
        Some(&mut Arc::make_mut(&mut self.pages[page])[at].1)
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (&K, &mut V)> {
        self.pages.iter_mut().flat_map(|page| Arc::make_mut(page).iter_mut()).map(|(key, value)| (&*key, value))
    }

    pub(crate) fn insert(&mut self, key: K, value: V) {
        if self.pages.is_empty() {
            self.pages.push(Arc::default());
        }
        let (page, at) = self.find(&key);
        let is_last_page = page == self.bounds.len();
        let entries = Arc::make_mut(&mut self.pages[page]);
        let at = match at {
            Ok(at) => return entries[at].1 = value,
            Err(at) => at,
        };
        self.len += 1;
        if entries.len() < PAGE_LEN {
            return entries.insert(at, (key, value));
        }
        // Most keys are ascending identifiers. Starting a new page for them leaves the old one full.
        let split = if is_last_page && at == PAGE_LEN { PAGE_LEN } else { PAGE_LEN / 2 };
        let mut later = entries.split_off(split);
        match at.checked_sub(split) {
            Some(at) => later.insert(at, (key, value)),
            None => entries.insert(at, (key, value)),
        }
        trim(entries);
        self.bounds.insert(page, later[0].0.clone());
        self.pages.insert(page + 1, Arc::new(later));
    }

    pub(crate) fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let (page, Ok(at)) = self.find(key) else { return None };
        let entries = Arc::make_mut(&mut self.pages[page]);
        let (_, value) = entries.remove(at);
        trim(entries);
        self.len -= 1;
        if self.len == 0 {
            *self = Self::default();
        } else if !self.merge_with_next(page) && page > 0 {
            self.merge_with_next(page - 1);
        }
        Some(value)
    }

    pub(crate) fn into_entries(self) -> impl Iterator<Item = (K, V)> {
        self.pages.into_iter().flat_map(Arc::unwrap_or_clone)
    }

    /// Joins two pages if one is empty or both are small, and returns whether it did.
    fn merge_with_next(&mut self, page: usize) -> bool {
        let [first, next, ..] = &self.pages[page..] else { return false };
        if !first.is_empty() && !next.is_empty() && first.len() + next.len() > PAGE_LEN / 2 {
            return false;
        }
        self.bounds.remove(page);
        let next = self.pages.remove(page + 1);
        Arc::make_mut(&mut self.pages[page]).extend(Arc::unwrap_or_clone(next));
        true
    }
}

/// Frees the unused part of a page that is about half empty.
fn trim<T>(entries: &mut Vec<T>) {
    if entries.capacity() > (PAGE_LEN / 4).max(entries.len() * 7 / 4) {
        entries.shrink_to(entries.len() * 5 / 4);
    }
}

impl<K: PartialEq, V: PartialEq> PartialEq for PagedMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl<K: Eq, V: Eq> Eq for PagedMap<K, V> {}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for PagedMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

impl<K: Serialize, V: Serialize> Serialize for PagedMap<K, V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.iter())
    }
}

impl<'de, K: Ord + Clone + Deserialize<'de>, V: Clone + Deserialize<'de>> Deserialize<'de> for PagedMap<K, V> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Entries(PhantomData))
    }
}

struct Entries<K, V>(PhantomData<(K, V)>);

impl<'de, K: Ord + Clone + Deserialize<'de>, V: Clone + Deserialize<'de>> Visitor<'de> for Entries<K, V> {
    type Value = PagedMap<K, V>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Self::Value, A::Error> {
        let mut map = PagedMap::default();
        while let Some((key, value)) = entries.next_entry()? {
            map.insert(key, value);
        }
        Ok(map)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use rand::rngs::SmallRng;
    use rand::{Rng as _, SeedableRng as _};

    use super::*;

    #[test]
    fn a_paged_map_behaves_as_a_btree_map_and_leaves_its_copies_unchanged() {
        let mut random = SmallRng::seed_from_u64(0);
        let mut paged = PagedMap::default();
        let mut tree = BTreeMap::new();
        let mut copies = Vec::new();
        for step in 0..40_000_u32 {
            let key = if step < 500 { step } else { random.random_range(0..1500) };
            let is_filling = step % 20_000 < 4000;
            if is_filling {
                paged.insert(key, step);
                tree.insert(key, step);
            } else if step % 5 == 0 {
                assert_eq!(paged.get_mut(&key).map(|value| *value += 1), tree.get_mut(&key).map(|value| *value += 1));
            } else {
                assert_eq!(paged.remove(&key), tree.remove(&key));
            }
            for start in [Bound::Included(&key), Bound::Excluded(&key), Bound::Unbounded] {
                assert!(paged.range_from(start).take(2).eq(tree.range((start, Bound::Unbounded)).take(2)));
            }
            assert_eq!((paged.len(), paged.get(&(key + 1))), (tree.len(), tree.get(&(key + 1))));
            assert!(paged.pages.len() <= 2 + tree.len() / 16, "{} pages for {}", paged.pages.len(), tree.len());
            if step % 1000 == 0 {
                copies.push((paged.clone(), tree.clone()));
            }
        }
        for (paged, tree) in copies {
            let bytes = postcard::to_stdvec(&tree).unwrap();
            assert_eq!(postcard::to_stdvec(&paged).unwrap(), bytes);
            assert_eq!(postcard::from_bytes::<PagedMap<u32, u32>>(&bytes).unwrap(), paged);
        }
    }
}
