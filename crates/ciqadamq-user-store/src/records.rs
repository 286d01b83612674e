//! All records in memory, as of the last durable change. Every read uses these.
//!
//! Reads cannot use sled. It shows a batch before it is durable, and even after its write has failed. Its reads also
//! write, to finish page splits and merges, so they fail after a failed write. The writer instead publishes each batch
//! here once it is durable, and logins continue whatever happens to the disk.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use ciqadamq_core::{Account, Revision, User, UserId, UserPage, UserQuery, Username};
use parking_lot::{Mutex, RwLock};

use crate::digest::Digest;
use crate::snapshot::SnapshotState;

/// All users by name. A record is split into an account when it enters this map.
pub(crate) type Users = BTreeMap<Username, Account>;

/// Some users' records at one moment. `None` means that the user does not exist.
pub(crate) type Images = BTreeMap<Username, Option<Arc<User>>>;

/// Readers' side of the state machine.
pub(crate) struct Records {
    view: RwLock<View>,
    revision: AtomicU64,
    /// The state of the replicated log that matches these records.
    raft_state: RwLock<Option<Vec<u8>>>,
    /// The userids that have lost their last user name, until the writer has told the observers.
    removed_userids: Mutex<Vec<UserId>>,
}

/// A consistent state of all users.
pub(crate) struct View {
    pub(crate) users: Users,
    /// An index of usernames by userid.
    people: BTreeSet<(UserId, Username)>,
    pub(crate) digest: Digest,
    fault: Option<String>,
    snapshots: Vec<Weak<SnapshotState>>,
}

impl Records {
    pub(crate) fn new(users: Users, last: Revision) -> Self {
        let people = people(&users);
        let digest = Digest::of(users.values().map(|account| &**account));
        let view = View { users, people, digest, fault: None, snapshots: Vec::new() };
        Self {
            view: RwLock::new(view),
            revision: AtomicU64::new(last.0),
            raft_state: RwLock::new(None),
            removed_userids: Mutex::default(),
        }
    }

    pub(crate) fn get(&self, username: &str) -> Option<Arc<User>> {
        self.view.read().users.get(username).map(|account| account.record().clone())
    }

    /// One user's account. It shares its parsed profile with the results of earlier calls.
    pub(crate) fn account(&self, username: &str) -> Option<Account> {
        self.view.read().users.get(username).cloned()
    }

    /// One page of a listing, read from a consistent state.
    pub(crate) fn page(&self, query: &UserQuery) -> UserPage {
        let after = query.after.as_deref();
        let view = self.view.read();
        match &query.userid {
            None => {
                let from = (after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
                page(view.users.range::<str, _>(from).map(|(_, user)| user), query.limit)
            }
            Some(userid) => {
                let names = view.names_of(userid, after);
                page(names.filter_map(|name| view.users.get(name)), query.limit)
            }
        }
    }

    /// The last applied revision. It is never ahead of the records that a reader sees.
    pub(crate) fn revision(&self) -> Revision {
        Revision(self.revision.load(Ordering::Acquire))
    }

    /// The number of users, and the reason if the store is read-only.
    pub(crate) fn facts(&self) -> (u64, Option<String>) {
        let view = self.view.read();
        (view.users.len() as u64, view.fault.clone())
    }

    /// Runs `f` on the current state, and blocks publishing meanwhile.
    pub(crate) fn with_view<T>(&self, f: impl FnOnce(&View) -> T) -> T {
        f(&self.view.read())
    }

    /// Registers a snapshot of the current state. Returns `None` if `max` are already registered.
    pub(crate) fn enter_snapshot(&self, max: usize) -> Option<(Arc<SnapshotState>, Revision)> {
        let mut view = self.view.write();
        view.snapshots.retain(|snapshot| snapshot.strong_count() > 0);
        if view.snapshots.len() >= max {
            return None;
        }
        let state = Arc::<SnapshotState>::default();
        view.snapshots.push(Arc::downgrade(&state));
        Some((state, self.revision()))
    }

    /// The state of the replicated log as of the last durable change; `None` if these users were never replicated.
    pub(crate) fn raft_state(&self) -> Option<Vec<u8>> {
        self.raft_state.read().clone()
    }

    // Only the state machine calls the following methods.

    /// Notes the state of the replicated log that is on the disk.
    pub(crate) fn set_raft_state(&self, state: Option<Vec<u8>>) {
        *self.raft_state.write() = state;
    }

    pub(crate) fn take_removed_userids(&self) -> Vec<UserId> {
        std::mem::take(&mut self.removed_userids.lock())
    }

    /// Makes a durable change visible to readers.
    pub(crate) fn publish(&self, last: Revision, after: Images) {
        let mut view = self.view.write();
        for snapshot in view.snapshots.iter().filter_map(Weak::upgrade) {
            snapshot.keep(after.keys(), &view.users);
        }
        for (username, after) in after {
            let userid = after.as_ref().map(|user| user.userid.clone());
            if let Some(user) = &after {
                view.digest.add(user);
            }
            let before = match after {
                Some(user) => view.users.insert(username.clone(), Account::new(user)),
                None => view.users.remove(&username),
            };
            if let Some(user) = &before {
                view.digest.remove(user);
            }
            if before.as_ref().map(|user| &user.userid) != userid.as_ref() {
                if let Some(before) = before {
                    view.people.remove(&(before.userid.clone(), username.clone()));
                    if view.names_of(&before.userid, None).next().is_none() {
                        self.removed_userids.lock().push(before.userid.clone());
                    }
                }
                if let Some(userid) = userid {
                    view.people.insert((userid, username));
                }
            }
        }
        // Store the revision last: a login that reads the new revision must not then read an older record.
        self.revision.store(last.0, Ordering::Release);
    }

    /// Replaces all users.
    pub(crate) fn replace(&self, users: Users, last: Revision) {
        let people = people(&users);
        let digest = Digest::of(users.values().map(|account| &**account));
        let mut view = self.view.write();
        for snapshot in view.snapshots.drain(..).filter_map(|snapshot| snapshot.upgrade()) {
            snapshot.give_up("all users were replaced during the read");
        }
        view.people = people;
        view.digest = digest;
        let before = std::mem::replace(&mut view.users, users);
        self.revision.store(last.0, Ordering::Release);
        // Release the lock first, because freeing many records is slow.
        drop(view);
        drop(before);
    }

    /// Sets or clears the reason why the store is read-only.
    pub(crate) fn set_fault(&self, fault: Option<String>) {
        self.view.write().fault = fault;
    }
}

impl View {
    fn names_of<'a>(&'a self, userid: &'a UserId, after: Option<&'a str>) -> impl Iterator<Item = &'a Username> {
        // If `after` is not a valid username, it cannot be a key. Start at the userid's first name instead, and skip
        // forward. `!` is the smallest valid name.
        let from = match after.map(Username::new) {
            Some(Ok(name)) => Bound::Excluded((userid.clone(), name)),
            _ => Username::new("!").map_or(Bound::Unbounded, |least| Bound::Included((userid.clone(), least))),
        };
        self.people
            .range((from, Bound::Unbounded))
            .take_while(move |(person, _)| person == userid)
            .map(|(_, name)| name)
            .skip_while(move |name| after.is_some_and(|after| name.as_str() <= after))
    }
}

fn page<'a>(mut users: impl Iterator<Item = &'a Account>, limit: usize) -> UserPage {
    let page: Vec<_> = users.by_ref().take(limit).map(Account::record).cloned().collect();
    // One more step shows whether there is a next page.
    let next = page.last().map(|user| user.username.to_string()).filter(|_| users.next().is_some());
    UserPage { users: page, next }
}

fn people(users: &Users) -> BTreeSet<(UserId, Username)> {
    users.values().map(|user| (user.userid.clone(), user.username.clone())).collect()
}

/// The users whose records differ, in order of revision. Deleted users get `last`, because the revision of their
/// deletion is unknown.
pub(crate) fn differences(old: &Users, new: &Users, last: Revision) -> Vec<(Revision, Username)> {
    let mut changed: Vec<_> = new
        .iter()
        .filter(|(name, user)| old.get(*name).map(Account::record) != Some(user.record()))
        .map(|(name, user)| (user.revision, name.clone()))
        .chain(old.keys().filter(|name| !new.contains_key(*name)).map(|name| (last, name.clone())))
        .collect();
    changed.sort_by_key(|(revision, _)| *revision);
    changed
}
