//! Keeps the replicated sessions in step with the user directory, which is a separate raft group.
//!
//! Every node checks a changed user's sessions, so the work survives any node's failure. Ending a session twice is
//! harmless.

mod backends;
mod leftovers;
mod rights;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ciqadamq_core::{
    Admission, FilterPrefix, Identity, Principal, Revision, UserChange, UserDirectory, UserId, UserObserver, UserQuery,
};
use ciqadamq_session_state::{self as state, Feature, Operation, Owner, Refusal, Subscription};
use futures::{StreamExt as _, stream};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout_at};
use tracing::debug;

use crate::base::close::Close;
use crate::base::env::Env;
use crate::base::failure::Failure;
use crate::sessions::Sessions;
use crate::sessions::access::event_topics;
use crate::sessions::access::plugin_acl::FileAcl;
use crate::sessions::retention::Retention;
use crate::sessions::table::LOCK_WAIT;

/// How often all sessions are checked. This finds the sessions that were committed after their user had changed.
const FULL_CHECK_INTERVAL: Duration = Duration::from_secs(300);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// How long a node has to close the connection of a kept session's revoked login, before the others do that.
const CLOSE_WAIT: Duration = Duration::from_secs(10);
/// Users or sessions that are handled at once, so that they share commits.
const CONCURRENCY: usize = 256;
/// Names that the full check copies under one lock.
const PAGE: usize = 1000;

/// What the user directory says about a stored login.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Standing {
    Valid,
    /// The login is revoked, but its session waits for a new login of the same user.
    Kept,
    Revoked,
    /// The directory is unavailable, or is older than the login.
    Unknown,
}

/// The users to check, each with the revision of its deletion if it was deleted. A user has at most one entry.
#[derive(Default)]
pub(crate) struct ChangedUsers {
    names: Mutex<BTreeMap<Box<str>, Option<Revision>>>,
    /// Disabling a user also revokes the external logins with its userid.
    disabled_userids: Mutex<BTreeSet<UserId>>,
    /// The userids that no user has any more.
    removed_userids: Mutex<BTreeSet<UserId>>,
    changed: Notify,
}

impl ChangedUsers {
    fn recheck(&self, username: &str) {
        self.add(username, None);
    }

    fn add(&self, username: &str, deleted_at: Option<Revision>) {
        self.names
            .lock()
            .entry(username.into())
            .and_modify(|known| *known = deleted_at.max(*known))
            .or_insert(deleted_at);
        self.changed.notify_one();
    }
}

impl UserObserver for ChangedUsers {
    fn user_changed(&self, change: &UserChange) {
        if let Some(user) = change.after.as_ref().filter(|user| user.disabled) {
            self.disabled_userids.lock().insert(user.userid.clone());
        }
        self.add(change.username.as_str(), change.after.is_none().then_some(change.revision));
    }

    fn userid_removed(&self, userid: &UserId) {
        self.removed_userids.lock().insert(userid.clone());
        self.changed.notify_one();
    }
}

/// Checks the logins of sessions against the user directory, and ends the sessions of revoked users.
pub(crate) struct Owners {
    env: Arc<Env>,
    sessions: Arc<Sessions>,
    retention: Arc<Retention>,
    /// `None` if the built-in users are not in use.
    admission: Option<Arc<dyn Admission>>,
    directory: Option<Arc<dyn UserDirectory>>,
    changed_users: Arc<ChangedUsers>,
    /// Set if rmqtt-acl runs, or can be started.
    file_acl: Option<Arc<FileAcl>>,
}

impl Owners {
    pub(crate) fn new(
        env: Arc<Env>,
        sessions: Arc<Sessions>,
        retention: Arc<Retention>,
        admission: Option<Arc<dyn Admission>>,
        directory: Option<Arc<dyn UserDirectory>>,
        changed_users: Arc<ChangedUsers>,
        file_acl: Option<Arc<FileAcl>>,
    ) -> Self {
        Self { env, sessions, retention, admission, directory, changed_users, file_acl }
    }

    pub(crate) fn env(&self) -> &Env {
        &self.env
    }

    pub(crate) fn file_acl(&self) -> Option<&FileAcl> {
        self.file_acl.as_deref()
    }

    /// `None` if the built-in users are not in use.
    pub(crate) fn admission(&self) -> Option<&dyn Admission> {
        self.admission.as_deref()
    }

    /// The first user name with this userid. `None` also if the directory is unavailable.
    pub(crate) fn username_of(&self, userid: &str) -> Option<String> {
        self.usernames_of(&UserId::new(userid).ok()?, 1).pop()
    }

    /// The first user names with this userid. There are none while the directory is unavailable.
    pub(crate) fn usernames_of(&self, userid: &UserId, limit: usize) -> Vec<String> {
        let query = UserQuery { userid: Some(userid.clone()), limit, ..UserQuery::default() };
        let page = self.directory.as_ref().and_then(|directory| directory.list(&query).ok());
        page.into_iter().flat_map(|page| page.users).map(|user| user.username.to_string()).collect()
    }

    /// Returns the account of a built-in user. Fails if the user does not exist or the directory is unavailable.
    pub(crate) fn account_of(&self, username: &str) -> Result<ciqadamq_core::Account, Failure> {
        self.find_account(username)?.ok_or_else(|| Failure::other("the user no longer exists"))
    }

    /// Returns the built-in user of that name, if there is one. Fails if the directory is unavailable.
    pub(crate) fn find_account(&self, username: &str) -> Result<Option<ciqadamq_core::Account>, Failure> {
        let user = self.directory.as_ref().map(|directory| directory.account(username)).transpose();
        Ok(user.map_err(Failure::other)?.flatten())
    }

    /// Whether a built-in user is known to be deleted or disabled.
    pub(crate) fn is_gone(&self, username: &str) -> bool {
        let user = self.directory.as_ref().and_then(|directory| directory.get(username).ok());
        user.is_some_and(|user| user.is_none_or(|user| user.disabled))
    }

    /// Schedules another check of a user's sessions.
    pub(crate) fn recheck(&self, username: &str) {
        self.changed_users.recheck(username);
    }

    /// Rebuilds the identity behind a session or a Will, with the user's current rights.
    pub(crate) fn judge(&self, client_id: &str, owner: &Owner) -> (Identity, Standing) {
        let mut who = unverified(client_id, owner);
        let (Some(admission), Some(userid)) = (self.admission(), &owner.userid) else {
            return (who, Standing::Valid);
        };
        let Ok(userid) = UserId::new(userid) else { return (who, Standing::Revoked) };
        let is_superuser = owner.login == Revision::EXTERNAL_SUPERUSER;
        let mut principal =
            Principal::new(&owner.username, userid, client_id, rand::random(), owner.login, is_superuser, false);
        let is_behind = self.directory.as_ref().is_some_and(|directory| directory.revision() < owner.login);
        let standing = match () {
            () if is_behind && !owner.login.is_external() => Standing::Unknown,
            () if admission.confirm(&principal) => Standing::Valid,
            () if principal.is_withdrawn() => match self.directory.as_ref().map(|users| users.account(&owner.username))
            {
                Some(Ok(Some(user))) if user.userid == principal.userid && user.keeps_session(owner.login) => {
                    principal = principal.with_account(&user);
                    Standing::Kept
                }
                Some(Err(_)) => Standing::Unknown,
                _ => Standing::Revoked,
            },
            () => Standing::Unknown,
        };
        who.principal = Some(Arc::new(principal));
        (who, standing)
    }

    /// Whether the ACL still allows a stored subscription.
    pub(crate) fn may_keep(&self, who: &Identity, Subscription { key, options }: &Subscription) -> bool {
        let prefix = FilterPrefix::of(key.share.as_deref(), options.limit.map(|limit| limit as usize));
        // A login that another plugin has accepted has no principal. Its subscription was checked when it was made.
        let is_superuser = who.principal.as_ref().is_none_or(|principal| principal.subject().superuser);
        event_topics::allows(self, &key.filter, is_superuser)
            && self.admission().is_none_or(|admission| admission.may_keep(who, prefix, &key.filter))
    }

    pub(crate) async fn end_if_revoked(&self, client_id: &str) -> Result<bool, Failure> {
        // A revoked client must be disconnected at once, even without a quorum.
        if let Some(session) = self.sessions.table().get(client_id).filter(|session| session.is_revoked()) {
            session.mailbox.request_close(Close::revoked());
            session.wait_gone(LOCK_WAIT).await;
        }
        self.sessions.end(client_id, false, |owner| self.judge(client_id, owner).1 == Standing::Revoked).await
    }

    /// Checks the sessions of each user that changes, and all sessions periodically. Runs until it is cancelled.
    pub(crate) async fn follow_users(self: Arc<Self>) {
        let mut full_check = Instant::now() + FULL_CHECK_INTERVAL;
        loop {
            if timeout_at(full_check, self.changed_users.changed.notified()).await.is_err()
                || full_check <= Instant::now()
            {
                self.check_all_owners().await;
                full_check = Instant::now() + FULL_CHECK_INTERVAL;
            }
            if !self.check_changed_users().await {
                sleep(RETRY_INTERVAL).await;
            }
        }
    }

    /// Ends revoked sessions. Also removes forbidden subscriptions from the offline sessions that belong to this node
    /// or to a node that is down.
    pub(crate) async fn check_all_owners(&self) {
        let replica = self.sessions.replica();
        let mut after = Box::<str>::default();
        loop {
            let page: Vec<_> = replica.read(|state| {
                state.sessions_after(&after).take(PAGE).map(|session| session.client_id.clone()).collect()
            });
            let Some(last) = page.last() else { break };
            after = last.clone();
            stream::iter(page).for_each_concurrent(CONCURRENCY, |client_id| self.check_session(client_id)).await;
        }
        self.recheck_owners_of_messages().await;
        self.check_changed_users().await;
    }

    async fn check_session(&self, client_id: Box<str>) {
        tokio::task::consume_budget().await;
        let me = self.env.scx().node.id();
        let found = self.sessions.replica().read(|state| {
            let session = state.session(&client_id)?;
            // A live node applies its own ACL, which may have been reloaded at another time.
            let is_ours = session.node == me || state.live_processes().all(|process| process.node != session.node);
            Some((session.owner.clone(), is_ours && session.connection().is_none()))
        });
        let Some((owner, is_ours)) = found else { return };
        let is_settled = match self.judge(&client_id, &owner).1 {
            Standing::Valid => !is_ours || self.apply_rights(&client_id).await.is_ok(),
            _ => false,
        };
        if !is_settled {
            self.changed_users.recheck(&owner.username);
        }
    }

    /// Checks the users that have changed. Returns `false` if some of them must be checked again.
    async fn check_changed_users(&self) -> bool {
        let disabled: BTreeSet<UserId> = std::mem::take(&mut *self.changed_users.disabled_userids.lock());
        for userid in disabled {
            self.sessions.replica().read(|state| {
                let external =
                    state.sessions_with_userid(userid.as_str()).filter(|session| session.owner.login.is_external());
                external.for_each(|session| self.changed_users.recheck(&session.owner.username));
            });
            tokio::task::consume_budget().await;
        }
        // Taking the userids before the names ensures that a user's sessions end before its presence is forgotten.
        let userids = std::mem::take(&mut *self.changed_users.removed_userids.lock());
        let names = std::mem::take(&mut *self.changed_users.names.lock());
        let checks = stream::iter(names).map(|(username, deleted_at)| async move {
            let outcome = self.check_user(&username, deleted_at).await;
            outcome
                .inspect_err(|reason| {
                    debug!(username = &*username, %reason, "the user's sessions will be checked again");
                    self.changed_users.add(&username, deleted_at);
                })
                .is_ok()
        });
        let checks = checks.buffer_unordered(CONCURRENCY).boxed();
        let are_users_done = checks.fold(true, |all, is_done| async move { all && is_done }).await;
        if are_users_done && self.forget_presence(&userids).await.is_ok() {
            return true;
        }
        self.changed_users.removed_userids.lock().extend(userids);
        self.changed_users.changed.notify_one();
        false
    }

    async fn check_user(&self, username: &str, deleted_at: Option<Revision>) -> Result<(), Failure> {
        tokio::task::consume_budget().await;
        if deleted_at.is_some() {
            self.sessions.replica().catch_up().await?;
        }
        let copy = |session: &state::Session| {
            (session.client_id.clone(), session.owner.clone(), session.connection().is_some())
        };
        let sessions: Vec<_> = self.sessions.replica().read(|state| state.sessions_of(username).map(copy).collect());
        for (client_id, owner, is_online) in sessions {
            match self.judge(&client_id, &owner).1 {
                Standing::Kept => {
                    if is_online {
                        self.ensure_closed(&client_id, &owner).await?;
                    }
                    self.apply_rights(&client_id).await?;
                }
                Standing::Valid => {}
                Standing::Unknown => return Err(Failure::other("the user directory is unavailable")),
                Standing::Revoked => {
                    // The auth plugin reports the sessions that are online.
                    if self.end_if_revoked(&client_id).await? && !is_online {
                        self.admission().inspect(|admission| admission.report_revoked(username, &client_id));
                    }
                }
            }
        }
        self.clear_messages_of(username, deleted_at).await
    }

    /// Waits for the connection of a revoked login to close, and closes it through the log after [`CLOSE_WAIT`].
    ///
    /// The node that has the connection normally closes it, but its user directory may lag. Before cluster version 10, the
    /// log can stop the deliveries only by ending the session.
    async fn ensure_closed(&self, client_id: &str, owner: &Owner) -> Result<(), Failure> {
        let replica = self.sessions.replica();
        let is_old_connection = |session: &&state::Session| session.connection().is_some() && session.owner == *owner;
        let find = || {
            replica.read(|state| {
                state.session(client_id).filter(is_old_connection).map(|session| (session.handle(), session.identity()))
            })
        };
        if replica.until(CLOSE_WAIT, || find().is_none()).await {
            return Ok(());
        }
        replica.catch_up().await?;
        if !replica.has(Feature::Disconnects) {
            return self.sessions.end(client_id, false, |_| find().is_some()).await.map(drop);
        }
        let Some((handle, identity)) = find() else { return Ok(()) };
        match replica.propose_operation(Operation::Disconnect(handle), Some(identity)).await?.done().await {
            // Another node was faster.
            Ok(_) | Err(Failure::Refused(Refusal::Stale)) => Ok(()),
            Err(failure) => Err(failure),
        }
    }
}

/// The identity behind a session, without its rights.
pub(crate) fn unverified(client_id: &str, owner: &Owner) -> Identity {
    Identity { client_id: client_id.into(), username: owner.username.to_string(), address: None, principal: None }
}
