//! Logins with the token of an identity provider.
//!
//! They are not throttled. Nobody can guess a signature, checking one is cheap, and many phones behind one address wake
//! up with expired tokens.

use ciqadamq_core::jwt::is_token;
use ciqadamq_core::{Principal, Revision, ServiceRefusal, TokenVerifier};

use super::{Judge, Login, Refusal, external};

impl Judge {
    /// The verifier, if there is one and the password is a token.
    pub(crate) fn verifier_for(&self, login: &Login<'_>) -> Option<&dyn TokenVerifier> {
        let verifier = &**self.options.token_verifier.as_ref()?;
        verifier.is_token(login.password?).then_some(verifier)
    }

    pub(crate) fn implied_username(&self, password: &[u8]) -> Option<String> {
        self.options.token_verifier.as_ref()?.implied_username(password)
    }

    /// Authenticates a name that is not a built-in user's.
    pub(super) async fn enter_with_token(
        &self,
        verifier: &dyn TokenVerifier,
        login: &Login<'_>,
    ) -> Result<Principal, Refusal> {
        let username = login.username.unwrap_or_default();
        let token = verifier.verify(username, login.password.unwrap_or_default()).await.map_err(|refused| {
            let refusal = match refused.kind {
                ServiceRefusal::Denied => Refusal::External,
                ServiceRefusal::Unavailable => Refusal::Busy,
            };
            login.refuse(refusal, refused.detail)
        })?;
        // The login could otherwise take over the backend's client ids.
        match self.find_user(&token.userid, |user| user.superuser || user.disabled) {
            Ok(None) => {}
            Ok(Some(user)) if user.disabled => return Err(Refusal::Disabled),
            Ok(Some(_)) => return Err(login.refuse(Refusal::InvalidUserid, "the token's userid is a superuser's")),
            Err(_) => return Err(Refusal::DirectoryUnavailable),
        }
        let principal = external::principal(username, token.userid, login.client_id, login.tag, Revision::EXTERNAL);
        Ok(principal.with_token_expiry(token.expires_at))
    }

    /// Says where a token belongs if it is the user name of a refused login, on a node that accepts tokens.
    pub(super) fn explain_username(&self, login: &Login<'_>) {
        if self.options.token_verifier.is_some() && login.username.is_some_and(|name| is_token(name.as_bytes())) {
            *login.detail.lock() =
                Some("the user name is a token; send it as the password, and its sub as the name".into());
        }
    }

    /// Says why a password was not checked as a token, on a node that accepts tokens.
    pub(super) fn explain_password(&self, login: &Login<'_>, refusal: Refusal) -> Refusal {
        match (refusal, self.verifier_for(login)) {
            (Refusal::UnknownUser, None) if self.options.token_verifier.is_some() => {
                login.refuse(refusal, "no built-in user has this name, and the password is not a JSON Web Token")
            }
            (Refusal::WrongPassword, Some(_)) => {
                login.refuse(refusal, "a built-in user has this name, so the token counts as a wrong password")
            }
            _ => refusal,
        }
    }
}
