//! Gives an authenticated connection its session: ownership, limits, takeover, and creation or resumption.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ciqadamq_core::{AUDIT, Claim, Identity, Principal};
use ciqadamq_protocol::code;
use ciqadamq_session_store::engine::codec::encode_connection;
use ciqadamq_session_store::{Owner, SessionRecord};
use rmqtt::acl::AuthInfo;
use rmqtt::types::{ConnectInfo, Reason, SessionSubs};
use rmqtt::utils::timestamp_millis;
use tokio::time::{Instant, sleep};
use tracing::{error, info, warn};

use crate::broker::Broker;
use crate::session::{Close, EngineSession, Link, Session, State, identity};
use crate::storage::{Stored, committed};
use crate::table::{ClientLock, LOCK_WAIT};

/// A DISCONNECT may be read after a CONNECT that was sent later. A login that an online session obstructs waits this long.
pub(crate) const DISCONNECT_GRACE: Duration = Duration::from_millis(100);
const LIMIT_RETRY: Duration = Duration::from_millis(10);

/// An accepted login.
pub(crate) struct Login {
    pub(crate) info: Arc<ConnectInfo>,
    pub(crate) principal: Option<Arc<Principal>>,
    /// rmqtt's flag, which skips the ACL hooks. Built-in superusers do not have it.
    pub(crate) is_superuser: bool,
    pub(crate) auth_info: Option<AuthInfo>,
    pub(crate) arrival: u64,
}

impl Broker {
    /// Returns the session and whether it was present, or the Reason Code for CONNACK.
    pub(crate) async fn attach(self: &Arc<Self>, login: &Login) -> Result<(Arc<Session>, bool), u8> {
        let lock = self.table.lock(login.info.client_id(), LOCK_WAIT).await.ok_or(code::SERVER_UNAVAILABLE)?;
        let attached = self.attach_locked(&lock, login).await;
        if attached.is_err()
            && let Some(session) = lock.session()
        {
            // The failed login may have closed the session's connection.
            self.start_expiry(&session);
        }
        attached
    }

    async fn attach_locked(self: &Arc<Self>, lock: &ClientLock<'_>, login: &Login) -> Result<(Arc<Session>, bool), u8> {
        if self.is_draining.load(Ordering::SeqCst) {
            return Err(code::SERVER_UNAVAILABLE);
        }
        let who = identity(login.info.id(), login.principal.clone());
        let (mut may_resume, mut slot) = (!login.info.clean_start(), None);
        if let Some(existing) = lock.session().filter(|session| !session.with(|state| state.is_over())) {
            match self.admission.get().map_or(Claim::Resume, |admission| admission.claim(&who, &existing.identity())) {
                Claim::Resume => {}
                Claim::Replace => may_resume = false,
                Claim::Refuse => return Err(code::NOT_AUTHORIZED),
            }
            slot = existing.with(|state| match &state.link {
                // Logins can overtake each other, and the client has usually given up the earlier one.
                Some(link) if link.arrival > login.arrival => Err(code::SERVER_UNAVAILABLE),
                link => Ok(link.as_ref().map(|link| link.slot.clone())),
            })?;
        }
        let slot = slot.or_else(|| self.connection_slots.clone().try_acquire_owned().ok().map(Arc::new));
        let slot = slot.ok_or(code::SERVER_UNAVAILABLE)?;
        self.within_session_limit(&who, |principal, max| self.principals.has_place(principal, max).is_ok()).await?;

        let resumed = self.take_over(lock, may_resume).await?;
        let (engine, record) = self.describe(login, resumed.as_deref()).await.map_err(|error| {
            error!(client_id = who.client_id, %error, "session could not be created");
            code::SERVER_UNAVAILABLE
        })?;
        self.admit(&who, resumed.as_deref()).await?;

        let expiry = Duration::from_secs(record.expiry_secs.into());
        let link = Link { arrival: login.arrival, waker: None, is_blocked: false, close: None, slot };
        let go_online = |session: &Session| {
            session.with(|state| {
                (state.engine, state.principal, state.link) = (engine.clone(), who.principal, Some(link));
                (state.expiry, state.expires_at, state.will_at) = (expiry, None, None);
            });
        };
        let is_present = resumed.is_some();
        // CONNACK promises that a new session exists, and that its Will is known.
        let mut must_commit = !is_present || record.will_pending;
        let session = match resumed {
            Some(session) => {
                go_online(&session);
                self.timers.update(&session);
                if let Some(Stored { store, no }) = &session.stored {
                    store.change(*no, |stored| must_commit |= std::mem::replace(stored, record).will_pending);
                }
                session
            }
            None => {
                let store = self.store.clone().filter(|_| !expiry.is_zero());
                lock.create(engine.clone(), store.map(|store| Stored { no: store.begin(record), store }), go_online)
            }
        };
        if must_commit {
            self.sync(&session).await;
        }
        Ok((session, is_present))
    }

    /// Closes the connection of the existing session. Returns the session if it is resumed, and ends it otherwise.
    async fn take_over(self: &Arc<Self>, lock: &ClientLock<'_>, may_resume: bool) -> Result<Option<Arc<Session>>, u8> {
        let Some(session) = lock.session() else { return Ok(None) };
        session.request_close(Close::new(code::SESSION_TAKEN_OVER, Reason::ConnectKicked(false)));
        if !session.wait_offline(LOCK_WAIT).await {
            return Err(code::SERVER_UNAVAILABLE);
        }
        if may_resume && !session.with(|state| state.is_over()) {
            self.publish_due_will(&session).await;
            return Ok(Some(session));
        }
        self.terminate(lock, &session, Reason::ConnectKicked(false)).await;
        self.sync(&session).await;
        Ok(None)
    }

    /// Waits until a session's changes are on disk. Clients may connect and be removed while the disk fails.
    pub(crate) async fn sync(&self, session: &Session) {
        if let Some(stored) = &session.stored
            && let Err(reason) = committed(stored.store.so_far()).await
            && let Some(suppressed) = self.log.spend()
        {
            warn!(client_id = &*session.client_id, %reason, suppressed, "session is not on disk yet");
        }
    }

    /// Describes a connection for the hooks and for the store.
    async fn describe(
        &self,
        login: &Login,
        resumed: Option<&Session>,
    ) -> anyhow::Result<(EngineSession, SessionRecord)> {
        let (info, id, listener) = (&login.info, login.info.id(), &self.config.listener);
        let (previous, now) = (resumed.map(Session::engine), timestamp_millis());
        let (created_at, subscriptions) = match &previous {
            Some(previous) => (previous.created_at().await?, previous.subscriptions().await?.read().await.clone()),
            None => (now, Default::default()),
        };
        let fitter = self.scx.extends.fitter_mgr().await.create(info.clone(), id.clone(), listener.clone());
        let is_clean = matches!(&**info, ConnectInfo::V3(_, connect) if connect.clean_session);
        let expiry = if is_clean { Duration::ZERO } else { fitter.session_expiry_interval(None) };
        let window = fitter.max_inflight();
        let record = SessionRecord {
            client_id: id.client_id.to_string(),
            owner: Owner {
                username: id.username.as_ref().map(ToString::to_string),
                userid: login.principal.as_ref().map(|principal| principal.userid.to_string()),
                login: login.principal.as_ref().map_or(0, |principal| principal.login.0),
            },
            connection: encode_connection(info)?,
            created_at,
            expiry_secs: expiry.as_secs().try_into().unwrap_or(u32::MAX),
            will_pending: info.last_will().is_some(),
            receive_maximum: window.get(),
            ..SessionRecord::default()
        };
        let engine = EngineSession::new(
            id.clone(),
            self.scx.clone(),
            usize::MAX,
            listener.clone(),
            fitter,
            login.auth_info.clone(),
            window,
            created_at,
            info.clone(),
            previous.is_some(),
            login.is_superuser,
            true,
            now,
            SessionSubs::from(subscriptions),
            None,
            previous.map(|previous| previous.id.clone()),
        );
        Ok((engine.await?, record))
    }

    /// Puts the login's principal behind the Client Identifier.
    async fn admit(self: &Arc<Self>, who: &Identity, resumed: Option<&Session>) -> Result<(), u8> {
        let previous = resumed.and_then(|session| session.with(|state| state.principal.clone()));
        let (Some(principal), Some(admission)) = (&who.principal, self.admission.get()) else {
            previous.inspect(|previous| self.principals.remove(&previous.client_id, previous.tag));
            return Ok(());
        };
        // Insert first, then confirm: a concurrent change of the user either finds the principal or is seen here.
        self.within_session_limit(who, |principal, max| self.principals.insert_within(principal.clone(), max).is_ok())
            .await?;
        if admission.confirm(principal) {
            return Ok(());
        }
        self.principals.remove(&principal.client_id, principal.tag);
        if let Some(previous) = previous {
            self.principals.insert(previous.clone());
            admission.confirm(&previous);
        }
        Err(code::SERVER_UNAVAILABLE)
    }

    /// Makes room among a user's sessions until `fits` succeeds.
    async fn within_session_limit(
        self: &Arc<Self>,
        who: &Identity,
        fits: impl Fn(&Arc<Principal>, usize) -> bool,
    ) -> Result<(), u8> {
        let Some(principal) = &who.principal else { return Ok(()) };
        let max = if principal.subject().superuser { 0 } else { self.config.sessions_per_user };
        let deadline = Instant::now() + DISCONNECT_GRACE;
        while !fits(principal, max) {
            if self.evict_one(&who.username).await {
                continue;
            }
            if Instant::now() >= deadline {
                self.metrics.too_many_sessions.inc();
                if let Some(suppressed) = self.log.spend() {
                    warn!(
                        target: AUDIT,
                        event = "session_refused",
                        reason = "too_many_sessions",
                        username = who.username,
                        client_id = who.client_id,
                        address = who.address.map(tracing::field::display),
                        suppressed,
                        "session refused"
                    );
                }
                return Err(code::QUOTA_EXCEEDED);
            }
            sleep(LIMIT_RETRY).await;
        }
        Ok(())
    }

    /// Ends the user's session that has been offline for the longest time and holds no message.
    async fn evict_one(self: &Arc<Self>, username: &str) -> bool {
        let idle_since = |state: &mut State| -> Option<i64> {
            let is_empty = state.queue.counts() == (0, 0) && state.unreleased.is_empty();
            let since = if state.is_over() { i64::MIN } else { state.disconnected_at };
            let is_own = state.engine.id.username.as_deref() == Some(username);
            (is_own && is_empty && state.link.is_none() && !state.has_ended).then_some(since)
        };
        let sessions = self.principals.client_ids(username).into_iter().filter_map(|id| self.table.get(&id));
        let mut idle: Vec<_> = sessions.filter_map(|session| Some((session.with(idle_since)?, session))).collect();
        idle.sort_unstable_by_key(|(since, session)| (*since, session.serial));
        for (_, session) in idle {
            // The caller holds another lock, so a long wait could deadlock.
            let Some(lock) = self.table.lock(&session.client_id, LIMIT_RETRY).await else { continue };
            if session.with(|state| state.has_ended) {
                return true;
            }
            if session.with(idle_since).is_some() {
                self.terminate(&lock, &session, Reason::SessionExpiration).await;
                self.metrics.evicted.inc();
                if let Some(suppressed) = self.log.spend() {
                    let client_id = &*session.client_id;
                    info!(target: AUDIT, event = "session_evicted", username, client_id, suppressed, "session limit reached");
                }
                return true;
            }
        }
        false
    }
}
