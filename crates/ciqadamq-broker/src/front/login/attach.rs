//! Gives an authenticated connection its session: ownership, limits and takeover.

use std::num::NonZeroU16;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ciqadamq_codec::{encode_connection, encode_details};
use ciqadamq_core::jwt::redact;
use ciqadamq_core::{AUDIT, Claim, Identity, Principal, ServiceAction, ServiceRefusal, excerpt};
use ciqadamq_os::resources::Usage;
use ciqadamq_protocol::code;
use ciqadamq_session_log::Availability;
use ciqadamq_session_state::{self as state, Attach, CloseReason, Detach, DiscardCause, Epoch, Refusal, Token, Will};
use rmqtt::acl::AuthInfo;
use rmqtt::types::{ConnectInfo, FitterType, Id};
use rmqtt::utils::timestamp_millis;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use crate::base::caller::Caller;
use crate::base::close::Close;
use crate::base::env::Env;
use crate::base::failure::Failure;
use crate::base::limits::holder::Holder;
use crate::base::mailbox::Mailbox;
use crate::base::message::seconds;
use crate::front::login::client_events::ClientEvents;
use crate::front::login::denial::Denial;
use crate::front::login::pacing::Pacing;
use crate::front::login::restrictions;
use crate::replica::view::View;
use crate::replica::{Attached, Flush};
use crate::sessions::Sessions;
use crate::sessions::access::owners::{Owners, Standing};
use crate::sessions::access::{kept, plugin_acl};
use crate::sessions::session::{EngineSession, Session, identity, owner};
use crate::sessions::slots::{Slot, Slots};
use crate::sessions::table::{DISCONNECT_GRACE, LOCK_WAIT};

const RETRY: Duration = Duration::from_millis(25);
const FIRST_WINDOW: NonZeroU16 = NonZeroU16::new(64).unwrap();

/// An accepted login.
pub(crate) struct Login {
    pub(crate) info: Arc<ConnectInfo>,
    pub(crate) caller: Caller,
    pub(crate) auth_info: Option<AuthInfo>,
    pub(crate) arrival: u64,
}

/// The session that has the login's Client Identifier.
struct IdHolder {
    view: View,
    epoch: Epoch,
    identity: state::SessionIdentity,
    has_expired: bool,
    has_will: bool,
    /// Whether the session is persistent and has subscriptions or messages.
    has_queue: bool,
}

struct Attempt<'a> {
    env: &'a Env,
    sessions: &'a Sessions,
    owners: &'a Owners,
    events: &'a ClientEvents,
    login: &'a Login,
    token: Option<Token>,
    who: Identity,
    fitter: FitterType,
    mailbox: Arc<Mailbox>,
    slot: Arc<Slot>,
    /// The connection that has the Client Identifier on this node.
    predecessor: Option<Arc<Session>>,
}

/// Admits logins to their sessions.
pub(crate) struct Logins {
    env: Arc<Env>,
    sessions: Arc<Sessions>,
    owners: Arc<Owners>,
    events: Arc<ClientEvents>,
    slots: Arc<Slots>,
    arrivals: AtomicU64,
    pacing: Pacing,
}

impl Logins {
    pub(crate) fn new(env: Arc<Env>, sessions: Arc<Sessions>, owners: Arc<Owners>, events: Arc<ClientEvents>) -> Self {
        let slots = Slots::new(env.settings().connections_max);
        Self { env, sessions, owners, events, slots, arrivals: AtomicU64::new(0), pacing: Pacing::default() }
    }

    pub(crate) fn pacing(&self) -> &Pacing {
        &self.pacing
    }

    pub(crate) fn slots(&self) -> &Slots {
        &self.slots
    }

    /// Numbers CONNECT packets in their order of arrival.
    pub(crate) fn next_arrival(&self) -> u64 {
        self.arrivals.fetch_add(1, Ordering::Relaxed)
    }

    /// Returns the session, or why the CONNECT is refused.
    pub(crate) async fn attach(&self, login: &Login) -> Result<(Arc<Session>, Attached), Denial> {
        let id = login.info.id();
        if self.sessions.replica().hold().await != Availability::Leased {
            return Err(Denial::no_quorum());
        }
        let token = restrictions::token_of(self.sessions.replica(), login);
        restrictions::check(self.sessions.replica(), login, token)?;
        self.check_userid(&login.caller)?;
        let without_will = self.without_forbidden_will(login).await;
        let login = without_will.as_ref().unwrap_or(login);
        let lock = self.sessions.table().lock(&id.client_id, LOCK_WAIT).await;
        let _lock = lock.ok_or_else(|| Denial::unavailable("another login with this client id has not finished"))?;
        if self.sessions.is_draining() {
            return Err(Denial::unavailable("the node is shutting down"));
        }
        let predecessor = self.sessions.table().get(&id.client_id);
        if predecessor.is_none() && !login.caller.is_trusted() && Usage::current().refuses_untrusted {
            return Err(Denial::short_of_memory());
        }
        let slot = predecessor.as_ref().map(|session| session.slot.clone());
        let slot = slot.or_else(|| self.slots.take(login.caller.is_trusted()).map(Arc::new));
        let listener = self.env.listener().clone();
        let attempt = Attempt {
            env: &self.env,
            sessions: &self.sessions,
            owners: &self.owners,
            events: &self.events,
            login,
            token,
            who: identity(id, login.caller.principal.clone()),
            fitter: self.env.scx().extends.fitter_mgr().await.create(login.info.clone(), id.clone(), listener),
            mailbox: Arc::new(Mailbox::new(self.env.scx().clone(), id.clone())),
            slot: slot.ok_or_else(|| {
                Denial::new(code::SERVER_UNAVAILABLE, "max_connections", "the node has reached mqtt.max_connections")
            })?,
            predecessor,
        };
        let (attached, holder) = attempt.commit().await.map_err(|failure| attempt.refuse(&failure))?;
        let session = attempt.enter(attached, holder).await.map_err(|failure| {
            self.sessions.replica().detach(attached.connection, Detach::default());
            self.owners.recheck(&attempt.who.username);
            attempt.refuse(&failure)
        })?;
        // A reload of the trusted users during the login has missed this connection.
        session.close_if_trust_changed(&self.env.settings());
        if login.caller.is_superuser() {
            self.audit_superuser(id);
        }
        Ok((session, attached))
    }

    /// Refuses a user of rmqtt's plugins who has a backend's userid, and so could read its topics and take its sessions.
    ///
    /// Only built-in users count. A trusted session may be the user's own, from a time when it was a superuser.
    fn check_userid(&self, caller: &Caller) -> Result<(), Denial> {
        let is_checked = !caller.is_trusted() && plugin_acl::is_of_plugin(caller.principal());
        let Some(principal) = caller.principal().filter(|_| is_checked) else { return Ok(()) };
        let detail = "the userid belongs to a built-in superuser or trusted user";
        match self.owners.backend_user(&principal.userid) {
            Ok(None) => Ok(()),
            Ok(Some(_)) => Err(Denial::new(code::NOT_AUTHORIZED, "invalid_token", detail)),
            Err(failure) => Err(Denial::unavailable(failure.to_string())),
        }
    }

    /// Returns the login without its Will, if a plugin's rules forbid that Will.
    async fn without_forbidden_will(&self, login: &Login) -> Option<Login> {
        let Login { info, caller, auth_info, arrival } = login;
        if plugin_acl::may_leave_will(&self.owners, info, auth_info.as_ref(), caller).await {
            return None;
        }
        let mut info = ConnectInfo::clone(info);
        match &mut info {
            ConnectInfo::V3(_, connect) => connect.last_will = None,
            ConnectInfo::V5(_, connect) => connect.last_will = None,
        }
        Some(Login { info: Arc::new(info), caller: caller.clone(), auth_info: auth_info.clone(), arrival: *arrival })
    }

    fn audit_superuser(&self, id: &Id) {
        // A backend may connect for each message, with a new Client Identifier.
        let client = (&id.username, id.remote_addr.map(|address| address.ip()));
        let Some(suppressed) = self.env.log_budget().spend_about((), client) else { return };
        info!(
            target: AUDIT,
            event = "superuser_login",
            username = excerpt(redact(id.username.as_deref().unwrap_or_default())),
            client_id = excerpt(&id.client_id),
            address = id.remote_addr.map(tracing::field::display),
            suppressed,
            "superuser logged in"
        );
    }
}

impl Attempt<'_> {
    /// Commits `Attach`. Also returns the session that had the Client Identifier before.
    async fn commit(&self) -> Result<(Attached, Option<IdHolder>), Failure> {
        let (replica, command, began) = (self.sessions.replica(), self.command()?, Instant::now());
        let mut has_waited_for_room = false;
        loop {
            let (holder, is_in_time) = (self.holder(), began.elapsed() < LOCK_WAIT);
            let claim = match holder.as_ref().map(|holder| (holder, self.claim(holder))) {
                None => None,
                Some((_, Some(state::Claim::Refuse))) => return Err(Refusal::NotOwner.into()),
                Some((holder, Some(claim))) => {
                    self.check_service_user(holder).await?;
                    self.let_holder_leave(holder, command.sessions_max).await?;
                    Some((holder.epoch, claim))
                }
                Some((_, None)) if is_in_time => {
                    sleep(RETRY).await;
                    continue;
                }
                Some((_, None)) => {
                    return Err(Failure::other(
                        "the user directory is unavailable, or the user has no topic permissions for its session",
                    ));
                }
            };
            self.confirm()?;
            if self.sessions.login_pause().is_in_force(replica) {
                return Err(Refusal::Restoring.into());
            }
            let flush = Flush::now_if(
                command.expiry_secs > 0 || holder.as_ref().is_some_and(|holder| holder.view.expiry_secs > 0),
            );
            let identity = holder.as_ref().map(|holder| holder.identity);
            let mut client = state::Client::new(self.fitter.max_inflight(), self.login.caller.is_trusted());
            client.token = self.token;
            match replica
                .attach(Attach { claim, ..command.clone() }, identity, client, self.mailbox.clone(), flush)
                .await
            {
                Err(Failure::Refused(Refusal::Conflict)) if is_in_time => {}
                Err(Failure::Refused(Refusal::TooManySessions)) if !has_waited_for_room => {
                    has_waited_for_room = true;
                    sleep(DISCONNECT_GRACE).await;
                }
                outcome => return Ok((outcome?, holder)),
            }
        }
    }

    fn command(&self) -> Result<Attach, Failure> {
        let (info, settings) = (&*self.login.info, self.env.settings());
        let is_clean = matches!(info, ConnectInfo::V3(_, connect) if connect.clean_session);
        let will = info.last_will().map(|will| {
            let delay_secs = seconds(will.will_delay_interval().unwrap_or_default());
            encode_connection(info).map(|content| Will { delay_secs, content: content[..].into() })
        });
        let is_limited = self.login.caller.principal().is_some_and(|principal| !principal.subject().superuser);
        Ok(Attach {
            client_id: self.who.client_id.as_str().into(),
            owner: owner(&self.who),
            claim: None,
            clean_start: info.clean_start(),
            expiry_secs: if is_clean { 0 } else { seconds(self.fitter.session_expiry_interval(None)) },
            will: will.transpose().map_err(Failure::other)?,
            details: encode_details(info).map_err(Failure::other)?[..].into(),
            window: self.fitter.max_inflight().min(FIRST_WINDOW),
            window_bytes: settings.queue_bytes_max as u64,
            sessions_max: if is_limited { settings.sessions_per_user.try_into().unwrap_or(0) } else { 0 },
        })
    }

    fn holder(&self) -> Option<IdHolder> {
        self.sessions.replica().read(|state| {
            let session = state.session(&self.who.client_id)?;
            let has_expired = session.expires_at() <= self.sessions.replica().log.now();
            Some(IdHolder {
                view: View::brief(session),
                epoch: session.attach_epoch,
                identity: session.identity(),
                has_expired,
                has_will: session.has_will(),
                has_queue: session.is_persistent
                    && session.subscriptions.len() + session.queued() + session.in_flight().len() > 0,
            })
        })
    }

    /// Decides whether the login resumes or replaces the holder's session, or is refused. Returns `None` if the user
    /// directory cannot tell yet, or if the user's topic permissions are being replaced.
    fn claim(&self, holder: &IdHolder) -> Option<state::Claim> {
        let Some(admission) = self.owners.admission() else { return Some(state::Claim::Resume) };
        let (owner, standing) = self.owners.judge(&holder.view.client_id, &holder.view.owner);
        let is_same_person = owner.username == self.who.username
            || owner
                .principal
                .as_ref()
                .zip(self.who.principal.as_ref())
                .is_some_and(|(old, new)| old.userid == new.userid);
        let is_reused = self.env.settings().reuse_offline_client_ids && !holder.view.is_online && !is_same_person;
        let is_protected = holder.has_queue
            && owner.username != self.who.username
            && self
                .who
                .principal
                .as_ref()
                .is_some_and(|new| new.permissions().is_some_and(|own| !own.may_delete_queue(&new.subject())));
        Some(match standing {
            _ if holder.has_expired => state::Claim::Replace,
            Standing::Revoked => state::Claim::Replace,
            _ if is_protected => state::Claim::Refuse,
            _ if is_reused => state::Claim::Replace,
            Standing::Unknown => return None,
            Standing::Kept => kept::claim(&self.who, &owner, holder.has_queue && !self.login.info.clean_start())?,
            Standing::Valid => match admission.claim(&self.who, &owner) {
                Claim::Resume => state::Claim::Resume,
                Claim::Replace => state::Claim::Replace,
                Claim::Refuse => state::Claim::Refuse,
            },
        })
    }

    /// Checks that a service user may discard another user's session, as happens when offline Client Identifiers are
    /// reused.
    async fn check_service_user(&self, holder: &IdHolder) -> Result<(), Failure> {
        let Some(service) = self.who.principal.as_deref().and_then(Principal::service) else { return Ok(()) };
        let owner = &holder.view.owner;
        if *owner.username == *self.who.username || holder.has_expired {
            return Ok(());
        }
        let (owner, standing) = self.owners.judge(&holder.view.client_id, owner);
        if standing == Standing::Revoked {
            return Ok(());
        }
        // The service knows only service users, so it cannot permit discarding the session of any other kind of user.
        if owner.principal.as_deref().and_then(Principal::service).is_none() {
            return Err(Refusal::NotOwner.into());
        }
        service.check(ServiceAction::ReplaceSession).await.map_err(|refusal| match refusal {
            ServiceRefusal::Denied => Refusal::NotOwner.into(),
            ServiceRefusal::Unavailable => Failure::other(refusal),
        })
    }

    /// Gives the holder's connection time to read what has arrived, and to commit it: acknowledgements, or a
    /// DISCONNECT that cancels its Will.
    async fn let_holder_leave(&self, holder: &IdHolder, sessions_max: u32) -> Result<(), Failure> {
        let (replica, username) = (self.sessions.replica(), &*self.who.username);
        let Some(predecessor) = &self.predecessor else {
            if holder.has_will || holder.view.counts.1 > 0 {
                replica.until(DISCONNECT_GRACE, || self.holder().is_none_or(|holder| !holder.view.is_online)).await;
            }
            return Ok(());
        };
        // This login arrived first but was overtaken. Refuse it, because the client has usually given up the earlier
        // attempt.
        if predecessor.arrival > self.login.arrival {
            return Err(Refusal::Stale.into());
        }
        let may_be_refused = *holder.view.owner.username != *username
            && sessions_max > 0
            && replica.read(|state| state.sessions_of(username).count()) >= sessions_max as usize;
        if may_be_refused { Ok(()) } else { self.close_predecessor().await }
    }

    async fn close_predecessor(&self) -> Result<(), Failure> {
        let Some(predecessor) = &self.predecessor else { return Ok(()) };
        self.sessions.replica().with_node(|node, state| node.expect_successor(state, predecessor.connection));
        predecessor.mailbox.request_close(Close::by_log(CloseReason::TakenOver));
        if predecessor.wait_gone(LOCK_WAIT).await { Ok(()) } else { Err(Failure::TimedOut) }
    }

    /// Adds the attached connection to the table, and registers its principal under the Client Identifier.
    async fn enter(&self, attached: Attached, holder: Option<IdHolder>) -> Result<Arc<Session>, Failure> {
        let login = self.login;
        let replica = self.sessions.replica();
        self.close_predecessor().await?;
        replica.reach(attached.barrier).await;
        if holder.is_some() && !attached.is_present {
            // Plugins should hear of the old session's end before the new one's start.
            replica.reports.handled(DISCONNECT_GRACE).await;
        }
        if let Some(holder) = &holder {
            self.events.follow(&holder.view, holder.epoch).await;
        }
        let current = replica.read(|state| {
            let session = state.session(&self.who.client_id)?;
            let is_ours = session.connection() == Some((replica.log.process(), attached.connection));
            is_ours.then(|| (View::of(session), session.handle(), session.identity(), session.is_persistent))
        });
        let (view, handle, identity, is_persistent) = current.ok_or(Refusal::Stale)?;
        let engine = EngineSession::new(
            login.info.id().clone(),
            self.env.scx().clone(),
            usize::MAX,
            self.env.listener().clone(),
            self.fitter.clone(),
            login.auth_info.clone(),
            self.fitter.max_inflight(),
            view.created_at,
            login.info.clone(),
            attached.is_present,
            login.caller.has_engine_flag(),
            true,
            timestamp_millis(),
            view.subscription_map(),
            None,
            holder.filter(|_| attached.is_present).map(|holder| holder.view.id()),
        );
        let engine = engine.await.map_err(Failure::other)?;
        if let Some(principal) = &login.caller.principal {
            // Insert first, then confirm: a concurrent change of the user either finds the principal or is seen here.
            self.sessions.principals().insert(principal.clone());
            self.confirm().inspect_err(|_| self.sessions.principals().remove(&principal.client_id, principal.tag))?;
        }
        let messages_per_sec = self.env.settings().messages_per_sec;
        let untrusted = login.caller.principal().filter(|_| !login.caller.is_trusted());
        Ok(self.sessions.table().insert(|serial| Session {
            engine,
            mailbox: self.mailbox.clone(),
            caller: login.caller.clone(),
            account: untrusted.map(|user| self.sessions.accounts().open(user, messages_per_sec)),
            connection: attached.connection,
            handle,
            identity,
            is_persistent,
            expiry_secs: view.expiry_secs,
            serial,
            arrival: login.arrival,
            slot: self.slot.clone(),
            changing: Default::default(),
            may_hold_forbidden: attached.is_present.into(),
            is_mirrored: Default::default(),
            gone: Default::default(),
        }))
    }

    fn confirm(&self) -> Result<(), Failure> {
        let both = self.owners.admission().zip(self.login.caller.principal());
        if both.is_none_or(|(admission, principal)| admission.confirm(principal)) {
            Ok(())
        } else {
            Err(Refusal::Revoked.into())
        }
    }

    fn refuse(&self, failure: &Failure) -> Denial {
        if let Err(denial) = restrictions::check(self.sessions.replica(), self.login, self.token) {
            return denial;
        }
        let who = &self.who;
        match failure {
            Failure::Refused(Refusal::NotOwner) => {
                Denial::new(code::NOT_AUTHORIZED, "foreign_client_id", failure.to_string())
            }
            Failure::Refused(Refusal::Stale) => Denial::unavailable("a later login with this client id came first"),
            Failure::NoQuorum => Denial::no_quorum(),
            Failure::Refused(Refusal::TooManySessions) => {
                self.env.metrics().too_many_sessions.inc();
                if let Some(principal) = &who.principal {
                    self.env.suspects().note_too_many_sessions(principal.userid.as_str(), &principal.username);
                }
                if let Some(suppressed) = self.env.log_budget().spend() {
                    warn!(
                        target: AUDIT,
                        event = "session_refused",
                        reason = "too_many_sessions",
                        username = who.username,
                        client_id = who.client_id,
                        address = who.address.map(tracing::field::display),
                        check = "limits.sessions_per_user",
                        suppressed,
                        "session refused"
                    );
                }
                Denial::audited(code::QUOTA_EXCEEDED)
            }
            Failure::Refused(Refusal::SessionsFull) => {
                let discards = &self.env.metrics().discards;
                self.sessions
                    .replica()
                    .read(|state| discards.note_refusal(state, &Holder::store(), DiscardCause::SessionsFull));
                Denial::new(code::QUOTA_EXCEEDED, "sessions_full", failure.to_string())
            }
            _ => Denial::unavailable(failure.to_string()),
        }
    }
}
