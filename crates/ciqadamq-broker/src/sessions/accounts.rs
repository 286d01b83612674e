//! The part of the users' accounts that only this node knows: the subscriptions outside the log, and the work
//! that a user's messages have caused lately.

mod work;

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ciqadamq_core::Principal;
use parking_lot::Mutex;

use self::work::{DebtShards, Payments};

/// A hash of a userid, which is valid on this node only.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct UserKey(u64);

#[derive(Default)]
pub(crate) struct Accounts {
    hasher: RandomState,
    /// Each user's bytes of subscriptions that the log does not have: those of clean sessions, and those that are not
    /// committed yet. An entry is removed when it reaches 0.
    unlogged_bytes: Mutex<HashMap<UserKey, u64>>,
    debts: DebtShards,
}

/// One connection's handle on its user's account. Dropping it releases the bytes that the connection has added.
pub(crate) struct Account {
    accounts: Arc<Accounts>,
    user: UserKey,
    messages_per_sec: u32,
    own_bytes: AtomicU64,
    payments: Payments,
}

impl Accounts {
    /// `messages_per_sec` is the rate that the copies of the user's messages count against. 0 means no limit.
    pub(crate) fn open(self: &Arc<Self>, principal: &Principal, messages_per_sec: u32) -> Account {
        let user = UserKey(self.hasher.hash_one(principal.userid.as_str()));
        Account {
            accounts: self.clone(),
            user,
            messages_per_sec,
            own_bytes: AtomicU64::new(0),
            payments: Payments::default(),
        }
    }
}

impl Account {
    /// Counts a subscription that the log does not have, unless `has_room` refuses the user's new total of such bytes.
    /// Returns whether the subscription was counted.
    pub(crate) fn add_unlogged(&self, bytes: u64, has_room: impl FnOnce(u64) -> bool) -> bool {
        let mut all = self.accounts.unlogged_bytes.lock();
        let sum = all.get(&self.user).copied().unwrap_or(0) + bytes;
        let is_added = has_room(sum);
        if is_added {
            all.insert(self.user, sum);
            self.own_bytes.fetch_add(bytes, Ordering::Relaxed);
        }
        is_added
    }

    /// Releases `bytes`, but no more than this connection has added.
    pub(crate) fn remove_unlogged(&self, bytes: u64) {
        if self.own_bytes.load(Ordering::Relaxed).min(bytes) == 0 {
            return;
        }
        let mut all = self.accounts.unlogged_bytes.lock();
        let bytes = self.own_bytes.load(Ordering::Relaxed).min(bytes);
        self.own_bytes.fetch_sub(bytes, Ordering::Relaxed);
        if let Entry::Occupied(mut sum) = all.entry(self.user) {
            *sum.get_mut() -= bytes;
            if *sum.get() == 0 {
                sum.remove();
            }
        }
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        self.remove_unlogged(u64::MAX);
        self.cancel_turn();
    }
}
