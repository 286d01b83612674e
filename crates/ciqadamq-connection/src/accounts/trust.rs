//! Which logins are the backend's. They have no account, and their groups and queues drop nothing.

use std::collections::BTreeSet;

use ciqadamq_core::{Permissions, ResourceAccess};

use super::Accounts;
use crate::env::AMQP_LISTENER;
use crate::login::attach::Login;

/// Names that have nothing in common. A regex that allows them all is taken to allow any name.
const UNRELATED_NAMES: [&str; 3] = ["q", "Z9.x-y_z", "0:~"];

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
    /// An AMQP login that may delete every queue is trusted, because that gives it no further power over others. So is one
    /// whose rights another plugin or a service decides.
    pub(crate) fn is_trusted(&self, login: &Login) -> bool {
        let options = self.options.get();
        let is_amqp = login.info.id().lid == AMQP_LISTENER;
        let Some(principal) = login.principal.as_deref() else { return login.is_superuser || is_amqp };
        let is_named = options.is_some_and(|options| options.trusted_users.contains(&principal.username));
        let may_delete_every_queue = || {
            options.is_none_or(|options| !options.has_acl)
                || principal.service().is_some()
                || principal.permissions().is_some_and(|permissions| may_configure_all(&permissions))
        };
        login.is_superuser || principal.subject().superuser || is_named || is_amqp && may_delete_every_queue()
    }
}

fn may_configure_all(permissions: &Permissions) -> bool {
    UNRELATED_NAMES.iter().all(|name| permissions.resource(ResourceAccess::Configure, name).allowed)
}
