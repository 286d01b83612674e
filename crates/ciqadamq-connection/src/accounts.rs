//! The part of the users' accounts that only this node knows: who is trusted, the subscriptions outside the log, and the
//! work that a user's messages have caused lately.

mod trust;
mod work;

use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap};
use std::hash::{BuildHasher as _, RandomState};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use ciqadamq_core::Principal;
use parking_lot::{Mutex, RwLock};

pub use self::trust::AccountOptions;
pub(crate) use self::trust::{Trust, declares_lasting_queue};
use self::work::{DebtShards, Payments};

/// A hash of a userid, which is valid on this node only.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct UserKey(u64);

#[derive(Default)]
pub(crate) struct Accounts {
    options: OnceLock<AccountOptions>,
    /// The current value of [`AccountOptions::trusted_users`].
    trusted_users: RwLock<BTreeSet<String>>,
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
    own_bytes: AtomicU64,
    payments: Payments,
}

impl Accounts {
    /// See [`AccountOptions::has_acl`].
    pub(crate) fn has_acl(&self) -> bool {
        self.options.get().is_none_or(|options| options.has_acl)
    }

    /// Sets the options. Later calls have no effect.
    pub(crate) fn set_options(&self, options: AccountOptions) {
        self.options.get_or_init(|| {
            self.set_trusted_users(options.trusted_users.clone());
            options
        });
    }

    pub(crate) fn open(self: &Arc<Self>, principal: &Principal) -> Account {
        let user = UserKey(self.hasher.hash_one(principal.userid.as_str()));
        Account { accounts: self.clone(), user, own_bytes: AtomicU64::new(0), payments: Payments::default() }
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
