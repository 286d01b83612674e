//! Each user's account: the memory of what the user has made, and the user's part of the cluster's limits.
//!
//! A user is a userid. The backend's logins have no account.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};

use ahash::RandomState;
use ciqadamq_core::{Binding, Destination, Headers};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::cost::{Cost, Object, Objects};
use crate::collections::subtract;
use crate::state::{Data, Index};
use crate::{Session, Usage};

/// The user whose account something counts against. The order of fields is part of the format, as in the next types.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Payer {
    /// See [`user_key`].
    pub(crate) key: u64,
    pub(crate) userid: Box<str>,
}

/// Something that an AMQP client creates.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Resource {
    Queue(Box<str>),
    Exchange(Box<str>),
    Binding(Destination, Binding),
}

/// The creator of a [`Resource`]. An administrator's resources and the backend's bindings have no such record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Creation {
    pub(crate) username: Box<str>,
    /// `None` if the creator is trusted.
    pub(crate) payer: Option<Payer>,
    pub(crate) cost: Cost,
}

/// A resource and its creator, in a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedCreation(pub(crate) Resource, pub(crate) Creation);

/// The headers that a message is routed by, once for all its copies and dead letters.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoutingHeaders {
    /// The publisher.
    pub(crate) payer: Option<Payer>,
    pub(crate) headers: Headers,
}

/// The sums for each user, by [`user_key`].
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Accounts {
    /// The memory of each user's subscriptions. Most users have nothing else, so these sums are kept in a small form.
    pub(super) subscription_bytes: HashMap<u64, u64, RandomState>,
    /// The same for all sessions, also those of the backend.
    all_subscription_bytes: u64,
    pub(super) others: HashMap<u64, AccountSums, RandomState>,
    /// The objects of all users together.
    objects: Objects,
    /// By user name: the retained and delayed messages, which a full store cannot drop.
    owned: BTreeMap<Box<str>, Usage>,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct AccountSums {
    pub(super) userid: Box<str>,
    bytes: u64,
    pub(super) objects: Objects,
    /// The dead letters that wait to be routed.
    dead_letters: Usage,
}

/// A hash that stands for a userid. It is part of the format.
pub(crate) fn user_key(userid: &str) -> u64 {
    let hash = Sha256::digest(userid);
    u64::from_le_bytes(std::array::from_fn(|at| hash[at]))
}

impl Session {
    pub(crate) fn payer(&self) -> Option<Payer> {
        Some(Payer { key: self.limited_user()?, userid: self.owner.userid.clone()? })
    }

    /// The memory of its subscriptions.
    pub(crate) fn subscription_bytes(&self) -> u64 {
        self.subscriptions.iter().map(|subscription| subscription.key.memory_bytes()).sum()
    }
}

impl Accounts {
    /// `user` is [`Session::limited_user`].
    pub(crate) fn add_subscriptions(&mut self, user: Option<u64>, bytes: u64) {
        self.all_subscription_bytes += bytes;
        if let Some(user) = user.filter(|_| bytes > 0) {
            *self.subscription_bytes.entry(user).or_default() += bytes;
        }
    }

    pub(crate) fn remove_subscriptions(&mut self, user: Option<u64>, bytes: u64) {
        self.all_subscription_bytes -= bytes;
        let Some(Entry::Occupied(mut sum)) = user.map(|user| self.subscription_bytes.entry(user)) else { return };
        *sum.get_mut() -= bytes;
        if *sum.get() == 0 {
            sum.remove();
        }
    }

    pub(super) fn all_subscription_bytes(&self) -> u64 {
        self.all_subscription_bytes
    }

    pub(crate) fn add(&mut self, payer: Option<&Payer>, cost: &Cost) {
        let Some(payer) = payer else { return };
        let sums = self.others.entry(payer.key);
        let sums = sums.or_insert_with(|| AccountSums { userid: payer.userid.clone(), ..AccountSums::default() });
        sums.bytes += cost.bytes;
        sums.objects.add(&cost.objects);
        sums.dead_letters += cost.dead_letters;
        self.objects.add(&cost.objects);
    }

    pub(crate) fn remove(&mut self, payer: Option<&Payer>, cost: &Cost) {
        let Some(Entry::Occupied(mut entry)) = payer.map(|payer| self.others.entry(payer.key)) else { return };
        let sums = entry.get_mut();
        sums.bytes -= cost.bytes;
        sums.objects.remove(&cost.objects);
        sums.dead_letters -= cost.dead_letters;
        self.objects.remove(&cost.objects);
        if sums.bytes == 0 {
            entry.remove();
        }
    }

    pub(crate) fn add_owned(&mut self, username: &str, size: u32) {
        *self.owned.entry(username.into()).or_default() += Usage::of(size);
    }

    pub(crate) fn remove_owned(&mut self, username: &str, size: u32) {
        let was_owned = subtract(&mut self.owned, username, Usage::of(size));
        debug_assert!(was_owned, "a message is removed from an account that lacks it");
    }

    pub(super) fn owned(&self, username: &str) -> Option<Usage> {
        self.owned.get(username).copied()
    }

    pub(crate) fn dead_letters(&self, user: u64) -> Usage {
        self.others.get(&user).map(|sums| sums.dead_letters).unwrap_or_default()
    }

    pub(crate) fn has_queues(&self, user: u64) -> bool {
        self.others.get(&user).is_some_and(|sums| sums.objects[Object::Queue] > 0)
    }

    /// One user may have a quarter of each limit of the cluster, and all users together three quarters.
    fn has_objects_left(&self, user: u64, added: &Objects) -> bool {
        let own = self.others.get(&user).map(|sums| sums.objects).unwrap_or_default();
        Object::ALL.into_iter().filter(|object| added[*object] > 0).all(|object| {
            let quarter = object.user_max();
            own[object] + added[object] <= quarter && self.objects[object] + added[object] <= 3 * quarter
        })
    }
}

impl Index {
    /// The bytes in a user's account.
    pub(crate) fn account_bytes(&self, user: u64) -> u64 {
        let Accounts { subscription_bytes, others, .. } = &self.accounts;
        let subscriptions = subscription_bytes.get(&user).copied().unwrap_or(0);
        subscriptions + others.get(&user).map_or(0, |sums| sums.bytes) + self.counts.ranking.history_bytes(user)
    }

    /// Whether a user's account has room for something.
    pub(crate) fn can_afford(&self, data: &Data, user: u64, cost: &Cost) -> bool {
        let bytes_max = data.settings.account_bytes;
        let has_bytes_left = bytes_max == 0 || self.account_bytes(user) + cost.bytes <= bytes_max;
        has_bytes_left && self.accounts.has_objects_left(user, &cost.objects)
    }
}
