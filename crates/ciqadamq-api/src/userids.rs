//! Logouts, bans and recent logins of userids.

use ciqadamq_core::UseridStatus;
use salvo::oapi::ToSchema;
use serde::{Deserialize, Serialize};

use crate::FailedLogin;

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = UseridView))]
pub struct UseridView {
    pub userid: String,
    /// whether it is banned
    pub disabled: bool,
    /// the start of the ban, in Unix milliseconds; null without a ban
    #[salvo(schema(required))]
    pub disabled_at: Option<i64>,
    /// the latest logout, ban or erasure, in Unix milliseconds; a token must be from a later second; null once it is cleared
    #[salvo(schema(required))]
    pub logged_out_at: Option<i64>,
}

/// The state of a userid, and what its operator should know.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = UseridDetails))]
pub struct UseridDetails {
    #[serde(flatten)]
    pub state: UseridView,
    /// left out if there are none
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<UseridWarning>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = UseridWarning))]
pub struct UseridWarning {
    /// `login_name`, `in_memory`, `logged_out` or `waiting_messages`
    pub kind: String,
    pub message: String,
}

impl UseridWarning {
    /// The userid is also the name of a login that has another userid.
    pub const LOGIN_NAME: &str = "login_name";
    /// A restart ends the ban and the logout.
    pub const IN_MEMORY: &str = "in_memory";
    /// The logout outlasts the lifted ban.
    pub const LOGGED_OUT: &str = "logged_out";
    /// A work queue still has messages from a userid that is banned or logged out.
    pub const WAITING_MESSAGES: &str = "waiting_messages";
}

#[derive(Debug, Serialize, ToSchema)]
#[salvo(schema(name = ChangeUserid))]
pub struct ChangeUserid {
    /// true bans the userid, and false lifts the ban
    pub disabled: bool,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = BanList))]
pub struct BanList {
    /// sorted by userid
    pub bans: Vec<UseridView>,
    /// the value of `after` for the next page, if there is one
    #[serde(skip_serializing_if = "Option::is_none")]
    #[salvo(schema(value_type = String, required = false))]
    pub next: Option<String>,
}

impl From<UseridStatus> for UseridView {
    fn from(UseridStatus { userid, banned_at, logged_out_at, .. }: UseridStatus) -> Self {
        Self { userid, disabled: banned_at.is_some(), disabled_at: banned_at, logged_out_at }
    }
}

/// What the nodes remember of a userid's logins since its last logout, ban or erasure.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = RecentLogins))]
pub struct RecentLogins {
    /// up to 10: the connected ones, and then those that have left last
    pub clients: Vec<RecentClient>,
    /// the last 10 different ones, newest first
    pub refused_logins: Vec<RefusedLogin>,
    /// nodes whose records are missing from this response, in whole or in part
    pub unreachable_nodes: Vec<u64>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = RecentClient))]
pub struct RecentClient {
    /// the first 128 bytes of the client id
    pub clientid: String,
    pub username: String,
    pub online: bool,
    /// when it connected if it is online, and otherwise when it left, in Unix milliseconds
    pub since: i64,
    /// why it left, as in a diagnosis; null if it is online, or no node remembers
    #[salvo(schema(required))]
    pub disconnect_code: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = RefusedLogin))]
pub struct RefusedLogin {
    /// null if one of the clients has sent a name that is not this userid's, because that may be a password
    #[salvo(schema(required))]
    pub username: Option<String>,
    #[serde(flatten)]
    pub login: FailedLogin,
}

impl From<ciqadamq_core::RecentLogins> for RecentLogins {
    fn from(found: ciqadamq_core::RecentLogins) -> Self {
        let client = |client: ciqadamq_core::RecentClient| RecentClient {
            clientid: client.client_id,
            username: client.username,
            online: client.is_online,
            since: client.at,
            disconnect_code: client.disconnect_code,
        };
        let refusal = |ciqadamq_core::RefusedLogin { username, login }| RefusedLogin { username, login: login.into() };
        Self {
            clients: found.clients.into_iter().map(client).collect(),
            refused_logins: found.refused.into_iter().map(refusal).collect(),
            unreachable_nodes: found.unreachable,
        }
    }
}
