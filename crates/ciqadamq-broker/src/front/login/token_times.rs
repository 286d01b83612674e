//! Reads a token's `iat`, and the `exp` and `nbf` claims that rmqtt-auth-jwt 0.24 overlooks.
//!
//! The plugin reports an expiry only if `exp` is a whole number, and its library skips a time that is not a number from
//! 0 to 2^64. RFC 7519 §2 allows a fraction, and some issuers write the number as text.

use std::time::Duration;

use ciqadamq_core::jwt::claims;
use serde_json::Value;

/// The time claims of a token.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct TokenTimes {
    /// `exp`
    pub(super) expires: Option<Time>,
    /// `nbf`
    pub(super) not_before: Option<Time>,
}

/// The value of a time claim.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Time {
    /// The time since 1970.
    At(Duration),
    /// The claim is neither a number nor the text of one.
    Unreadable,
}

impl TokenTimes {
    /// Reads the claims without verifying the token, so the result may only restrict a login. It is empty for a
    /// credential that is not a token, and omits whole numbers, which the plugin has judged.
    pub(super) fn overlooked(token: &[u8]) -> Self {
        let Some(claims) = claims(token) else { return Self::default() };
        let claim = |name: &str| claims.get(name).filter(|value| !value.is_u64());
        Self {
            // A null `exp` may be a failed calculation, and would make the token valid for ever.
            expires: claim("exp").map(Time::of),
            not_before: claim("nbf").filter(|value| !value.is_null()).map(Time::of),
        }
    }
}

impl Time {
    fn of(claim: &Value) -> Self {
        let secs = claim.as_f64().or_else(|| claim.as_str()?.trim().parse().ok());
        match secs.filter(|secs| secs.is_finite()) {
            Some(secs) => Self::At(Duration::try_from_secs_f64(secs.max(0.0)).unwrap_or(Duration::MAX)),
            None => Self::Unreadable,
        }
    }
}

/// The `iat` of a token that has been verified, as the time since 1970.
pub(super) fn issued_at(token: &[u8]) -> Option<Duration> {
    match Time::of(claims(token)?.get("iat")?) {
        Time::At(at) => Some(at),
        Time::Unreadable => None,
    }
}
