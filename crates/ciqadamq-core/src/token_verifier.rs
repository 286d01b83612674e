//! The contract between the plugin that decides on logins and the verifier of an identity provider's tokens.

use std::time::Duration;

use async_trait::async_trait;

use crate::{ServiceRefusal, UserId};

/// Verifies the tokens that clients send as their passwords.
#[async_trait]
pub trait TokenVerifier: Send + Sync {
    /// Whether a password has the form of a token, valid or not.
    fn is_token(&self, password: &[u8]) -> bool;

    /// The user name that a login with this token gets, whichever the client has sent. `None` keeps the client's. The token
    /// may be forged, so the result needs [`Self::verify`] like any other name.
    fn implied_username(&self, token: &[u8]) -> Option<String>;

    /// Verifies a token, and that it is for this user name. It may wait some seconds for the provider.
    async fn verify(&self, username: &str, token: &[u8]) -> Result<VerifiedToken, TokenRefusal>;
}

/// What a valid token says about its login.
#[derive(Debug, Clone)]
pub struct VerifiedToken {
    /// The userid.
    pub userid: UserId,
    /// When the token expires, as the time since 1970.
    pub expires_at: Duration,
}

/// Why a token does not log in.
#[derive(Debug, Clone)]
pub struct TokenRefusal {
    /// Whether the token is invalid, or could not be checked.
    pub kind: ServiceRefusal,
    /// A sentence for the operator, which never contains the token.
    pub detail: String,
}

impl VerifiedToken {
    /// Joins the fields.
    pub fn new(userid: UserId, expires_at: Duration) -> Self {
        Self { userid, expires_at }
    }
}

impl TokenRefusal {
    /// Joins the fields.
    pub fn new(kind: ServiceRefusal, detail: String) -> Self {
        Self { kind, detail }
    }
}
