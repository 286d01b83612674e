//! Client-id ownership on rmqtt's listeners.
//!
//! rmqtt takes a session over after the authentication hook, and asks nobody. A login therefore reserves its client id
//! from that hook until ClientConnected, so the owner cannot change in between.

use std::sync::Arc;
use std::time::Duration;

use ciqadamq_core::{Admission as _, Claim, Identity, LoginVerdict, Principal, login_tag};
use rmqtt::session::Session;
use rmqtt::types::{AuthResult, Id};
use tokio::time::{Instant, sleep};

use super::Auth;

/// No hook reports a handshake that fails after authentication. rmqtt waits up to 5 s for each of at most two kicks.
pub(super) const RESERVATION_TIME: Duration = Duration::from_secs(12);
const RETRY_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Clone)]
pub(super) struct Reservation {
    tag: u64,
    principal: Option<Arc<Principal>>,
}

impl Auth {
    /// Completes the authentication hook.
    pub(super) async fn admit(&self, id: &Id, result: AuthResult) -> AuthResult {
        let tag = login_tag(id);
        let principal = match self.authenticator.take_verdict(tag) {
            _ if !matches!(result, AuthResult::Allow(..)) => return result,
            Some(LoginVerdict::Accepted(principal)) => Some(principal),
            _ => None,
        };
        let (reservation, deadline) = (Reservation { tag, principal }, Instant::now() + RESERVATION_TIME);
        while !self.reservations.entry_by_ref(&*id.client_id).or_insert(reservation.clone()).is_fresh() {
            if Instant::now() >= deadline {
                return AuthResult::NotAuthorized;
            }
            sleep(RETRY_INTERVAL).await;
        }
        if self.claim(&identity(id, reservation.principal)).await {
            return result;
        }
        self.release(id);
        AuthResult::NotAuthorized
    }

    /// Puts the principal behind the session that rmqtt has created. CONNACK has not been sent yet.
    pub(super) async fn connected(&self, id: &Id) {
        let principals = &self.sessions.principals;
        let is_valid = match self.reservation(id).map(|reservation| reservation.principal) {
            Some(Some(principal)) => {
                // Insert first, then confirm: a concurrent change of the user either finds the principal or is seen here.
                principals.insert(principal.clone());
                self.authenticator.confirm(&principal)
            }
            Some(None) => {
                self.sessions.forget(&id.client_id);
                true
            }
            // The reservation has expired, or the listener skipped authentication.
            None => false,
        };
        if !is_valid {
            self.sessions.abort(id).await;
        }
        self.release(id);
    }

    fn reservation(&self, id: &Id) -> Option<Reservation> {
        self.reservations.get(&*id.client_id).filter(|reservation| reservation.tag == login_tag(id))
    }

    fn release(&self, id: &Id) {
        if self.reservation(id).is_some() {
            self.reservations.invalidate(&*id.client_id);
        }
    }

    /// Whether the login may have its client id. Ends a session that it may not resume.
    async fn claim(&self, login: &Identity) -> bool {
        if let Some(remote) = &self.remote
            && remote.is_foreign(&login.client_id, &login.username, &self.authenticator.person(login)).await
        {
            return false;
        }
        let existing = self.sessions.entry(&login.client_id).await.session();
        let is_confirmed = login.principal.as_ref().is_none_or(|principal| self.authenticator.confirm(principal));
        if !is_confirmed || !self.is_within_limits(login, existing.as_ref()).await {
            return false;
        }
        let Some(session) = existing else { return true };
        match self.authenticator.claim(login, &identity(&session.id, self.sessions.principals.get(&login.client_id))) {
            Claim::Refuse => false,
            Claim::Resume if self.may_keep_subscriptions(login, &session).await => true,
            Claim::Resume | Claim::Replace => self.sessions.end_if(&login.client_id, |_| true).await.is_ok(),
        }
    }

    /// Concurrent logins with different client ids can exceed these limits.
    async fn is_within_limits(&self, login: &Identity, existing: Option<&Session>) -> bool {
        let limited = login.principal.as_ref().filter(|principal| !principal.subject().superuser);
        if limited.is_some_and(|who| self.sessions.principals.has_place(who, self.sessions_per_user).is_err()) {
            self.too_many_sessions.inc();
            return false;
        }
        let connections = self.sessions.scx.connections.count().unsigned_abs();
        match existing {
            Some(session) if session.connected().await.unwrap_or(false) => true,
            _ => self.max_connections == 0 || connections < self.max_connections,
        }
    }

    async fn may_keep_subscriptions(&self, login: &Identity, session: &Session) -> bool {
        let Some((allows, principal)) = self.may_subscribe.as_ref().zip(login.principal.as_ref()) else { return true };
        let Ok(subscriptions) = session.subscriptions().await else { return false };
        subscriptions.read().await.iter().all(|(filter, options)| allows(&principal.subject(), filter, options))
    }
}

fn identity(id: &Id, principal: Option<Arc<Principal>>) -> Identity {
    let username =
        principal.as_ref().map_or(id.username.as_deref().unwrap_or_default(), |known| &known.username).to_owned();
    Identity { client_id: id.client_id.to_string(), username, address: id.remote_addr, principal }
}
