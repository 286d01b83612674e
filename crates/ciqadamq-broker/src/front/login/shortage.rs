//! Logins on a node that keeps its remaining memory for trusted ones.
//!
//! Devices retry every second, and their passwords would crowd the backend's out of the hashing queue. The node therefore
//! refuses a login that cannot be trusted before it authenticates it. All refusals then look alike and take the same time,
//! so that they do not reveal the trusted names.

use std::time::Duration;

use ciqadamq_core::jwt::claims_superuser;
use ciqadamq_os::resources::Usage;
use rmqtt::types::{ConnectInfo, Id};
use tokio::time::{Instant, sleep_until};

use crate::base::official;
use crate::front::broker::Broker;
use crate::front::login::denial::Denial;

/// Longer than a password hash takes, and short enough that few refused connections wait at a time.
const REFUSAL_TIME: Duration = Duration::from_millis(250);

/// Whether the node would refuse this login for lack of memory, whatever its password.
pub(super) fn excludes(broker: &Broker, info: &ConnectInfo) -> bool {
    Usage::current().refuses_untrusted && !replaces_own_connection(broker, info.id()) && !may_be_trusted(broker, info)
}

/// During a shortage, hides the reason for the refusal of a login that arrived at `arrived_at`.
pub(super) async fn conceal(denial: Denial, arrived_at: Instant) -> Denial {
    if !denial.is_concealed() && !Usage::current().refuses_untrusted {
        return denial;
    }
    sleep_until(arrived_at + REFUSAL_TIME).await;
    denial.concealed()
}

fn replaces_own_connection(broker: &Broker, id: &Id) -> bool {
    broker.sessions().table().get(&id.client_id).is_some_and(|session| session.engine.id.username == id.username)
}

fn may_be_trusted(broker: &Broker, info: &ConnectInfo) -> bool {
    let id = info.id();
    let username = id.username.as_deref();
    if broker.owners().admission().is_none() || broker.settings().is_named(username) {
        return true;
    }
    if official::may_grant_superuser(broker.scx()) && info.password().is_some_and(|token| claims_superuser(token)) {
        return true;
    }
    match broker.owners().find_account(username.unwrap_or_default()) {
        Ok(Some(user)) => broker.settings().may_trust_by_rights(id, &user),
        Ok(None) => official::may_grant_superuser(broker.scx()),
        // The authentication waits for the directory, and reports its failure.
        Err(_) => true,
    }
}
