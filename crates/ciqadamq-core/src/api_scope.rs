//! The rights of the REST API's named tokens.

use std::fmt;

/// Precedes the name of a named token in the field `by` of audit events. No other caller's name starts with it.
pub const NAMED_TOKEN_PREFIX: &str = "token:";

/// A set of requests that a token may make.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ApiScope {
    /// Requests that change nothing, and reveal no payload, hash or backup.
    Read,
    /// Publishing, except to the broker's own topics.
    Publish,
    /// Managing the users that have no special rights.
    Users,
    /// Taking backups and exporting password hashes.
    Backup,
    /// Every request of an operator. It includes the other scopes.
    Admin,
}

impl ApiScope {
    /// All scopes.
    pub const ALL: &[Self] = &[Self::Read, Self::Publish, Self::Users, Self::Backup, Self::Admin];

    /// The name in the configuration and the API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Publish => "publish",
            Self::Users => "users",
            Self::Backup => "backup",
            Self::Admin => "admin",
        }
    }
}

impl fmt::Display for ApiScope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
