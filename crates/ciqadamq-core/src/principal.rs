//! The principals: the user behind each session of this node.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use ahash::RandomState;
use dashmap::DashMap;
use parking_lot::Mutex;
use thiserror::Error;

use crate::login_service::NoLogin;
use crate::{Account, Meter, Permissions, Revision, ServiceRights, Subject, User, UserChange, UserId};

/// The user behind one session, as of its login.
///
/// Every publish reads it, so it holds everything that the ACL needs without a lookup.
#[derive(Debug)]
pub struct Principal {
    /// The user name.
    pub username: String,
    /// The userid.
    pub userid: UserId,
    /// The session's client id.
    pub client_id: String,
    /// Distinguishes this login from earlier ones with the same client id. The authentication plugin chooses it.
    pub tag: u64,
    /// The directory's revision when the password was checked, or one of the values of [`Revision::is_external`].
    pub login: Revision,
    /// Limits the connection's publish rate.
    pub meter: Meter,
    /// Limits the rate of repeated subscriptions.
    pub renewals: Meter,
    /// The number and the total length of the session's Topic Filters, as the ACL expects them at its next check.
    pub filter_totals: Mutex<(usize, usize)>,
    since: Instant,
    /// Never set for a native user, which therefore takes no lock.
    permissions: OnceLock<Mutex<Arc<Permissions>>>,
    service: Option<Arc<dyn ServiceRights>>,
    /// Whether a login service decides on this principal's actions.
    is_delegated: AtomicBool,
    token_expiry: Option<Duration>,
    discards_will: bool,
    ends_at_promotion: bool,
    is_trusted: AtomicBool,
    superuser: AtomicBool,
    admin: AtomicBool,
    revoked: AtomicBool,
    left: AtomicBool,
}

impl Principal {
    /// The principal of a fresh login.
    pub fn new(
        username: &str,
        userid: UserId,
        client_id: &str,
        tag: u64,
        login: Revision,
        superuser: bool,
        admin: bool,
    ) -> Self {
        Self {
            username: username.into(),
            userid,
            client_id: client_id.into(),
            tag,
            login,
            meter: Meter::default(),
            renewals: Meter::default(),
            filter_totals: Mutex::default(),
            since: Instant::now(),
            permissions: OnceLock::new(),
            service: None,
            is_delegated: AtomicBool::new(login == Revision::SERVICE),
            token_expiry: None,
            discards_will: false,
            ends_at_promotion: false,
            is_trusted: AtomicBool::new(false),
            superuser: AtomicBool::new(superuser),
            admin: AtomicBool::new(admin),
            revoked: AtomicBool::new(false),
            left: AtomicBool::new(false),
        }
    }

    /// Adds the permissions of a RabbitMQ user. Without them the native ACL would apply.
    #[must_use]
    pub fn with_account(self, account: &Account) -> Self {
        self.set_permissions(account.permissions());
        self
    }

    /// Adds the rights of a login with the revision [`Revision::SERVICE`], or of one that is [delegated](Self::delegate).
    #[must_use]
    pub fn with_service(self, rights: Arc<dyn ServiceRights>) -> Self {
        Self { service: Some(rights), ..self }
    }

    /// Lets a service replace the permissions of a built-in user. Changes to that user still revoke this login.
    pub fn delegate(&self) {
        self.is_delegated.store(true, Ordering::Release);
    }

    /// Marks a login that belongs to the backend. The plugin that runs the sessions decides that.
    pub fn trust(&self) {
        self.is_trusted.store(true, Ordering::Relaxed);
    }

    /// Whether [`Self::trust`] has marked the login.
    pub fn is_trusted(&self) -> bool {
        self.is_trusted.load(Ordering::Relaxed)
    }

    /// Marks a login with the token of an identity provider. `expires_at` is the time since 1970.
    #[must_use]
    pub fn with_token_expiry(self, expires_at: Duration) -> Self {
        Self { token_expiry: Some(expires_at), ..self }
    }

    /// When the connection must end, if a [`crate::TokenVerifier`] has accepted its login. Such a login is never trusted.
    pub fn token_expiry(&self) -> Option<Duration> {
        self.token_expiry
    }

    /// Marks a login that is accepted, but whose Will is not.
    #[must_use]
    pub fn without_will(self) -> Self {
        Self { discards_will: true, ..self }
    }

    /// Marks a login that is revoked if its user becomes a superuser.
    #[must_use]
    pub fn ending_at_promotion(self) -> Self {
        Self { ends_at_promotion: true, ..self }
    }

    /// Whether the Will of the login's CONNECT must not be stored.
    pub fn discards_will(&self) -> bool {
        self.discards_will
    }

    /// The rights of a service user, which replace the configured ACL. `None` for every other user.
    ///
    /// A principal that was rebuilt from a stored session has rights that allow nothing.
    pub fn service(&self) -> Option<&dyn ServiceRights> {
        if !self.is_delegated.load(Ordering::Acquire) || self.superuser.load(Ordering::Relaxed) {
            return None;
        }
        match &self.service {
            Some(rights) => Some(&**rights),
            None => Some(&NoLogin),
        }
    }

    /// The time since the login was accepted.
    pub fn age(&self) -> Duration {
        self.since.elapsed()
    }

    /// Whether the login is revoked. Its session is then being ended, and all its actions are refused.
    pub fn is_withdrawn(&self) -> bool {
        self.revoked.load(Ordering::Acquire)
    }

    /// Revokes the login permanently.
    pub fn withdraw(&self) {
        self.revoked.store(true, Ordering::Release);
    }

    /// Whether the client has sent DISCONNECT. Later packets on this connection are not acted upon (MQTT-3.14.4-2).
    pub fn has_left(&self) -> bool {
        self.left.load(Ordering::Acquire)
    }

    /// Records that the client has sent DISCONNECT. Its next login gets a new principal.
    pub fn leave(&self) {
        self.left.store(true, Ordering::Release);
    }

    /// The subject for [`crate::AccessRules`], with the flags as they are now.
    pub fn subject(&self) -> Subject<'_> {
        Subject {
            username: &self.username,
            userid: self.userid.as_str(),
            client_id: &self.client_id,
            superuser: self.superuser.load(Ordering::Relaxed),
            admin: self.admin.load(Ordering::Relaxed),
        }
    }

    /// The permissions of a RabbitMQ user, as of the last [`Self::follow_account`]. `None` for a native user or a service user.
    pub fn permissions(&self) -> Option<Arc<Permissions>> {
        self.permissions.get().filter(|_| self.service().is_none()).map(|current| current.lock().clone())
    }

    /// The `max-connections` limit of a RabbitMQ user. `None` means no limit.
    pub fn connections_max(&self) -> Option<usize> {
        self.permissions.get()?.lock().profile().connections_max()
    }

    /// Whether this login may read all that was queued for `other`, a different user name with the same userid.
    pub fn may_read_all_of(&self, other: &Self) -> bool {
        let (new, old) = (self.subject(), other.subject());
        match (self.permissions(), other.permissions()) {
            _ if new.superuser || old.superuser => new.superuser,
            _ if self.service().is_some() || other.service().is_some() => false,
            (None, None) => new.admin || !old.admin,
            (Some(new), Some(old)) => {
                new.profile().keeps_subscriptions_of(old.profile())
                    && !old.profile().read_regex().contains("{username}")
            }
            _ => false,
        }
    }

    /// Updates the flags and permissions from the user's account, which is `None` if the user does not exist.
    /// If the account no longer admits this login, it revokes the login and returns `false`.
    pub fn follow_account(&self, account: Option<&Account>) -> bool {
        self.update(account.map(|account| &**account), || account?.permissions())
    }

    /// Like [`Self::follow_account`], but parses the profile of a stored record.
    pub fn follow(&self, user: Option<&User>) -> bool {
        self.update(user, || Permissions::of(user?))
    }

    fn update(&self, user: Option<&User>, permissions: impl FnOnce() -> Option<Permissions>) -> bool {
        let is_promoted = self.ends_at_promotion && user.is_some_and(|user| user.superuser);
        match user {
            Some(user) if user.admits(self.login) && user.userid == self.userid && !is_promoted => {
                self.superuser.store(user.superuser, Ordering::Relaxed);
                self.admin.store(user.admin, Ordering::Relaxed);
                self.set_permissions(permissions());
                true
            }
            // An external login is valid only while no built-in user has its name.
            None if self.login.is_external() => !self.is_withdrawn(),
            Some(user) if self.outranks(user) => !self.is_withdrawn(),
            _ => {
                self.withdraw();
                false
            }
        }
    }

    /// Whether this login stays valid although `user` has its name. Anybody may be able to sign up under a backend's name,
    /// and that must not end the backend's sessions.
    fn outranks(&self, user: &User) -> bool {
        let disables_userid = user.disabled && user.userid == self.userid;
        self.login == Revision::EXTERNAL_SUPERUSER && !user.superuser && !disables_userid
    }

    fn set_permissions(&self, permissions: Option<Permissions>) {
        if let Some(permissions) = permissions.map(Arc::new) {
            let current = self.permissions.get_or_init(|| Mutex::new(permissions.clone()));
            *current.lock() = permissions;
        }
    }
}

/// A user has reached its limit of sessions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("the user has reached its limit of sessions")]
pub struct TooManySessions;

/// The principals of all sessions of this node, online or offline, by client id and by username.
///
/// Bounded by the number of sessions.
#[derive(Debug)]
pub struct Principals {
    by_client: DashMap<String, Arc<Principal>, RandomState>,
    // Locked at a login and when a user changes, but never for a publish.
    by_user: Mutex<ByUser>,
}

/// The indexes by user. They are B-trees, because a hash table would pause all logins while it grows.
#[derive(Debug, Default)]
struct ByUser {
    names: BTreeMap<String, Vec<Arc<Principal>>>,
    external: BTreeMap<UserId, Vec<Arc<Principal>>>,
}

impl Default for Principals {
    fn default() -> Self {
        /// A shard is locked while it grows. With a million sessions, each has about 4,000.
        const SHARDS: usize = 256;
        Self { by_client: DashMap::with_hasher_and_shard_amount(RandomState::new(), SHARDS), by_user: Mutex::default() }
    }
}

impl Principals {
    /// An empty table.
    pub fn new() -> Self {
        Self::default()
    }

    /// The principal behind a client id.
    pub fn get(&self, client_id: &str) -> Option<Arc<Principal>> {
        self.by_client.get(client_id).map(|p| p.value().clone())
    }

    /// Makes `principal` the one behind its client id.
    pub fn insert(&self, principal: Arc<Principal>) {
        self.put(&mut self.by_user.lock(), principal);
    }

    /// Fails if this login would give its user more than `max` sessions. 0 means no limit.
    ///
    /// Offline sessions count, and one that is taken over counts once.
    pub fn has_place(&self, principal: &Principal, max: usize) -> Result<(), TooManySessions> {
        place_in(&self.by_user.lock(), principal, max)
    }

    fn put(&self, by_user: &mut ByUser, principal: Arc<Principal>) {
        if let Some(old) = self.by_client.insert(principal.client_id.clone(), principal.clone()) {
            forget(by_user, &old);
        }
        if principal.login.is_external() {
            by_user.external.entry(principal.userid.clone()).or_default().push(principal.clone());
        }
        by_user.names.entry(principal.username.clone()).or_default().push(principal);
    }

    /// Removes the principal behind a client id if it is still the login `tag`.
    pub fn remove(&self, client_id: &str, tag: u64) {
        let mut by_user = self.by_user.lock();
        if let Some((_, old)) = self.by_client.remove_if(client_id, |_, p| p.tag == tag) {
            forget(&mut by_user, &old);
        }
    }

    /// Applies a change of a user to all its sessions on this node, and returns those that it revokes. Disabling a user
    /// also revokes the external logins with its userid.
    pub fn follow(&self, change: &UserChange) -> Vec<Arc<Principal>> {
        let mut all = self.by_user.lock().names.get(change.username.as_str()).cloned().unwrap_or_default();
        if let Some(user) = change.after.as_ref().filter(|user| user.disabled) {
            let external = self.by_user.lock().external.get(&user.userid).cloned().unwrap_or_default();
            all.extend(external.into_iter().filter(|principal| principal.username != user.username.as_str()));
        }
        let account = change.after.clone().map(Account::new);
        all.into_iter().filter(|principal| !principal.follow_account(account.as_ref())).collect()
    }

    /// The client ids of a user's sessions.
    pub fn client_ids(&self, username: &str) -> Vec<String> {
        let by_user = self.by_user.lock();
        by_user.names.get(username).into_iter().flatten().map(|principal| principal.client_id.clone()).collect()
    }

    /// Number of sessions known.
    pub fn len(&self) -> usize {
        self.by_client.len()
    }

    /// Whether the table has no sessions.
    pub fn is_empty(&self) -> bool {
        self.by_client.is_empty()
    }
}

fn place_in(by_user: &ByUser, principal: &Principal, max: usize) -> Result<(), TooManySessions> {
    match by_user.names.get(&principal.username) {
        Some(all) if max > 0 && all.len() >= max && !all.iter().any(|p| p.client_id == principal.client_id) => {
            Err(TooManySessions)
        }
        _ => Ok(()),
    }
}

fn forget(by_user: &mut ByUser, principal: &Arc<Principal>) {
    remove_from(&mut by_user.names, &principal.username, principal);
    remove_from(&mut by_user.external, &principal.userid, principal);
}

fn remove_from<K: Ord>(index: &mut BTreeMap<K, Vec<Arc<Principal>>>, key: &K, principal: &Arc<Principal>) {
    if let Some(all) = index.get_mut(key) {
        all.retain(|p| !Arc::ptr_eq(p, principal));
        if all.is_empty() {
            index.remove(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{PasswordHash, User, Username};

    fn insert_within(all: &Principals, principal: Arc<Principal>, max: usize) -> Result<(), TooManySessions> {
        all.has_place(&principal, max).map(|()| all.insert(principal))
    }

    fn principal(user: &str, client: &str, tag: u64, login: u64) -> Arc<Principal> {
        Arc::new(Principal::new(user, UserId::new("u").unwrap(), client, tag, Revision(login), false, false))
    }

    fn change(user: &str, revision: u64, after: Option<(u64, bool)>) -> UserChange {
        let username = Username::new(user).unwrap();
        let after = after.map(|(valid_from, admin)| {
            Arc::new(User {
                username: username.clone(),
                userid: UserId::new("u").unwrap(),
                password: PasswordHash(String::new()),
                superuser: false,
                admin,
                disabled: false,
                revision: Revision(revision),
                valid_from: Revision(valid_from),
            })
        });
        UserChange { revision: Revision(revision), username, after }
    }

    #[test]
    fn a_deletion_revokes_all_sessions_of_that_user_only() {
        let all = Principals::new();
        for (user, client) in [("a", "c1"), ("a", "c2"), ("b", "c3")] {
            all.insert(principal(user, client, 1, 1));
        }
        let mut gone: Vec<_> = all.follow(&change("a", 2, None)).iter().map(|p| p.client_id.clone()).collect();
        gone.sort();
        assert_eq!(gone, ["c1", "c2"]);
        assert!(all.get("c1").unwrap().is_withdrawn() && !all.get("c3").unwrap().is_withdrawn());
    }

    #[test]
    fn disabling_a_user_revokes_the_current_external_logins_with_its_userid() {
        let all = Principals::new();
        all.insert(principal("built-in", "c0", 1, 1));
        for client in ["stays", "leaves", "is-replaced"] {
            all.insert(principal("external", client, 1, Revision::SERVICE.0));
        }
        all.remove("leaves", 1);
        all.insert(principal("built-in", "is-replaced", 2, 1));
        let mut disabling = change("a", 2, Some((1, false)));
        Arc::get_mut(disabling.after.as_mut().unwrap()).unwrap().disabled = true;
        let revoked: Vec<_> = all.follow(&disabling).iter().map(|p| p.client_id.clone()).collect();
        assert_eq!(revoked, ["stays"]);
    }

    #[test]
    fn the_session_limit_refuses_new_sessions_and_keeps_existing_ones() {
        let all = Principals::new();
        for client in ["c1", "c2"] {
            insert_within(&all, principal("a", client, 1, 1), 2).unwrap();
        }
        assert_eq!(insert_within(&all, principal("a", "c3", 1, 1), 2), Err(TooManySessions));
        assert!(all.get("c3").is_none());
        insert_within(&all, principal("a", "c2", 2, 1), 2).unwrap();
        insert_within(&all, principal("b", "c3", 1, 1), 2).unwrap();
        all.remove("c1", 1);
        insert_within(&all, principal("a", "c4", 1, 1), 2).unwrap();
        insert_within(&all, principal("a", "c5", 1, 1), 0).unwrap();
    }

    #[test]
    fn a_granted_flag_reaches_the_open_session() {
        let all = Principals::new();
        all.insert(principal("a", "c1", 1, 1));
        assert!(all.follow(&change("a", 2, Some((1, true)))).is_empty());
        assert!(all.get("c1").unwrap().subject().admin);
    }

    #[test]
    fn removing_an_older_login_keeps_the_newer_one() {
        let all = Principals::new();
        all.insert(principal("a", "c1", 1, 1));
        all.insert(principal("b", "c1", 2, 1));
        all.remove("c1", 1);
        assert_eq!(all.get("c1").unwrap().username, "b");
        assert!(all.follow(&change("a", 3, None)).is_empty());
        all.remove("c1", 2);
        assert!(all.is_empty() && all.by_user.lock().names.is_empty());
    }
}
