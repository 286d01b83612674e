//! The contract between the plugin that authenticates clients and the plugin that runs their sessions.
//!
//! rmqtt's authentication hook returns only allow or deny. These traits carry the remaining information: who logged in,
//! and who may have which session.

use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::net::SocketAddr;
use std::sync::Arc;

use async_trait::async_trait;

use crate::{Account, FilterPrefix, Principal, ServiceRefusal};

/// rmqtt's listener id of an AMQP connection, whose login is otherwise that of an MQTT 5 client.
pub const AMQP_LISTENER: u16 = 3;

/// The client behind a login or a session.
#[derive(Debug, Clone)]
pub struct Identity {
    /// The Client Identifier.
    pub client_id: String,
    /// Empty if the client sent none.
    pub username: String,
    /// The client's address, for the audit log.
    pub address: Option<SocketAddr>,
    /// `None` if the login has no userid.
    pub principal: Option<Arc<Principal>>,
}

/// The part of an authentication result that rmqtt's hook cannot express.
#[derive(Debug)]
pub enum LoginVerdict {
    /// A built-in user, or an external user with a userid, has logged in.
    Accepted(Arc<Principal>),
    /// The credentials could not be checked. The client should try again.
    Unavailable,
    /// The CONNECT exceeds a limit.
    QuotaExceeded,
}

/// What a login may do with the session that has its Client Identifier.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Claim {
    /// The login may resume the session, or end it with Clean Start.
    Resume,
    /// The login gets an empty session in its place, because the old one may hold messages that this login may not
    /// read.
    Replace,
    /// The login is refused, because the session belongs to another person.
    Refuse,
}

/// Decides who may have a session.
#[async_trait]
pub trait Admission: Send + Sync {
    /// The user name under which a login's session is listed and stored: `user` for RabbitMQ's `vhost:user`.
    fn username_of<'a>(&self, login_name: &'a str) -> &'a str;

    /// The user name that a password implies, as an identity provider's token can. The caller puts it in the place of the
    /// client's before it makes any other use of the login.
    fn implied_username(&self, password: &[u8]) -> Option<String>;

    /// The user as whom an MQTT client without a user name and a password acts. `None` if there is none.
    fn anonymous_user(&self) -> Option<&str>;

    /// Whether an MQTT client acts as [`Self::anonymous_user`] although it has sent a user name or a password. The caller then
    /// removes both before the authentication hooks.
    async fn ignores_credentials(&self, username: Option<&str>, password: Option<&[u8]>) -> bool;

    /// Reports that the client of a login in progress has closed its connection. See [`login_tag`].
    fn abandon(&self, tag: u64);

    /// Why a login was refused, if its Reason Code does not say enough. Call it before [`Self::take_verdict`].
    fn refusal_detail(&self, tag: u64) -> Option<String>;

    /// Removes the record of a login. Call it once after the authentication hooks, whatever their result.
    fn take_verdict(&self, tag: u64) -> Option<LoginVerdict>;

    /// Decides on a takeover. The caller holds the lock of the Client Identifier.
    fn claim(&self, login: &Identity, owner: &Identity) -> Claim;

    /// Updates a principal from the user directory. `false` if it is revoked, or if the directory is unavailable.
    fn confirm(&self, principal: &Principal) -> bool;

    /// Counts and audits the revocation of an offline session.
    fn report_revoked(&self, username: &str, client_id: &str);

    /// Whether the ACL still allows a stored subscription.
    fn may_keep(&self, owner: &Identity, prefix: Option<FilterPrefix<'_>>, filter: &str) -> bool;

    /// Asks the [`crate::LoginService`] whether its user may keep a subscription of the session that it resumes.
    async fn confirm_subscription(
        &self,
        login: &Identity,
        prefix: Option<FilterPrefix<'_>>,
        filter: &str,
        qos: u8,
    ) -> Result<(), ServiceRefusal>;

    /// Whether the ACL allows this user to publish to a topic, from a client with this Client Identifier.
    fn may_publish(&self, account: &Account, client_id: &str, topic: &str) -> bool;

    /// Whether the ACL allows a login to name this Response Topic.
    async fn check_response_topic(&self, principal: &Principal, topic: &str) -> Result<(), ServiceRefusal>;

    /// Whether the ACL would allow a subscription to exactly this topic.
    fn may_read(&self, principal: &Principal, topic: &str) -> bool;
}

/// The sessions of a node, as authentication needs them.
#[async_trait]
pub trait SessionOwners: Send + Sync {
    /// The owner of a Client Identifier. A session that has expired or is revoked has none.
    fn owner(&self, client_id: &str) -> Option<Identity>;

    /// The Client Identifiers of a built-in user's open connections.
    fn online_clients(&self, username: &str) -> Vec<String>;

    /// Waits briefly for the end of a clean session, whose DISCONNECT may not have been read yet.
    async fn wait_if_ending(&self, client_id: &str);

    /// Ends the session, without its Will, if its principal is revoked. `false` means that the caller must try again.
    async fn end_if_revoked(&self, client_id: &str) -> bool;
}

/// Identifies a login by the id of its connection. See [`Principal::tag`].
pub fn login_tag(connection: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    connection.hash(&mut hasher);
    hasher.finish()
}
