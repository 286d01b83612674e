//! Runs the authentication hooks for a login of any protocol.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use ciqadamq_core::jwt::{is_bound_to_key, is_security_event};
use ciqadamq_core::{LoginVerdict, Principal, ServiceRefusal, login_tag};
use ciqadamq_protocol::code;
use rmqtt::codec::v3;
use rmqtt::types::{ConnectAckReason, ConnectInfo};
use tokio::time::{Instant, timeout};

use crate::base::caller::Caller;
use crate::base::close::CREDENTIAL_EXPIRED;
use crate::base::official;
use crate::front::broker::Broker;
use crate::front::login::attach::Login;
use crate::front::login::denial::Denial;
use crate::front::login::shortage;
use crate::front::login::token_times::{Time, TokenTimes};

/// The longest wait for the authentication hooks. The built-in one has shorter limits of its own.
const AUTHENTICATION_WAIT: Duration = Duration::from_secs(120);
/// The longest lifetime of a credential. It keeps the timer from overflowing for an expiry in the far future.
const LIFETIME_MAX: Duration = Duration::from_secs(10 * 365 * 86_400);
/// How far a token's `nbf` may be ahead. rmqtt-auth-jwt allows as much for a whole number.
const NOT_BEFORE_LEEWAY: Duration = Duration::from_secs(60);

/// Runs the hooks that authenticate a login. `departure` completes if the client disconnects meanwhile.
pub(crate) async fn authenticate(
    broker: &Broker,
    info: ConnectInfo,
    departure: impl Future<Output = ()>,
) -> Result<Login, Denial> {
    let arrived_at = Instant::now();
    let denial = if shortage::excludes(broker, &info) {
        Denial::short_of_memory()
    } else {
        match run_hooks(broker, info, departure).await {
            Ok(login) => return Ok(login),
            Err(denial) => denial,
        }
    };
    Err(shortage::conceal(denial, arrived_at).await)
}

async fn run_hooks(
    broker: &Broker,
    mut info: ConnectInfo,
    departure: impl Future<Output = ()>,
) -> Result<Login, Denial> {
    let (scx, listener) = (broker.scx(), broker.env().listener().clone());
    let arrival = broker.logins().next_arrival();
    if scx.busy_check_enable && scx.node.sys_is_busy() {
        return Err(Denial::unavailable("the node is overloaded"));
    }
    if broker.replica().is_cut_off() {
        return Err(Denial::no_quorum());
    }
    // A client that is told that its password is wrong does not try again.
    if broker.sessions().login_pause().lacks_data(broker.replica()) {
        return Err(Denial::unavailable("a restore is not complete; see `ciqadamq status`"));
    }
    scx.extends.hook_mgr().client_connect(&info).await;
    if listener.max_clientid_len > 0 && info.client_id().len() > listener.max_clientid_len {
        let detail = "the client id is longer than mqtt.max_clientid_len";
        return Err(Denial::new(code::CLIENT_IDENTIFIER_NOT_VALID, "client_id_too_long", detail));
    }
    if info.client_id().starts_with(crate::front::bridges::CLIENT_ID_PREFIX) {
        let detail = "client ids that start with $bridge/ are reserved for the queues of bridges";
        return Err(Denial::new(code::CLIENT_IDENTIFIER_NOT_VALID, "foreign_client_id", detail));
    }
    let (admission, tag) = (broker.owners().admission(), login_tag(info.id()));
    // Abandon the login when the client leaves, so that a storm of logins hashes no passwords for departed clients.
    let watch_socket = async {
        departure.await;
        if let Some(admission) = admission {
            admission.abandon(tag);
        }
        pending().await
    };
    let hooks = scx.extends.hook_mgr().client_authenticate(&info, listener.allow_anonymous);
    let outcome = tokio::select! {
        biased;
        outcome = timeout(AUTHENTICATION_WAIT, hooks) => outcome,
        never = watch_socket => never,
    };
    let detail = admission.and_then(|admission| admission.refusal_detail(tag));
    let principal = match admission.and_then(|admission| admission.take_verdict(tag)) {
        Some(LoginVerdict::Accepted(principal)) => Some(principal),
        Some(LoginVerdict::Unavailable) => return Err(Denial::audited_with(code::SERVER_UNAVAILABLE, detail)),
        Some(LoginVerdict::QuotaExceeded) => return Err(Denial::audited(code::QUOTA_EXCEEDED)),
        None => None,
    };
    let (reason, has_engine_flag, auth_info) =
        outcome.map_err(|_| Denial::unavailable("the authentication plugins did not decide in time"))?;
    let code = match reason {
        _ if reason.success() => {
            if let Some(principal) = principal.as_ref().filter(|principal| principal.token_expiry().is_some()) {
                check_token_userid(broker, principal)?;
            }
            if auth_info.is_some()
                && let Some(token) = official::token(scx, &info).await
            {
                check_token_kind(token)?;
            }
            if principal.as_ref().is_some_and(|principal| principal.discards_will()) {
                discard_will(&mut info);
            }
            let caller = Caller::new(&broker.settings(), info.id(), principal, has_engine_flag);
            check_response_topic_of_will(broker, &info, &caller).await?;
            return Ok(Login { info: Arc::new(info), caller, auth_info, arrival });
        }
        ConnectAckReason::V5(reason) => reason.into(),
        ConnectAckReason::V3(v3::ConnectAckReason::BadUserNameOrPassword) => code::BAD_USER_NAME_OR_PASSWORD,
        ConnectAckReason::V3(_) => code::NOT_AUTHORIZED,
    };
    Err(match admission {
        Some(_) => Denial::audited_with(code, detail),
        None => Denial::new(code, "not_authenticated", "no authentication plugin accepted the login"),
    })
}

/// Refuses an identity provider's token with a backend's userid, which could read its topics and take its sessions.
fn check_token_userid(broker: &Broker, principal: &Principal) -> Result<(), Denial> {
    match broker.owners().is_backend_userid(&principal.userid) {
        Ok(false) => Ok(()),
        Ok(true) => Err(invalid_token("the token's userid belongs to a trusted login")),
        Err(failure) => Err(Denial::unavailable(failure.to_string())),
    }
}

/// rmqtt-auth-jwt does not tell a bearer's credential from the other tokens that its key has signed.
fn check_token_kind(token: &[u8]) -> Result<(), Denial> {
    if is_security_event(token) {
        return Err(invalid_token("the token reports a logout or another security event, and is no credential"));
    }
    if is_bound_to_key(token) {
        return Err(invalid_token("the token's cnf binds it to a key, which the broker cannot check"));
    }
    Ok(())
}

/// The authentication plugin checks the rest of a Will. It cannot check this, because it does not know who is trusted.
async fn check_response_topic_of_will(broker: &Broker, info: &ConnectInfo, caller: &Caller) -> Result<(), Denial> {
    let ConnectInfo::V5(_, connect) = info else { return Ok(()) };
    let Some(topic) = connect.last_will.as_ref().and_then(|will| will.response_topic.as_deref()) else { return Ok(()) };
    let Some((admission, principal)) = broker.owners().admission().zip(caller.principal()) else { return Ok(()) };
    admission.check_response_topic(principal, topic).await.map_err(|refusal| match refusal {
        ServiceRefusal::Denied => {
            Denial::new(code::NOT_AUTHORIZED, "response_topic", "the user may not name the Will's Response Topic")
        }
        ServiceRefusal::Unavailable => Denial::unavailable(refusal.to_string()),
    })
}

fn discard_will(info: &mut ConnectInfo) {
    match info {
        ConnectInfo::V3(_, connect) => connect.last_will = None,
        ConnectInfo::V5(_, connect) => connect.last_will = None,
    }
}

/// Returns when the connection must end because its credential expires.
///
/// A credential that has already expired is refused here. rmqtt-auth-jwt accepts one for a minute or longer, and its
/// holder could empty the session's queue in that time.
pub(crate) async fn expiry(broker: &Broker, login: &Login) -> Result<Option<Instant>, Denial> {
    let now = broker.replica().log.calendar_time();
    if let Some(at) = login.caller.principal().and_then(Principal::token_expiry) {
        return lifetime(Time::At(at), now).map(deadline);
    }
    let (scx, Some(auth)) = (broker.scx(), &login.auth_info) else { return Ok(None) };
    let times = official::token(scx, &login.info).await.map(TokenTimes::overlooked).unwrap_or_default();
    if let Some(denial) = times.not_before.and_then(|time| too_early(time, now))
        && official::validates_claim(scx, "nbf")
    {
        return Err(denial);
    }
    let Some(expires) = auth.expire_at.map(Time::At).or(times.expires) else { return Ok(None) };
    // An unreadable time has no effect unless the file asks for a valid one.
    let disconnects = expires != Time::Unreadable && official::disconnects_at_expiry(scx).await;
    match lifetime(expires, now) {
        Ok(remaining) if disconnects => Ok(deadline(remaining)),
        Err(denial) if disconnects || official::validates_claim(scx, "exp") => Err(denial),
        _ => Ok(None),
    }
}

fn deadline(remaining: Duration) -> Option<Instant> {
    Instant::now().checked_add(remaining.min(LIFETIME_MAX))
}

fn lifetime(expires: Time, now: Duration) -> Result<Duration, Denial> {
    let Time::At(at) = expires else { return Err(invalid_token("the token's exp is not a number of seconds")) };
    at.checked_sub(now).ok_or_else(|| Denial::new(code::NOT_AUTHORIZED, "expired", CREDENTIAL_EXPIRED))
}

fn too_early(not_before: Time, now: Duration) -> Option<Denial> {
    match not_before {
        Time::At(at) if at <= now + NOT_BEFORE_LEEWAY => None,
        Time::At(_) => Some(invalid_token("the token is not valid yet")),
        Time::Unreadable => Some(invalid_token("the token's nbf is not a number of seconds")),
    }
}

fn invalid_token(detail: &'static str) -> Denial {
    Denial::new(code::NOT_AUTHORIZED, "invalid_token", detail)
}
