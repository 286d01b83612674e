//! Refuses the logins of a banned userid, and the tokens that a logout has ended.
//!
//! The log makes the same check when it applies `Attach`. This one comes first, so that a refused login does not close the
//! connection that has its Client Identifier.

use ciqadamq_core::jwt::is_token;
use ciqadamq_protocol::code;
use ciqadamq_session_state::Token;

use crate::front::login::attach::Login;
use crate::front::login::denial::Denial;
use crate::front::login::token_times::issued_at;
use crate::replica::Replica;
use crate::sessions::access::logouts::cleared_secs;

/// How far a token's `iat` may be ahead. A later one, such as a time in milliseconds, would outlast every logout.
const ISSUE_LEEWAY_SECS: u64 = 60;

/// The token of an external login whose password is a JWT, whichever plugin or service has verified it.
pub(super) fn token_of(replica: &Replica, login: &Login) -> Option<Token> {
    let principal = login.caller.principal().filter(|principal| principal.login.is_external())?;
    let password = login.info.password().filter(|password| is_token(password))?;
    let latest_secs = replica.log.now().unsigned_abs() / 1000 + ISSUE_LEEWAY_SECS;
    let issued_secs = issued_at(password).map(|at| at.as_secs()).filter(|secs| *secs <= latest_secs);
    let cleared_secs = replica.read(|state| cleared_secs(state, principal.userid.as_str()));
    Some(Token { issued_secs: issued_secs.max(cleared_secs) })
}

pub(super) fn check(replica: &Replica, login: &Login, token: Option<Token>) -> Result<(), Denial> {
    let Some(principal) = login.caller.principal() else { return Ok(()) };
    let restriction = replica.read(|state| state.restriction(principal.userid.as_str()));
    if restriction.admits(token) {
        return Ok(());
    }
    if restriction.banned_at.is_some() {
        return Err(Denial::new(code::NOT_AUTHORIZED, "banned", "the userid is banned"));
    }
    let detail = match token.and_then(|token| token.issued_secs).zip(restriction.logged_out_at) {
        Some((issued_secs, logout)) => format!(
            "the token's iat, {issued_secs}, is not after the logout of its userid, {} by the broker's clock",
            logout / 1000
        ),
        None => "the userid was logged out, and the token's iat is missing or in the future; \
                 `ciqadamq userids clear-logout` admits such tokens again"
            .into(),
    };
    Err(Denial::new(code::NOT_AUTHORIZED, "logged_out", detail))
}
