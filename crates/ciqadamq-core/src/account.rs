//! A user in memory: the stored record, with its permissions and its kept sessions as values of their own.

use std::fmt;
use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use crate::credentials::Credentials;
use crate::{Permissions, Profile, Revision, User, kept};

/// One revision of a user, as logins and ACL checks need it. It dereferences to the stored record.
///
/// Clones are cheap and share the profile. It is parsed once, when it is first needed, so a user who never logs in
/// takes no memory for it.
#[derive(Clone)]
pub struct Account {
    record: Arc<User>,
    /// The revision of the oldest login whose stored session is kept.
    kept_from: Revision,
    /// `None` for a native user.
    profile: Option<Arc<LazyProfile>>,
}

/// The inner `Arc` keeps the unfilled cell small, and lets sessions outlive the account.
type LazyProfile = OnceLock<Arc<Profile>>;

impl Account {
    /// Splits a stored record.
    pub fn new(record: Arc<User>) -> Self {
        let credentials = Credentials::split(&record.password);
        let kept_from = kept::oldest_kept_login(&record, &credentials);
        let profile = credentials.profile.is_some().then(Arc::default);
        Self { record, kept_from, profile }
    }

    /// The record as it is stored.
    pub fn record(&self) -> &Arc<User> {
        &self.record
    }

    /// Whether the configured ACL applies to the user, because it has no profile.
    pub fn is_native(&self) -> bool {
        self.profile.is_none()
    }

    /// The rights of a RabbitMQ user. `None` for a native user. An unreadable profile allows nothing.
    pub fn profile(&self) -> Option<&Arc<Profile>> {
        let parse = || self.record.password.profile().unwrap_or_default().into_shared();
        Some(self.profile.as_ref()?.get_or_init(parse))
    }

    /// The profile for the use of one session. `None` for a native user.
    pub fn permissions(&self) -> Option<Permissions> {
        self.profile().cloned().map(Permissions::new)
    }

    /// Whether the stored session of a login is kept. See [`User::keeps_session`].
    pub fn keeps_session(&self, login: Revision) -> bool {
        kept::keeps_session(&self.record, self.kept_from, login)
    }
}

impl Deref for Account {
    type Target = User;

    fn deref(&self) -> &User {
        &self.record
    }
}

impl fmt::Debug for Account {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Account").field(&self.record).finish()
    }
}
