//! The messages whose first acknowledgement by a user causes a receipt.
//!
//! A room has one for each member, so each takes little more than its user key.

use std::fmt;
use std::ops::Bound::Included;
use std::sync::Arc;

use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::event::WatchKey;
use crate::PayloadId;
use crate::collections::{Exact, PagedMap};

/// The most users in one block. Every change copies a block.
const BLOCK_LEN: usize = 1024;

/// A set of messages and user keys. The encoding is that of a sorted sequence.
#[derive(Debug, Clone, Default)]
pub(crate) struct Receipts {
    /// By message, and the highest user key that the block may hold. No block is empty.
    blocks: PagedMap<WatchKey, Block>,
    len: usize,
}

/// User keys in ascending order.
#[derive(Debug, Clone)]
enum Block {
    One(u64),
    Many(Arc<[u64]>),
}

impl Block {
    fn of(users: &[u64]) -> Self {
        if let [user] = users { Self::One(*user) } else { Self::Many(users.into()) }
    }

    fn users(&self) -> &[u64] {
        match self {
            Self::One(user) => std::slice::from_ref(user),
            Self::Many(users) => users,
        }
    }
}

impl Receipts {
    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn block_count(&self) -> usize {
        self.blocks.len()
    }

    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = WatchKey> {
        let blocks = self.blocks.iter();
        Exact::new(
            blocks.flat_map(|((payload, _), block)| block.users().iter().map(|user| (*payload, *user))),
            self.len,
        )
    }

    pub(crate) fn into_keys(self) -> impl Iterator<Item = WatchKey> {
        let blocks = self.blocks.into_entries();
        blocks.flat_map(|((payload, _), block)| (0..block.users().len()).map(move |at| (payload, block.users()[at])))
    }

    pub(super) fn has_message(&self, payload: PayloadId) -> bool {
        self.block_for((payload, 0)).is_some()
    }

    pub(super) fn extend(&mut self, keys: impl IntoIterator<Item = WatchKey>) {
        let mut keys = keys.into_iter().peekable();
        while let Some((payload, user)) = keys.next() {
            let (place, known) = self.block_for((payload, user)).unwrap_or(((payload, u64::MAX), &[]));
            let mut users = [known, &[user]].concat();
            let is_for_block = |next: &WatchKey| ((payload, user)..=place).contains(next);
            users.extend(std::iter::from_fn(|| keys.next_if(is_for_block)).map(|(_, user)| user));
            // The stable sort takes linear time for two sorted runs.
            users.sort();
            users.dedup();
            self.len += users.len() - known.len();
            let block_len = users.len().div_ceil(users.len().div_ceil(BLOCK_LEN));
            let mut blocks = users.chunks(block_len).peekable();
            while let Some(block) = blocks.next() {
                let highest = if blocks.peek().is_some() { block[block_len - 1] } else { place.1 };
                self.blocks.insert((payload, highest), Block::of(block));
            }
        }
    }

    /// Returns whether the set had the key.
    pub(super) fn remove(&mut self, key: WatchKey) -> bool {
        let Some((place, known)) = self.block_for(key) else { return false };
        let Ok(at) = known.binary_search(&key.1) else { return false };
        let others = [&known[..at], &known[at + 1..]].concat();
        if others.is_empty() {
            self.blocks.remove(&place);
        } else {
            self.blocks.insert(place, Block::of(&others));
        }
        self.len -= 1;
        true
    }

    pub(super) fn remove_message(&mut self, payload: PayloadId) {
        while let Some((place, users)) = self.block_for((payload, 0)) {
            self.len -= users.len();
            self.blocks.remove(&place);
        }
    }

    fn block_for(&self, key: WatchKey) -> Option<(WatchKey, &[u64])> {
        let (place, block) = self.blocks.range_from(Included(&key)).next()?;
        (place.0 == key.0).then(|| (*place, block.users()))
    }
}

impl PartialEq for Receipts {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for Receipts {}

impl Serialize for Receipts {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.iter())
    }
}

impl<'de> Deserialize<'de> for Receipts {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(Keys)
    }
}

struct Keys;

impl<'de> Visitor<'de> for Keys {
    type Value = Receipts;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a sequence of messages and user keys")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut keys: A) -> Result<Receipts, A::Error> {
        let mut receipts = Receipts::default();
        let mut failure = Ok(());
        receipts.extend(std::iter::from_fn(|| keys.next_element().map_err(|error| failure = Err(error)).ok()?).fuse());
        failure.map(|()| receipts)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rand::rngs::SmallRng;
    use rand::{Rng as _, SeedableRng as _};

    use super::*;

    #[test]
    fn the_receipts_behave_as_a_sorted_set() {
        let mut random = SmallRng::seed_from_u64(0);
        let mut receipts = Receipts::default();
        let mut set = BTreeSet::new();
        for step in 0..20_000 {
            let payload = PayloadId(random.random_range(0..3));
            let user = u64::MAX - random.random_range(0..if payload.0 == 0 { 3 } else { 4000 });
            if step % 7000 == 6999 {
                receipts.remove_message(payload);
                set.retain(|(known, _)| *known != payload);
            } else if step % 3 == 0 {
                assert_eq!(receipts.remove((payload, user)), set.remove(&(payload, user)));
            } else {
                let keys = (user - if step % 5000 == 1 { 2500 } else { 0 }..=user).map(|user| (payload, user));
                receipts.extend(keys.clone());
                set.extend(keys);
            }
            let has_message = set.range((payload, 0)..=(payload, u64::MAX)).next().is_some();
            assert_eq!((receipts.iter().len(), receipts.has_message(payload)), (set.len(), has_message));
        }
        assert!(receipts.blocks.values().all(|block| block.users().len() <= BLOCK_LEN));
        let bytes = postcard::to_stdvec(&set).unwrap();
        assert_eq!(postcard::to_stdvec(&receipts).unwrap(), bytes);
        assert_eq!(postcard::from_bytes::<Receipts>(&bytes).unwrap(), receipts);
        assert!(postcard::from_bytes::<Receipts>(&bytes[..bytes.len() - 1]).is_err());
    }
}
