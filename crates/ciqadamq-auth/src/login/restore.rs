//! Principals for the sessions that a stock rmqtt server restores.

use std::sync::Arc;

use ciqadamq_core::{DirectoryError, Principal, Principals, Revision, UserId};

use super::{Judge, external};

impl Judge {
    /// Rebuilds the principal of a stored session and adds it to `principals`. `None` if the login is revoked.
    pub fn restore(
        &self,
        principals: &Principals,
        client_id: &str,
        tag: u64,
        username: &str,
        userid: &str,
        login: Revision,
    ) -> Result<Option<Arc<Principal>>, DirectoryError> {
        let principal = if login.is_external() {
            let Ok(userid) = UserId::new(userid) else { return Ok(None) };
            external::principal(username, userid, client_id, tag, login)
        } else {
            let user = self.user(username)?.filter(|user| user.userid.as_str() == userid && user.admits(login));
            let Some(user) = user else { return Ok(None) };
            Principal::new(username, user.userid.clone(), client_id, tag, login, user.superuser, user.admin)
                .with_account(&user)
        };
        let principal = Arc::new(principal);
        // Insert first, then confirm: a concurrent change of the user either finds the principal or is seen here.
        principals.insert(principal.clone());
        let is_valid = self.confirm(&principal);
        if !matches!(is_valid, Ok(true)) {
            principals.remove(client_id, tag);
        }
        Ok(is_valid?.then_some(principal))
    }
}
