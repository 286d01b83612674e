//! Logins whose credentials another plugin verifies. They get a principal, so the ACL, the limits and client-id
//! ownership apply to them as to built-in users.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use ciqadamq_core::jwt::claims;
use ciqadamq_core::{
    DirectoryError, Principal, Revision, ServiceRefusal, USER_PROPERTIES_MAX, User, UserId, UserQuery, Username,
    host_key,
};
use serde_json::Value;
use tokio::time::timeout;

use super::{Judge, Login, Refusal};
use crate::config::ExternalUserid;

/// The longest wait for the other plugins.
const PLUGIN_WAIT: Duration = Duration::from_secs(30);
const PAGE_SIZE: usize = 256;

/// The response of the other plugins.
pub(crate) enum ExternalVerdict {
    Accepted {
        superuser: bool,
    },
    Refused,
    /// The login is refused, and its token has expired.
    Expired,
}

/// Why a check elsewhere has not accepted a password.
pub(super) enum CheckFailure {
    Wrong,
    /// An expired token is no guess, so it is not throttled.
    Expired,
    Unavailable,
}

impl From<ServiceRefusal> for CheckFailure {
    fn from(refusal: ServiceRefusal) -> Self {
        match refusal {
            ServiceRefusal::Denied => Self::Wrong,
            ServiceRefusal::Unavailable => Self::Unavailable,
        }
    }
}

impl Judge {
    /// Decides on a login that is not a built-in user's. `Ok(None)` accepts the client without a userid.
    ///
    /// `is_name_taken` says that a built-in user has the name, which leaves it only to a superuser.
    pub(crate) async fn decide_external(
        &self,
        login: &Login<'_>,
        is_name_taken: bool,
        plugins: impl Future<Output = ExternalVerdict>,
        is_foreign: impl AsyncFnOnce(&str, &str) -> bool,
    ) -> Result<Option<Arc<Principal>>, Refusal> {
        if login.user_properties > USER_PROPERTIES_MAX {
            return Err(Refusal::TooManyProperties);
        }
        let username = login.username.unwrap_or_default();
        let check = async {
            match plugins.await {
                ExternalVerdict::Accepted { superuser: false } if is_name_taken => Err(CheckFailure::Wrong),
                ExternalVerdict::Accepted { superuser } => Ok(superuser),
                ExternalVerdict::Refused => Err(CheckFailure::Wrong),
                ExternalVerdict::Expired => Err(CheckFailure::Expired),
            }
        };
        let superuser = self.ask(login, username, check, Refusal::External).await?;
        let userid = match &self.options.external_userid {
            None => return Ok(None),
            Some(ExternalUserid::Username) => UserId::new(username).ok(),
            Some(ExternalUserid::Claim(name)) => login.password.and_then(|token| claimed_userid(token, name)),
        };
        let Some(userid) = userid else {
            let needs_userid = self.rules.is_some() && !superuser;
            let detail = "the credentials are valid, but the userid does not have 1 to 64 of A-Za-z0-9_-";
            return if needs_userid { Err(login.refuse(Refusal::InvalidUserid, detail)) } else { Ok(None) };
        };
        if self.has_disabled_user(&userid).map_err(|_| Refusal::DirectoryUnavailable)? {
            return Err(Refusal::Disabled);
        }
        let revision = if superuser { Revision::EXTERNAL_SUPERUSER } else { Revision::EXTERNAL };
        let principal = principal(username, userid, login.client_id, login.tag, revision);
        self.authorize(principal, login, is_foreign).await.map(Some)
    }

    /// Has a password checked elsewhere, with throttling. `denial` is the refusal for a wrong one.
    pub(super) async fn ask<T>(
        &self,
        login: &Login<'_>,
        username: &str,
        check: impl Future<Output = Result<T, impl Into<CheckFailure>>>,
        denial: Refusal,
    ) -> Result<T, Refusal> {
        // No cache lets an external user past throttling, so a limit on the name alone would let anybody lock it out.
        let name = &username[..username.floor_char_boundary(Username::MAX)];
        let credentials = [username.as_bytes(), login.password.unwrap_or_default()];
        let permit = self.permit(&format!("{name}/{:?}", login.address.map(host_key)), login, &credentials).await?;
        match timeout(PLUGIN_WAIT, check).await.map(|checked| checked.map_err(Into::into)) {
            Ok(Ok(accepted)) => {
                permit.succeed();
                Ok(accepted)
            }
            Ok(Err(CheckFailure::Wrong)) => {
                permit.fail();
                Err(denial)
            }
            Ok(Err(CheckFailure::Expired)) => {
                permit.cancel();
                Err(login.refuse(denial, "the token has expired"))
            }
            Ok(Err(CheckFailure::Unavailable)) | Err(_) => {
                permit.cancel();
                Err(Refusal::Busy)
            }
        }
    }

    /// Whether any built-in user with this userid is disabled.
    pub(super) fn has_disabled_user(&self, userid: &UserId) -> Result<bool, DirectoryError> {
        Ok(self.find_user(userid, |user| user.disabled)?.is_some())
    }

    /// The first built-in user with this userid that is wanted.
    pub(super) fn find_user(
        &self,
        userid: &UserId,
        is_wanted: impl Fn(&User) -> bool,
    ) -> Result<Option<Arc<User>>, DirectoryError> {
        let mut query = UserQuery { userid: Some(userid.clone()), limit: PAGE_SIZE, ..UserQuery::default() };
        loop {
            let page = self.directory.list(&query)?;
            let found = page.users.into_iter().find(|user| is_wanted(user));
            if found.is_some() || page.next.is_none() {
                return Ok(found);
            }
            query.after = page.next;
        }
    }
}

/// Uses only what is stored with a session, so every node rebuilds the same principal without asking the plugin.
pub(super) fn principal(username: &str, userid: UserId, client_id: &str, tag: u64, login: Revision) -> Principal {
    Principal::new(username, userid, client_id, tag, login, login == Revision::EXTERNAL_SUPERUSER, false)
}

/// Whether a credential is a token whose `exp` has passed. The token may be forged.
pub(crate) fn has_expired(token: &[u8]) -> bool {
    let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs_f64();
    claims(token).and_then(|claims| claims["exp"].as_f64()).is_some_and(|expires_at| expires_at <= now)
}

/// Reads a claim of a token that has been verified.
fn claimed_userid(token: &[u8], name: &str) -> Option<UserId> {
    match claims(token)?.get(name)? {
        Value::String(text) => UserId::new(text).ok(),
        Value::Number(number) => UserId::new(&number.as_u64()?.to_string()).ok(),
        _ => None,
    }
}
