//! Logouts and bans of userids.

use ciqadamq_core::UseridStatus;
use salvo::oapi::ToSchema;
use serde::{Deserialize, Serialize};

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
