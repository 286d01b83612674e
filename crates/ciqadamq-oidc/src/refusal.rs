//! Why a token is refused. No text has a token or its signature.

use std::fmt;
use std::time::{Duration, UNIX_EPOCH};

use ciqadamq_core::excerpt;
use serde_json::Value;
use thiserror::Error;

use crate::claims::CLOCK_LEEWAY;

/// The text goes to the audit log and the console.
#[derive(Debug, Error)]
pub(crate) enum Refusal {
    #[error("the token is not a well-formed JSON Web Token")]
    Malformed,
    #[error("the token's algorithm is {0}; the provider must sign with RSA, ES256, ES384 or Ed25519")]
    Algorithm(Quoted),
    #[error("the token's header has crit, which asks for an unsupported extension")]
    CriticalHeader,
    #[error("the token reports a logout or another security event, and is no credential")]
    SecurityEvent,
    #[error("the token's cnf binds it to a key, which the broker cannot check; have the provider issue bearer tokens")]
    BoundToKey,
    #[error("the token's iss is {0}, which differs from auth.oidc.issuer")]
    Issuer(Quoted),
    #[error("the token's {0} is not a number of seconds")]
    InvalidTime(&'static str),
    #[error("the token expired at {}", humantime::format_rfc3339_seconds(UNIX_EPOCH + *.0))]
    Expired(Duration),
    #[error("the provider does not publish the key that has signed the token")]
    UnknownKey,
    #[error("no known key has signed the token, and the provider's keys cannot be fetched now")]
    Unavailable,
    #[error("the token's signature is wrong")]
    Signature,
    #[error("the token's aud is {0}, which lacks auth.oidc.audience")]
    Audience(Quoted),
    #[error("the token's claim {0} lacks the value in auth.oidc.require")]
    RequiredClaim(String),
    #[error("the token's {0} is over {secs} s ahead of this node's clock", secs = CLOCK_LEEWAY.as_secs())]
    NotYetValid(&'static str),
    #[error("the user name must be the token's sub, which is {0}; see auth.oidc.ignore_username")]
    Username(Quoted),
    #[error("the token has no text or whole number in the claim that auth.oidc.userid_claim names")]
    NoUserid,
    #[error("the token's userid must have 1 to 64 of A-Za-z0-9_-; set auth.oidc.hash_userid or userid_claim")]
    InvalidUserid,
}

/// The start of a claim or a header field, in JSON.
#[derive(Debug)]
pub(crate) struct Quoted(String);

impl Refusal {
    /// The name in the metrics, the list of problems and the guide.
    pub(crate) fn as_str(&self) -> &'static str {
        match self {
            Self::Malformed | Self::CriticalHeader | Self::InvalidTime(_) => "malformed",
            Self::Algorithm(_) => "wrong_algorithm",
            Self::SecurityEvent => "security_event",
            Self::BoundToKey => "bound_to_key",
            Self::Issuer(_) => "wrong_issuer",
            Self::Expired(_) => "expired",
            Self::UnknownKey => "unknown_key",
            Self::Unavailable => "unavailable",
            Self::Signature => "wrong_signature",
            Self::Audience(_) => "wrong_audience",
            Self::RequiredClaim(_) => "missing_claim",
            Self::NotYetValid(_) => "not_yet_valid",
            Self::Username(_) => "wrong_username",
            Self::NoUserid | Self::InvalidUserid => "invalid_userid",
        }
    }
}

impl Quoted {
    pub(crate) fn new(value: &Value) -> Self {
        Self(if value.is_null() { "missing".into() } else { excerpt(&value.to_string()).into() })
    }
}

impl fmt::Display for Quoted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
