//! Finds the userids that belong to the backend.

use std::collections::BTreeMap;

use ciqadamq_core::{UserId, UserQuery};
use ciqadamq_session_state::Session;

use super::{Owners, PAGE};
use crate::base::failure::Failure;

/// The most bans whose users are read for one list of problems.
const BANS_READ_MAX: usize = 10_000;

impl Owners {
    /// Whether a userid has a backend's user, or a session whose latest login was trusted.
    pub(crate) fn is_backend_userid(&self, userid: &UserId) -> Result<bool, Failure> {
        let replica = self.sessions.replica();
        let has_session = replica.read(|state| state.sessions_with_userid(userid.as_str()).any(Session::is_trusted));
        Ok(has_session || self.backend_user(userid)?.is_some())
    }

    /// The banned userids that have a backend's user, each with that user's name. It leaves out those that the user
    /// directory cannot tell.
    pub(crate) async fn banned_backends(&self) -> BTreeMap<UserId, String> {
        let settings = self.env.settings();
        let named = settings.trusted_usernames().filter_map(|name| self.find_account(name).ok().flatten());
        let mut banned: Vec<_> =
            named.map(|user| user.userid.clone()).filter(|userid| self.is_banned(userid.as_str())).collect();
        self.sessions.replica().read(|state| {
            banned.extend(state.bans_after("").take(BANS_READ_MAX).filter_map(|userid| UserId::new(userid).ok()));
        });
        let mut found = BTreeMap::new();
        for userid in banned {
            tokio::task::consume_budget().await;
            if let Ok(Some(username)) = self.backend_user(&userid) {
                found.insert(userid, username);
            }
        }
        found
    }

    /// The name of the first backend's user with this userid.
    pub(crate) fn backend_user(&self, userid: &UserId) -> Result<Option<String>, Failure> {
        let Some(directory) = &self.directory else { return Ok(None) };
        let settings = self.env.settings();
        let mut query = UserQuery { userid: Some(userid.clone()), limit: PAGE, ..UserQuery::default() };
        loop {
            let page = directory.list(&query).map_err(Failure::other)?;
            let found = page.users.iter().find(|user| settings.is_backend_user(user));
            if found.is_some() || page.next.is_none() {
                return Ok(found.map(|user| user.username.to_string()));
            }
            query.after = page.next;
        }
    }
}
