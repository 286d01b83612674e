//! The accounts as an operator sees them.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};

use super::accounts::user_key;
use super::cost::{Cost, Object};
use super::usage::WHOLE;
use crate::sessions::QueueRef;
use crate::{Limits, ShareId, State, Usage};

/// The memory, resources and messages that one user holds.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Account {
    /// The user.
    pub userid: Box<str>,
    /// The bytes that count against [`crate::ClusterSettings::account_bytes`].
    pub memory_bytes: u64,
    /// The named queues that it has created.
    pub queues: usize,
    /// The exchanges that it has created.
    pub exchanges: usize,
    /// The bindings that it has created.
    pub bindings: usize,
    /// Its messages in the backend's queue in which it is nearest to its quota. Before version 6: in all of them.
    pub input: Usage,
    /// The messages that wait in its own sessions, groups and queues.
    pub queued: Usage,
}

impl State {
    /// The account of a userid. It is empty for a user that holds nothing.
    pub fn account(&self, userid: &str) -> Account {
        let user = user_key(userid);
        let objects = self.index.accounts.others.get(&user).map(|sums| sums.objects).unwrap_or_default();
        Account {
            userid: userid.into(),
            memory_bytes: self.index.account_bytes(user),
            queues: objects[Object::Queue],
            exchanges: objects[Object::Exchange],
            bindings: objects[Object::Binding],
            input: self.fullest_input(user).1,
            queued: self.index.counts.ranking.user_load(user),
        }
    }

    /// At most `limit` accounts, the one that is nearest to a limit first. This visits every user once.
    pub fn largest_accounts(&self, limit: usize) -> Vec<Account> {
        let Some(limits) = self.data.limits.as_ref().filter(|_| limit > 0) else { return Vec::new() };
        let accounts = &self.index.accounts;
        let with_resources = accounts.others.keys().map(|user| (self.index.account_bytes(*user), *user));
        let mut users = BTreeSet::new();
        users.extend(largest(accounts.subscription_bytes.iter().map(|(user, bytes)| (*bytes, *user)), limit));
        users.extend(largest(with_resources, limit));
        users.extend(largest(self.data.input.loads().map(|(user, load)| (load.weight(), user)), limit));
        // The streams count as one more user.
        let queued = self.index.counts.ranking.user_loads().map(|(user, load)| (load.weight(), user));
        users.extend(largest(queued, limit.saturating_add(1)));
        let mut all: Vec<_> = users.into_iter().filter_map(|user| Some(self.account(self.userid_of(user)?))).collect();
        all.sort_by_key(|account| Reverse((self.fullness(account, limits), account.memory_bytes)));
        all.truncate(limit);
        all
    }

    /// Whether the account of a session's user has room for this many further bytes of subscriptions.
    pub fn has_room_in_account(&self, session: &crate::Session, bytes: u64) -> bool {
        session.limited_user().is_none_or(|user| self.index.can_afford(&self.data, user, &Cost::of_bytes(bytes)))
    }

    /// The largest part, from 0 to 1, that a session's user has used of its share of a limit on AMQP objects.
    pub fn object_share_ratio(&self, session: &crate::Session) -> f64 {
        let Some(sums) = session.limited_user().and_then(|user| self.index.accounts.others.get(&user)) else {
            return 0.0;
        };
        let ratios = Object::ALL.map(|object| sums.objects[object] as f64 / object.user_max() as f64);
        ratios.into_iter().fold(0.0, f64::max)
    }

    /// The most messages and bytes that one user may have waiting in one of the backend's queues. 0 means no limit.
    pub fn input_quota(&self) -> Usage {
        self.data.limits.map(|limits| self.data.settings.input_quota(&limits)).unwrap_or_default()
    }

    /// The queue in which a user is nearest to its quota, and its load there. Before version 6 the quota is for all queues.
    pub(crate) fn fullest_input(&self, user: u64) -> (Option<ShareId>, Usage) {
        if !self.data.rules.limits_senders_per_queue {
            return (None, self.data.input.load_of(user));
        }
        // Of two full queues, one that only watches has missed the sender's messages, and the other has refused them.
        let is_watcher = |id| self.data.queue_ref(id).is_some_and(QueueRef::is_watcher);
        let rank = |&(id, load): &(ShareId, Usage)| (self.part_of_quota(load), !is_watcher(id), load.weight());
        let fullest = self.data.input.loads_of(user).max_by_key(rank);
        fullest.map_or((None, Usage::default()), |(queue, load)| (Some(queue), load))
    }

    fn part_of_quota(&self, load: Usage) -> u64 {
        let quota = self.input_quota();
        part(load.messages, quota.messages).max(part(load.bytes, quota.bytes))
    }

    /// The largest part that an account has of one of its limits.
    fn fullness(&self, account: &Account, limits: &Limits) -> u64 {
        let memory = part(account.memory_bytes, self.data.settings.account_bytes);
        memory.max(self.part_of_quota(account.input)).max(account.queued.share(limits))
    }

    fn userid_of(&self, user: u64) -> Option<&str> {
        let of_resources = self.index.accounts.others.get(&user).map(|sums| &*sums.userid);
        let of_session = || self.sessions_with_key(user).find_map(|session| session.owner.userid.as_deref());
        of_resources.or_else(|| self.data.input.userid_of(user)).or_else(of_session)
    }
}

/// The users with the largest values.
fn largest(all: impl Iterator<Item = (u64, u64)>, limit: usize) -> impl Iterator<Item = u64> {
    let mut kept = BinaryHeap::new();
    for entry in all {
        if kept.len() < limit {
            kept.push(Reverse(entry));
        } else if let Some(mut smallest) = kept.peek_mut().filter(|smallest| smallest.0 < entry) {
            *smallest = Reverse(entry);
        }
    }
    kept.into_iter().map(|Reverse((_, user))| user)
}

/// The used part of a limit, in the unit of [`Usage::share`]. 0 without a limit.
fn part(used: u64, limit: u64) -> u64 {
    used.saturating_mul(WHOLE).checked_div(limit).unwrap_or(0)
}
