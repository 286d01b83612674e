//! The idempotency keys of the latest accepted messages.
//!
//! A key takes 20 bytes in a list by age, whose pages a snapshot shares, and 6 to 23 bytes in a hash table of its numbers.

use std::collections::VecDeque;
use std::sync::Arc;

use ahash::RandomState;
use hashbrown::HashTable;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::apply::Apply;
use crate::collections::{Owned, owner};
use crate::state::{Data, Index};
use crate::{Millis, State};

owner!(ByIdempotency);

const LIFETIME_SECS: u32 = 24 * 3600;
/// It is part of the format. A page fills one of the allocator's size classes.
const PAGE_LEN: usize = 1024;
/// The numbers are spread over this many tables, so that the growth of one causes no long pause.
const TABLES: usize = 256;

/// A digest of all that makes a message the repeat of another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct IdempotencyKey([u8; 16]);

/// A key, and the Unix time in seconds at which its message was accepted.
pub(crate) type Dated = (IdempotencyKey, u32);

/// The order of the fields is part of the format.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Keys {
    /// All but the last are full.
    pages: VecDeque<Arc<Vec<Dated>>>,
    /// The forgotten keys at the start of the first page.
    skipped: usize,
    /// The number of the oldest key. The numbers wrap around.
    first: u32,
}

/// The numbers of the keys. It has no tables while there are no keys.
#[derive(Debug, Default)]
pub(crate) struct KeyIndex {
    tables: Vec<HashTable<u32>>,
    hasher: RandomState,
}

impl IdempotencyKey {
    /// The digest of these texts, in this order.
    pub fn new<'a>(parts: impl IntoIterator<Item = &'a str>) -> Self {
        let mut hasher = Sha256::new();
        for part in parts {
            hasher.update((part.len() as u32).to_le_bytes());
            hasher.update(part);
        }
        let digest = hasher.finalize();
        Self(std::array::from_fn(|at| digest[at]))
    }
}

impl State {
    /// Whether a message with this key would be a repeat at this log time.
    pub fn has_idempotency_key(&self, key: IdempotencyKey, now: Millis) -> bool {
        contains(&self.data, &self.index, key, now)
    }

    /// The number of remembered keys.
    pub fn idempotency_key_count(&self) -> usize {
        self.data.keys.len()
    }

    /// How long a key lasts at present. That is the age of the oldest, once each new key displaces one.
    pub fn idempotency_key_secs(&self, now: Millis) -> u32 {
        let is_full = self.data.keys.len() >= self.data.settings.idempotency_keys as usize;
        let oldest = self.data.keys.oldest().filter(|_| is_full);
        oldest.map_or(LIFETIME_SECS, |(_, at)| secs(now).saturating_sub(at).min(LIFETIME_SECS))
    }
}

pub(crate) fn contains(data: &Data, index: &Index, key: IdempotencyKey, now: Millis) -> bool {
    let is_match =
        |number: &u32| data.keys.get(*number).is_some_and(|(known, at)| known == key && !has_expired(at, now));
    let table = index.keys.tables.get(usize::from(key.0[0]));
    table.is_some_and(|table| table.find(index.keys.hasher.hash_one(key), is_match).is_some())
}

pub(crate) fn remember(cx: &mut Apply<'_>, key: IdempotencyKey) {
    insert(cx, (key, secs(cx.now)));
}

/// At the limit, the key displaces the oldest.
pub(crate) fn insert(cx: &mut Apply<'_>, dated: Dated) {
    if cx.data.settings.idempotency_keys == 0 {
        return;
    }
    let number = cx.data.keys.edit().push(dated);
    cx.index.keys.edit().insert(&cx.data.keys, dated.0, number);
    if cx.data.has_excess_keys() {
        forget_oldest(cx);
    }
}

/// Forgets the expired keys and those beyond a lowered limit, within the entry's budget.
pub(crate) fn trim(cx: &mut Apply<'_>) {
    for _ in 0..cx.work_per_entry() {
        if !cx.data.has_excess_keys() && cx.data.keys.oldest().is_none_or(|(_, at)| !has_expired(at, cx.now)) {
            return;
        }
        forget_oldest(cx);
    }
}

pub(crate) fn index_keys(data: &Data, index: &mut Index) {
    for (offset, (key, _)) in (0..).zip(Keys::clone(&data.keys).into_dated()) {
        index.keys.edit().insert(&data.keys, key, data.keys.first.wrapping_add(offset));
    }
}

fn forget_oldest(cx: &mut Apply<'_>) {
    let (keys, index) = (cx.data.keys.edit(), cx.index.keys.edit());
    let Some((key, _)) = keys.oldest() else { return };
    let hash = index.hasher.hash_one(key);
    if let Ok(entry) = index.tables[usize::from(key.0[0])].find_entry(hash, |number| *number == keys.first) {
        entry.remove();
    }
    keys.first = keys.first.wrapping_add(1);
    keys.skipped += 1;
    if keys.len() == 0 {
        *keys = Keys::default();
        index.tables = Vec::new();
    } else if keys.skipped == PAGE_LEN {
        keys.pages.pop_front();
        keys.skipped = 0;
    }
}

fn secs(time: Millis) -> u32 {
    (time / 1000).clamp(0, u32::MAX.into()) as u32
}

fn has_expired(at: u32, now: Millis) -> bool {
    secs(now).saturating_sub(at) >= LIFETIME_SECS
}

impl Data {
    pub(crate) fn has_excess_keys(&self) -> bool {
        self.keys.len() > self.settings.idempotency_keys as usize
    }
}

impl Keys {
    /// Oldest first.
    pub(crate) fn into_dated(self) -> impl Iterator<Item = Dated> {
        self.pages.into_iter().flat_map(Arc::unwrap_or_clone).skip(self.skipped)
    }

    pub(crate) fn len(&self) -> usize {
        self.pages.back().map_or(0, |last| (self.pages.len() - 1) * PAGE_LEN + last.len() - self.skipped)
    }

    fn oldest(&self) -> Option<Dated> {
        self.get(self.first)
    }

    fn get(&self, number: u32) -> Option<Dated> {
        let at = self.skipped + number.wrapping_sub(self.first) as usize;
        self.pages.get(at / PAGE_LEN)?.get(at % PAGE_LEN).copied()
    }

    /// Returns the key's number.
    fn push(&mut self, dated: Dated) -> u32 {
        let number = self.first.wrapping_add(self.len() as u32);
        if self.pages.back().is_none_or(|last| last.len() == PAGE_LEN) {
            self.pages.push_back(Arc::default());
        }
        if let Some(last) = self.pages.back_mut().map(Arc::make_mut) {
            last.reserve_exact(PAGE_LEN - last.len());
            last.push(dated);
        }
        number
    }
}

impl KeyIndex {
    fn insert(&mut self, keys: &Keys, key: IdempotencyKey, number: u32) {
        self.tables.resize_with(TABLES, HashTable::new);
        let hash_of = |number: &u32| keys.get(*number).map_or(0, |(key, _)| self.hasher.hash_one(key));
        self.tables[usize::from(key.0[0])].insert_unique(self.hasher.hash_one(key), number, hash_of);
    }

    fn sorted(&self) -> Vec<u32> {
        let mut numbers: Vec<_> = self.tables.iter().flatten().copied().collect();
        numbers.sort_unstable();
        numbers
    }
}

impl PartialEq for KeyIndex {
    fn eq(&self, other: &Self) -> bool {
        self.sorted() == other.sorted()
    }
}

impl Eq for KeyIndex {}
