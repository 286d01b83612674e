//! The contract with a service outside the broker that checks passwords, and then every action of its users.
//!
//! The service replaces the configured ACL for such a *service user*, which has no record in the directory unless
//! [`AuthBackends`] passes imported users to the service.

use std::fmt::Debug;
use std::net::IpAddr;
use std::sync::Arc;

use async_trait::async_trait;
use thiserror::Error;

use crate::permissions::is_system;
use crate::{
    AccessRules, Account, FilterPrefix, PublishRefusal, ResourceAccess, Subject, SubscribeRefusal, names_event,
};

/// How the broker and the service share the checks, like RabbitMQ's `auth_backends`.
///
/// The broker alone checks native users and superusers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum AuthBackends {
    /// The broker checks imported users, and the service all unknown names.
    #[default]
    InternalThenService,
    /// The service checks imported users and unknown names.
    Service,
    /// Only imported users log in. The broker checks their passwords, and the service their permissions.
    ServicePermissions,
    /// Only imported users log in. The service checks their passwords, and the broker their permissions.
    ServicePasswords,
}

impl AuthBackends {
    /// Whether the service decides on names that are not in the directory.
    pub fn delegates_unknown_names(self) -> bool {
        matches!(self, Self::InternalThenService | Self::Service)
    }

    /// Whether the service replaces this user's stored password.
    pub fn delegates_password(self, user: &Account) -> bool {
        matches!(self, Self::Service | Self::ServicePasswords) && can_be_delegated(user)
    }

    /// Whether the service replaces this user's stored permissions.
    pub fn delegates_permissions(self, user: &Account) -> bool {
        matches!(self, Self::Service | Self::ServicePermissions) && can_be_delegated(user)
    }
}

fn can_be_delegated(user: &Account) -> bool {
    !user.is_native() && !user.superuser
}

/// Checks the passwords of names that are not in the directory.
#[async_trait]
pub trait LoginService: Send + Sync {
    /// Checks a password. `client_id` is `None` for an AMQP connection. The wait has a limit.
    async fn log_in(
        &self,
        username: &str,
        password: &[u8],
        client_id: Option<&str>,
    ) -> Result<Arc<dyn ServiceRights>, ServiceRefusal>;

    /// Returns the rights of a user whom the broker has authenticated, and whose stored tags are `tags`.
    /// An anonymous login has no password.
    async fn authorize(
        &self,
        username: &str,
        password: Option<&[u8]>,
        client_id: Option<&str>,
        tags: &[String],
    ) -> Result<Arc<dyn ServiceRights>, ServiceRefusal>;
}

/// The rights of one login.
#[async_trait]
pub trait ServiceRights: Debug + Send + Sync {
    /// Asks the service, or repeats a recent response that it gave for this login. The wait has a limit.
    async fn check(&self, action: ServiceAction<'_>) -> Result<(), ServiceRefusal>;

    /// How many checks this login may start at once now, without making other clients wait for the service.
    fn concurrent_checks(&self) -> usize {
        1
    }
}

/// What a service user wants to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServiceAction<'a> {
    /// Connect from this address.
    Connect(Option<IpAddr>),
    /// Publish to this Topic Name.
    Publish(&'a str),
    /// Have a subscription.
    Subscribe {
        /// The prefix of the filter, such as `$share/group/`.
        prefix: Option<FilterPrefix<'a>>,
        /// The Topic Filter without the prefix.
        filter: &'a str,
        /// The maximum QoS.
        qos: u8,
    },
    /// Discard the offline session that another user has left under the login's Client Identifier.
    ReplaceSession,
    /// Use the AMQP queue of this name.
    Queue(ResourceAccess, &'a str),
    /// Use the AMQP exchange of this name.
    Exchange(ResourceAccess, &'a str),
    /// Use a key on a topic exchange. The right to the exchange is a separate action.
    Key {
        /// `Write` for a routing key, and `Read` for a binding key.
        access: ResourceAccess,
        /// The exchange's name.
        exchange: &'a str,
        /// The key.
        key: &'a str,
    },
}

/// Why a login or an action of a service user is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum ServiceRefusal {
    /// The service has denied it.
    #[error("access refused by the authentication service")]
    Denied,
    /// The service has given no verdict. Nothing may be discarded because of this, and the client should try again.
    #[error("the authentication service is unavailable")]
    Unavailable,
}

/// The rights of a principal that was rebuilt from a stored session. Only a login can ask the service.
#[derive(Debug)]
pub(crate) struct NoLogin;

#[async_trait]
impl ServiceRights for NoLogin {
    async fn check(&self, _: ServiceAction<'_>) -> Result<(), ServiceRefusal> {
        Err(ServiceRefusal::Unavailable)
    }
}

impl AccessRules {
    /// Refuses the Topic Names that neither a service nor a user's own permissions can allow. It allows nothing itself.
    pub fn screen_topic(&self, subject: &Subject<'_>, topic: &str) -> Result<(), PublishRefusal> {
        self.may_publish(&Subject { superuser: true, ..*subject }, topic)?;
        if is_system(topic) || names_event(topic) { Err(PublishRefusal::NotGranted) } else { Ok(()) }
    }

    /// Like [`Self::screen_topic`], for Topic Filters.
    pub fn screen_filter(
        &self,
        subject: &Subject<'_>,
        prefix: Option<FilterPrefix<'_>>,
        filter: &str,
    ) -> Result<(), SubscribeRefusal> {
        self.may_subscribe_split(&Subject { superuser: true, ..*subject }, prefix, filter)?;
        if is_system(filter) { Err(SubscribeRefusal::Reserved) } else { Ok(()) }
    }
}
