//! MQTT clients without credentials, which act as one built-in user and never as a superuser.
//!
//! A stored session does not say whether its login had a password. A promotion therefore revokes all earlier logins of
//! that user.

use ciqadamq_core::{Account, Principal};
use tracing::warn;

use super::{Judge, Login, Refusal};

impl Judge {
    /// Whether a client with these credentials counts as one without any.
    pub(crate) async fn ignores_credentials(&self, username: Option<&str>, password: Option<&[u8]>) -> bool {
        let name = username.unwrap_or_default();
        if self.anonymous_user().is_none() {
            return false;
        }
        if name.is_empty() && password.is_none_or(<[u8]>::is_empty) {
            return true;
        }
        // If the directory is unavailable, the login goes on with its credentials and reports that.
        self.options.accepts_unknown_names && self.is_unknown(name).await == Ok(true)
    }

    /// A quorum confirms the answer, because this node may not know a new user yet.
    async fn is_unknown(&self, login_name: &str) -> Result<bool, Refusal> {
        let seen = self.revision();
        let (_, username) = self.split_vhost(login_name)?;
        let (_, user) = self.look_up(username).await?;
        Ok(user.is_none() && !self.has_changed_since(login_name, seen).await?)
    }

    pub(crate) fn anonymous_user(&self) -> Option<&str> {
        self.options.anonymous_user.as_deref()
    }

    pub(crate) fn is_anonymous_user(&self, user: &Account) -> bool {
        self.anonymous_user() == Some(user.username.as_str())
    }

    /// The user as whom this login acts, if it is anonymous and that is allowed.
    pub(crate) fn stand_in_for(&self, login: &Login<'_>) -> Option<&str> {
        self.anonymous_user().filter(|_| login.username.is_none() && login.password.is_none())
    }

    pub(super) async fn enter_anonymously(&self, login: &Login<'_>, username: &str) -> Result<Principal, Refusal> {
        if login.client_id.contains('\0') {
            return Err(Refusal::InvalidClientId);
        }
        let (revision, user) = self.look_up(username).await?;
        let Some(user) = user.filter(|user| !user.superuser) else {
            if let Some(suppressed) = self.faults.spend() {
                warn!(username, suppressed, "auth.anonymous_user must name an existing user who is no superuser");
            }
            return Err(Refusal::UnknownUser);
        };
        self.enter(&user, revision, login, None, None).await
    }

    /// Whether a login may have been anonymous, and its user is now a superuser.
    pub(super) fn predates_promotion(&self, principal: &Principal, user: &Account) -> bool {
        user.superuser && principal.login < user.revision && self.is_anonymous_user(user)
    }
}
