//! What an operator does to a person: a logout, a ban or an erasure of a userid, whatever its kind of login.

use async_trait::async_trait;

use crate::{OperationError, Page, RecentLogins, SharedGroup, UserId};

/// The userids of the whole cluster. A userid needs no built-in user.
///
/// A query reads this node's replica. A change returns when it is durable and complete on every node that has a lease, and
/// may be repeated. It fails before cluster version 7.
#[async_trait]
pub trait Userids: Send + Sync {
    /// The state of a userid, which need not be known.
    fn userid_status(&self, userid: &str) -> UseridStatus;

    /// Whether a userid is banned.
    fn is_banned(&self, userid: &str) -> bool {
        self.userid_status(userid).banned_at.is_some()
    }

    /// The recent clients and refused logins of a userid. Unlike the other queries, this one asks all nodes.
    async fn recent_logins(&self, userid: &UserId) -> Result<RecentLogins, OperationError>;

    /// A page of the banned userids that sort after `after`.
    fn banned_userids(&self, after: &str, limit: usize) -> Page<UseridStatus>;

    /// Up to `limit` undeclared groups that would end with the sessions of a userid.
    fn groups_ending_with_userid(&self, userid: &str, limit: usize) -> Vec<SharedGroup>;

    /// The work queues that still have messages from a userid, each as `NAME/FILTER` with their number.
    fn queues_with_sender(&self, userid: &str) -> Vec<(String, usize)>;

    /// The latest login of an external user who has a session. The session with `client_id` takes precedence.
    fn external_login(&self, username: &str, client_id: &str) -> Option<ExternalLogin>;

    /// Ends the sessions without their Wills, and refuses the tokens that were issued until now.
    async fn log_out(&self, userid: &UserId) -> Result<(), OperationError>;

    /// Admits the tokens that the logouts until now have refused. A ban stays.
    async fn clear_logout(&self, userid: &UserId) -> Result<(), OperationError>;

    /// Logs the userid out and refuses all its logins, or ends that ban.
    async fn set_banned(&self, userid: &UserId, is_banned: bool) -> Result<(), OperationError>;

    /// Logs the userid out. Removes its presence, its retained and delayed messages, and the Retained Messages on its own
    /// topics that none of `shared_filters` matches. The caller deletes its built-in users.
    async fn erase(&self, userid: &UserId, shared_filters: &[String]) -> Result<(), OperationError>;
}

/// The state of a userid. Times are Unix milliseconds.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UseridStatus {
    /// The userid.
    pub userid: String,
    /// The start of its ban, if it is banned.
    pub banned_at: Option<i64>,
    /// Its latest logout, unless that was cleared. A ban and an erasure count as one.
    pub logged_out_at: Option<i64>,
    /// Whether the latest login of one of its sessions was a superuser's, or trusted.
    pub has_trusted_session: bool,
    /// Whether this node keeps bans and logouts only in memory.
    pub is_in_memory: bool,
}

/// The rights of a user whom another plugin or a service has authenticated.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ExternalLogin {
    /// The userid.
    pub userid: String,
    /// The user is exempt from the ACL.
    pub superuser: bool,
    /// A [`crate::LoginService`] decides on the user's actions in place of the ACL.
    pub is_service_user: bool,
}
