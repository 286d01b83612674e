//! RabbitMQ's `max-connections` limit of a user.

use std::collections::HashSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use ciqadamq_core::{AUDIT, LoginVerdict, Principal};
use parking_lot::Mutex;
use tokio::time::sleep;
use tracing::warn;

use super::Authenticator;

/// A DISCONNECT may be read after a CONNECT that was sent later.
const DISCONNECT_GRACE: Duration = Duration::from_millis(100);
/// A login that is not online after this long has failed.
const CONNECTING_MAX: Duration = Duration::from_secs(60);

/// Accepted logins of limited users that are not online yet. They count, so concurrent logins cannot pass the limit.
#[derive(Default)]
pub(super) struct Connecting(Mutex<Vec<(u64, Weak<Principal>)>>);

impl Authenticator {
    /// Whether an accepted login is within its user's limit. If not, the verdict is withdrawn.
    pub(crate) async fn is_within_connection_limit(&self, tag: u64, is_v5: bool) -> bool {
        let principal = match self.logins.get(&tag).as_ref().and_then(|login| login.verdict.as_ref()) {
            Some(LoginVerdict::Accepted(principal)) => principal.clone(),
            _ => return true,
        };
        let Some(max) = principal.connections_max() else { return true };
        if self.reserve(&principal, max) {
            return true;
        }
        sleep(DISCONNECT_GRACE).await;
        if self.reserve(&principal, max) {
            return true;
        }
        if let Some(mut login) = self.logins.get_mut(&tag) {
            // RabbitMQ tells an MQTT 3 client that it is not authorized.
            login.verdict = is_v5.then_some(LoginVerdict::QuotaExceeded);
        }
        if let Some(suppressed) = self.log.spend() {
            let (Principal { username, client_id, .. }, reason) = (&*principal, "too_many_connections");
            warn!(target: AUDIT, event = "session_refused", reason, username, client_id, suppressed, "session refused");
        }
        false
    }

    /// Reports that a login is online, so its session counts from now on.
    pub(crate) fn connected(&self, tag: u64) {
        self.connecting.0.lock().retain(|(known, _)| *known != tag);
    }

    fn reserve(&self, principal: &Arc<Principal>, max: usize) -> bool {
        let mut connecting = self.connecting.0.lock();
        connecting.retain(|(_, login)| login.upgrade().is_some_and(|login| login.age() < CONNECTING_MAX));
        let logins = connecting.iter().filter_map(|(_, login)| login.upgrade());
        let own = logins.filter(|login| login.username == principal.username).map(|login| login.client_id.clone());
        let mut clients: HashSet<String> = own.chain(self.sessions.online_clients(&principal.username)).collect();
        // A takeover replaces a connection.
        clients.remove(&principal.client_id);
        let has_room = clients.len() < max;
        if has_room {
            connecting.push((principal.tag, Arc::downgrade(principal)));
        }
        has_room
    }
}
