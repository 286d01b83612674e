//! Gives each table of the state an owner. All code may read a table, and only the owner's folder may change it.

use std::marker::PhantomData;
use std::ops::Deref;

use serde::{Deserialize, Serialize};

use crate::transfer::ByTransfer;

/// A table, and in `K` the key that only its owner can make. The encoding is that of the table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Owned<T, K>(T, PhantomData<K>);

/// Declares the key of an owner, and a method `edit` for its tables. Both are private to the module that calls it.
macro_rules! owner {
    ($key:ident) => {
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub(crate) struct $key(());

        impl<T> Owned<T, $key> {
            fn edit(&mut self) -> &mut T {
                self.unlock($key(()))
            }
        }
    };
}
pub(crate) use owner;

impl<T, K> Owned<T, K> {
    /// Only the decoder of snapshots may wrap a table. Other code could otherwise replace one with a changed copy.
    pub(crate) fn decoded(table: T, _key: ByTransfer) -> Self {
        Self(table, PhantomData)
    }

    pub(crate) fn unlock(&mut self, _key: K) -> &mut T {
        &mut self.0
    }
}

impl<T: Default, K> Default for Owned<T, K> {
    fn default() -> Self {
        Self(T::default(), PhantomData)
    }
}

impl<T, K> Deref for Owned<T, K> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}
