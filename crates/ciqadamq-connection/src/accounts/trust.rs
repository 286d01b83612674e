//! Which logins are the backend's. They have no account, and their groups and queues drop nothing.

use std::collections::BTreeSet;

use super::Accounts;
use crate::env::AMQP_LISTENER;
use crate::login::attach::Login;

/// The settings for [`crate::Connections::set_account_options`].
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct AccountOptions {
    /// The user names that belong to the backend although they are no superusers.
    pub trusted_users: BTreeSet<String>,
    /// Whether an ACL restricts AMQP clients. Without one, each of them may delete every queue.
    pub has_acl: bool,
    /// The publish rate that the copies of a user's messages count against. 0 means no limit.
    pub messages_per_sec: u32,
}

impl Accounts {
    /// A built-in user's AMQP login that may delete every queue is trusted, because that gives it no further power over
    /// others. The broker cannot tell that of a login whose rights another plugin or a service decides.
    pub(crate) fn is_trusted(&self, login: &Login) -> bool {
        let options = self.options.get();
        let id = login.info.id();
        let is_named = |name: &str| options.is_some_and(|options| options.trusted_users.contains(name));
        if login.is_superuser || id.username.as_deref().is_some_and(is_named) {
            return true;
        }
        let Some(principal) = login.principal.as_deref() else { return false };
        let may_delete_every_queue = || {
            options.is_none_or(|options| !options.has_acl)
                || principal.permissions().is_some_and(|permissions| permissions.may_configure_all())
        };
        let is_built_in_amqp = id.lid == AMQP_LISTENER && !principal.login.is_external();
        principal.subject().superuser || is_built_in_amqp && may_delete_every_queue()
    }
}
