//! Why a secret could not be read. Errors never quote a server's response, which may contain the secret.

use std::path::{Path, PathBuf};
use std::time::Duration;

use thiserror::Error;

use crate::headers::NOT_HEADERS;
use crate::value::BadValue;

/// The texts of [`ReadError::Nonsense`] for a mount that has the other version of the KV engine.
pub(crate) const NOT_KV_1: &str = "from KV version 1, because the mount has version 2";
pub(crate) const NOT_KV_2: &str = "from KV version 2, because the mount has version 1";
/// The same for a version of a secret that is older than one that was read before.
pub(crate) const NOT_CURRENT: &str = "current, because a later version was read before";
/// The same for the error of a HashiCorp Vault or OpenBao that was taken for a hyperion-vault.
pub(crate) const NOT_HYPERION: &str = "hyperion-vault's, but looks like that of HashiCorp Vault or OpenBao";
/// The same for the response of a TLS listener to plain HTTP.
pub(crate) const NOT_PLAIN_HTTP: &str = "from its API, because the port expects TLS";
/// The same for a value that no library of Standard Webhooks would take.
pub(crate) const NOT_WEBHOOK_SECRET: &str = "a webhook secret, which has one or two values of 24 to 64 bytes in base64";

/// Why a source gave no value. Completes the sentence "SOURCE ...".
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ReadError {
    /// The connection failed or broke.
    #[error("cannot be reached: {0}")]
    Unreachable(String),
    /// The response was not complete in time.
    #[error("did not respond within {} s", .0.as_secs_f32())]
    Timeout(Duration),
    /// Status 503.
    #[error("is sealed or not in service (503)")]
    Sealed,
    /// Status 403.
    #[error("denied access (403)")]
    Forbidden,
    /// The source refused this node's own credential.
    #[error("refused the login: {0}")]
    Login(&'static str),
    /// No request was sent, because the vault refused the same one recently.
    #[error("{cause}; to avoid a lockout, the next attempt is in {secs} s{}", retry_hint(.file.as_deref()))]
    Paused {
        /// The refusal.
        cause: Box<ReadError>,
        /// The remaining time.
        secs: u64,
        /// The file that records the pause.
        file: Option<PathBuf>,
    },
    /// hyperion-vault's 429.
    #[error("has locked out this address after repeated refusals (429)")]
    LockedOut,
    /// Status 429.
    #[error("is rate-limiting this node (429)")]
    RateLimited {
        /// The wait that the server requested.
        retry_after: Option<Duration>,
    },
    /// Any other status.
    #[error("responded with status {0}")]
    Status(u16),
    /// A redirect to another host.
    #[error("redirects to another host")]
    Redirect,
    /// Nothing is mounted at the configured path.
    #[error("has no KV engine at the configured mount")]
    NoMount,
    /// The response is larger than any secret needs.
    #[error("sent a response of more than {0} bytes")]
    TooLarge(usize),
    /// The response does not match the source's API, or an HTTP group's secret has the wrong format.
    #[error("{} that is not {}", describe_nonsense(.0), .0)]
    Nonsense(&'static str),
    /// The source returned an unusable value.
    #[error("returned an invalid value: {0}")]
    Value(#[from] BadValue),
    /// A local file cannot be read.
    #[error("cannot be used: {0}")]
    File(String),
}

impl ReadError {
    /// A label for metrics, from a small fixed set.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Unreachable(_) => "unreachable",
            Self::Timeout(_) => "timeout",
            Self::Sealed => "sealed",
            Self::Forbidden | Self::Login(_) => "forbidden",
            Self::Paused { cause, .. } => cause.kind(),
            Self::RateLimited { .. } | Self::LockedOut => "rate_limited",
            Self::Status(_) | Self::Redirect | Self::NoMount => "refused",
            Self::TooLarge(_) | Self::Nonsense(_) | Self::Value(_) => "nonsense",
            Self::File(_) => "file",
        }
    }

    /// What the operator can do about it.
    pub fn remedy(&self) -> &'static str {
        match self {
            Self::Unreachable(_) | Self::Timeout(_) => "start it, or correct its address (VAULT_ADDR)",
            Self::Sealed => "unseal it",
            Self::Paused { cause, .. } => cause.remedy(),
            Self::LockedOut => {
                "check the vault's VAULT_ALLOWED_IPS, then wait for the lockout to end (15 minutes by default)"
            }
            Self::Forbidden => {
                "add this node's address to hyperion-vault's VAULT_ALLOWED_IPS, or grant read access in the token's \
             policy"
            }
            Self::Login(_) => "give the node a valid token or role",
            Self::RateLimited { .. } => "wait, or raise the rate limit for this node",
            Self::Status(_) => "check its log and its address (VAULT_ADDR)",
            Self::Redirect => "set the address of the active server itself (VAULT_ADDR)",
            Self::NoMount => "correct secrets.vault.mount",
            Self::Nonsense(NOT_KV_1) => "set secrets.vault.kv_version = 2",
            Self::Nonsense(NOT_KV_2) => "set secrets.vault.kv_version = 1",
            Self::Nonsense(NOT_CURRENT) => "check its replication; restart this node if the older version is right",
            Self::Nonsense(NOT_HYPERION) => "set secrets.provider = \"vault\" (SECRETS_PROVIDER)",
            Self::Nonsense(NOT_PLAIN_HTTP) => "start its address (VAULT_ADDR) with https://",
            Self::Nonsense(NOT_WEBHOOK_SECRET) => "store a random value (echo whsec_$(openssl rand -base64 32))",
            Self::Nonsense(expected) if expected.starts_with(NOT_HEADERS) => {
                "store one line `Name: value` for each header"
            }
            Self::TooLarge(_) | Self::Nonsense(_) => "check that VAULT_ADDR points to the vault",
            Self::Value(_) => "store a random value (openssl rand -hex 32)",
            Self::File(_) => "correct the file",
        }
    }
}

fn describe_nonsense(expected: &str) -> &'static str {
    let is_about_value = expected == NOT_WEBHOOK_SECRET || expected.starts_with(NOT_HEADERS);
    if is_about_value { "has a value" } else { "sent a response" }
}

fn retry_hint(file: Option<&Path>) -> String {
    file.map(|file| format!(" (delete `{}` to retry now)", file.display())).unwrap_or_default()
}
