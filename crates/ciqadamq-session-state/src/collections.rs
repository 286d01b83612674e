//! The collections that the tables are made of.

mod exact;
mod interned;
mod owned;
mod paged;
mod sparse;
mod table;
mod tracked;

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::ops::SubAssign;

pub(crate) use self::exact::Exact;
pub(crate) use self::interned::Interned;
pub(crate) use self::owned::{Owned, owner};
pub(crate) use self::paged::PagedMap;
pub(crate) use self::sparse::{Empty, Sparse, impl_empty};
pub(crate) use self::table::Table;
pub(crate) use self::tracked::{Counted, Difference, Tracked};

/// Subtracts from the sum under a key, and removes a sum that has reached zero. Returns whether there was a sum.
pub(crate) fn subtract<K, Q, V>(sums: &mut BTreeMap<K, V>, key: &Q, amount: V) -> bool
where
    K: Ord + Borrow<Q>,
    Q: Ord + ?Sized,
    V: SubAssign + Default + PartialEq,
{
    let Some(sum) = sums.get_mut(key) else { return false };
    *sum -= amount;
    if *sum == V::default() {
        sums.remove(key);
    }
    true
}
