//! Replaces the expiring credential of an open connection.

use std::future::pending;

use ciqadamq_protocol::code;
use rmqtt::acl::AuthInfo;
use rmqtt::types::ConnectInfo;
use tokio::time::Instant;

use crate::base::caller::Caller;
use crate::front::broker::Broker;
use crate::front::login::authentication::{authenticate, expiry};
use crate::front::login::denial::Denial;
use crate::front::login::restrictions;
use crate::sessions::session::Session;

/// Checks the credential in `info` as a login would, and returns when the connection must end from now on.
///
/// The session keeps the rights of its login. A credential with other rights is therefore refused, or it would prolong
/// rights that its issuer has taken away.
pub(crate) async fn renew(broker: &Broker, session: &Session, info: ConnectInfo) -> Result<Option<Instant>, Denial> {
    let login = authenticate(broker, info, pending()).await?;
    let expires_at = expiry(broker, &login).await?;
    restrictions::check(broker.replica(), &login, restrictions::token_of(broker.replica(), &login))?;
    let userid = |caller: &Caller| caller.principal().map(|principal| principal.userid.clone());
    // rmqtt's rules implement no other trait by which they could be compared.
    let rules = |auth: &Option<AuthInfo>| auth.as_ref().map(|auth| format!("{:?}", auth.rules));
    let has_same_rights = userid(&login.caller) == userid(&session.caller)
        && login.caller.is_superuser() == session.caller.is_superuser()
        && rules(&login.auth_info) == rules(&session.engine.auth_info);
    if has_same_rights {
        Ok(expires_at)
    } else {
        Err(Denial::new(code::NOT_AUTHORIZED, "invalid_token", "the new token has another userid or other rights"))
    }
}
