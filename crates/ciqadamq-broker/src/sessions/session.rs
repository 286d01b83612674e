//! A session while it is connected to this node.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use ciqadamq_core::{Identity, Principal};
use ciqadamq_session_state::{
    self as state, ConnectionId, DiscardCause, Handle, HolderKind, Owner, SessionIdentity, State,
};
use rmqtt::types::{Id, Subscribe};
use tokio::sync::{Mutex, SetOnce};
use tokio::time::timeout;

use crate::base::caller::Caller;
use crate::base::close::Close;
use crate::base::limits::NEAR_LIMIT;
use crate::base::limits::discards::Discards;
use crate::base::limits::holder::Holder;
use crate::base::mailbox::Mailbox;
use crate::base::settings::Settings;
use crate::sessions::accounts::Account;
use crate::sessions::slots::Slot;

/// The object that rmqtt's hooks take. It describes the connection and lists the subscriptions.
pub(crate) type EngineSession = rmqtt::session::Session;

pub(crate) struct Session {
    pub(crate) engine: EngineSession,
    pub(crate) mailbox: Arc<Mailbox>,
    pub(crate) caller: Caller,
    /// `None` for a login that is trusted, or has no userid.
    pub(crate) account: Option<Account>,
    pub(crate) connection: ConnectionId,
    pub(crate) handle: Handle,
    pub(crate) identity: SessionIdentity,
    /// Whether the session began before this connection or may outlive it. If so, the log also serves its unshared
    /// subscriptions.
    pub(crate) is_persistent: bool,
    /// The Session Expiry Interval of the CONNECT.
    pub(crate) expiry_secs: u32,
    /// Sessions are numbered in the order in which they enter the table.
    pub(crate) serial: u64,
    /// The position of the session's CONNECT in the order of arrival.
    pub(crate) arrival: u64,
    /// The permit that counts against the connection limit. It is shared with the next connection during a takeover.
    pub(crate) slot: Arc<Slot>,
    /// Serializes changes to the subscriptions, which plugins can request too. It is held across awaits.
    pub(crate) changing: Mutex<SubscriptionChanges>,
    /// Whether the session may hold messages that its login may not read. That is so if it was resumed, because the rules
    /// may have changed while it was offline, or if the ACL has removed one of its subscriptions.
    pub(crate) may_hold_forbidden: AtomicBool,
    /// Whether `engine` may hold the placeholders of [`crate::sessions::mirror`].
    pub(crate) is_mirrored: AtomicBool,
    /// Set when the connection has detached and left the table.
    pub(crate) gone: SetOnce<()>,
}

/// What earlier changes to a session's subscriptions have left behind.
#[derive(Default)]
pub(crate) struct SubscriptionChanges {
    /// Whether a proposal may still be on its way, so that the replica may not show the final subscriptions.
    pub(crate) may_be_pending: bool,
}

impl Session {
    /// Why the connection must end, if its login is revoked or somebody has asked for that.
    pub(crate) fn due_close(&self) -> Option<Box<Close>> {
        if self.is_revoked() { Some(Close::revoked()) } else { self.mailbox.with(|state| state.close.clone()) }
    }

    /// This session's counterpart in the replica. The identity is compared too, because after the replica has been
    /// replaced the number may name another session.
    pub(crate) fn logged<'a>(&self, state: &'a State) -> Option<&'a state::Session> {
        state.session_by_id(self.handle.session).filter(|session| session.identity() == self.identity)
    }

    /// Closes the connection if its user has been added to or removed from the trusted users. The client must log in
    /// again, because the log records trust only at a login.
    pub(crate) fn close_if_trust_changed(&self, settings: &Settings) {
        if self.caller.has_outdated_trust(settings, &self.engine.id) {
            self.mailbox.request_close(Close::trust_changed());
        }
    }

    /// Warns if the account of the session's user would be nearly full after adding `bytes`.
    ///
    /// Accounts are checked as they grow, because finding the fullest one would visit all users.
    pub(crate) fn watch_account(&self, state: &State, discards: &Discards, bytes: u64) {
        let margin = (state.settings().account_bytes as f64 * (1.0 - NEAR_LIMIT)) as u64;
        let is_nearly_full = self.logged(state).is_some_and(|logged| {
            !state.has_room_in_account(logged, bytes + margin) || state.object_share_ratio(logged) >= NEAR_LIMIT
        });
        if let Some(principal) = self.caller.principal().filter(|_| is_nearly_full) {
            let user = Holder::new(HolderKind::User, principal.userid.as_str());
            discards.note_near_limit(state, &user, DiscardCause::AccountFull);
        }
    }

    pub(crate) fn is_revoked(&self) -> bool {
        self.caller.principal().is_some_and(|principal| principal.is_withdrawn())
    }

    /// Takes the time for which reading must pause because the client has exceeded its publish rate.
    pub(crate) fn take_pause(&self) -> Option<Duration> {
        self.caller.principal().and_then(|principal| principal.meter.take_owed())
    }

    /// Returns whether the connection has detached within `limit`.
    pub(crate) async fn wait_gone(&self, limit: Duration) -> bool {
        timeout(limit, self.gone.wait()).await.is_ok()
    }
}

/// The subscriptions of a session. The filters have no `$share` prefix.
pub(crate) async fn list(engine: &EngineSession) -> Vec<Subscribe> {
    // rmqtt's sessions hold them in memory and cannot fail here.
    let subscriptions = engine.subscriptions().await.unwrap_or_default();
    let subscriptions = subscriptions.read().await;
    let all = subscriptions.iter().map(|(name, options)| {
        let shared = name.strip_prefix("$share/").and_then(|rest| rest.split_once('/'));
        Subscribe {
            topic_filter: shared.map_or_else(|| name.clone(), |(_, filter)| filter.into()),
            opts: options.clone(),
        }
    });
    all.collect()
}

pub(crate) fn identity(id: &Id, principal: Option<Arc<Principal>>) -> Identity {
    Identity {
        client_id: id.client_id.to_string(),
        username: id.username.as_deref().unwrap_or_default().to_owned(),
        address: id.remote_addr,
        principal,
    }
}

pub(crate) fn owner(who: &Identity) -> Owner {
    match &who.principal {
        Some(known) => Owner {
            username: known.username.as_str().into(),
            userid: Some(known.userid.as_str().into()),
            login: known.login,
        },
        None => Owner { username: who.username.as_str().into(), ..Owner::default() },
    }
}
