//! Encoded values that exist once in the process, however many queues and replicas hold them.
//!
//! The sharing only saves memory. Equality compares the bytes, so no result depends on it.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError, Weak};

use ahash::RandomState;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The values are spread over this many tables, so that the growth of one causes no long pause.
const TABLES: usize = 256;
/// A table of this many values is not worth shrinking.
const SMALL_TABLE: usize = 64;
/// Most values fit into a buffer of this size.
const USUAL_BYTES: usize = 256;

/// The values by the hash of their bytes.
type Known = HashMap<u64, Weak<Bytes>, RandomState>;

static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);
static KNOWN: LazyLock<[Mutex<Known>; TABLES]> = LazyLock::new(|| std::array::from_fn(|_| Mutex::default()));

/// A pointer to an encoded value. The last pointer frees it.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Interned(Arc<Bytes>);

#[derive(Debug, PartialEq, Eq, Hash)]
struct Bytes(Box<[u8]>);

impl Interned {
    /// The value must be one that a snapshot can hold.
    pub(crate) fn new(value: &impl Serialize) -> Self {
        let bytes = postcard::to_extend(value, Vec::with_capacity(USUAL_BYTES));
        debug_assert!(bytes.is_ok(), "a value of the state cannot be encoded");
        let bytes = bytes.unwrap_or_default();
        let hash = HASHER.hash_one(bytes.as_slice());
        // The lock ends with this statement, because dropping the value that was found may take it again.
        let known = table_of(hash).get(&hash).and_then(Weak::upgrade);
        if let Some(known) = known.filter(|known| *known.0 == *bytes) {
            return Self(known);
        }
        let new = Arc::new(Bytes(bytes.as_slice().into()));
        table_of(hash).insert(hash, Arc::downgrade(&new));
        Self(new)
    }

    /// `T` must be the type that was encoded.
    pub(crate) fn decode<T: DeserializeOwned + Default>(&self) -> T {
        let value = postcard::from_bytes(&self.0.0);
        debug_assert!(value.is_ok(), "an interned value is decoded as another type");
        value.unwrap_or_default()
    }

    /// Whether both point to the same memory. This is cheaper than equality, and implies it.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Drop for Bytes {
    fn drop(&mut self) {
        let hash = HASHER.hash_one(&*self.0);
        let mut table = table_of(hash);
        // Another thread may have interned the same bytes meanwhile.
        if table.get(&hash).is_some_and(|known| known.strong_count() == 0) {
            table.remove(&hash);
        }
        let len = table.len();
        if table.capacity() > SMALL_TABLE.max(8 * len) {
            table.shrink_to(2 * len);
        }
    }
}

fn table_of(hash: u64) -> MutexGuard<'static, Known> {
    KNOWN[hash as usize % TABLES].lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_values_share_their_memory_until_the_last_one_ends() {
        let [first, second, other] = ["shared", "shared", "other"].map(|text| Interned::new(&text));
        assert!(first.is_same(&second) && first != other);
        let hash = HASHER.hash_one(&*first.0.0);
        drop(first);
        assert_eq!(second.decode::<String>(), "shared");
        assert!(table_of(hash).contains_key(&hash));
        drop(second);
        assert!(!table_of(hash).contains_key(&hash));
    }
}
