//! A session: the state that outlives a connection.

use std::num::NonZeroU16;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use ciqadamq_core::{Identity, Principal};
use ciqadamq_protocol::code;
use parking_lot::Mutex;
use rmqtt::codec::v5::ToReasonCode as _;
use rmqtt::hook::Hook;
use rmqtt::types::{ClientId, HashMap, Reason};
use tokio::sync::{Notify, OwnedSemaphorePermit};
use tokio::time::{Instant, timeout};

use crate::queue::Queue;
use crate::storage::Stored;

/// The object that rmqtt's hooks take. It describes the latest connection and holds the subscriptions.
pub(crate) type EngineSession = rmqtt::session::Session;

pub(crate) struct Session {
    pub(crate) client_id: ClientId,
    /// Sessions are numbered in the order of their creation.
    pub(crate) serial: u64,
    /// `None` if the session is not in the store.
    pub(crate) stored: Option<Stored>,
    state: Mutex<State>,
    detached: Notify,
}

pub(crate) struct State {
    pub(crate) engine: EngineSession,
    /// `None` if another plugin accepted the login.
    pub(crate) principal: Option<Arc<Principal>>,
    /// `None` while the session is offline.
    pub(crate) link: Option<Link>,
    pub(crate) queue: Queue,
    /// The number of SUBSCRIBEs in progress. Nothing is sent meanwhile, so that Retained Messages can go first.
    pub(crate) subscribing: u32,
    /// Fingerprints of the QoS 2 messages that the client has published and not released.
    pub(crate) unreleased: HashMap<NonZeroU16, u64>,
    /// The Session Expiry Interval. Zero ends the session with its connection.
    pub(crate) expiry: Duration,
    /// Unix time in milliseconds.
    pub(crate) disconnected_at: i64,
    pub(crate) expires_at: Option<Instant>,
    pub(crate) will_at: Option<Instant>,
    /// The session's entry in [`crate::timers::Timers`].
    pub(crate) timer: Option<Instant>,
    pub(crate) has_ended: bool,
}

/// A session's handle on its connection.
pub(crate) struct Link {
    /// The number of its CONNECT.
    pub(crate) arrival: u64,
    pub(crate) waker: Option<Waker>,
    /// The socket or the window is full, so a new message need not wake the task.
    pub(crate) is_blocked: bool,
    pub(crate) close: Option<Box<Close>>,
    /// Shared with the next connection during a takeover.
    pub(crate) slot: Arc<OwnedSemaphorePermit>,
}

/// Why a connection ends.
#[derive(Clone)]
pub(crate) struct Close {
    /// The Reason Code for DISCONNECT. `None` if the client has left.
    pub(crate) code: Option<u8>,
    pub(crate) reason: Reason,
    pub(crate) publish_will: bool,
}

impl Close {
    pub(crate) fn new(code: u8, reason: Reason) -> Box<Self> {
        Box::new(Self { code: Some(code), reason, publish_will: true })
    }

    pub(crate) fn lost(reason: Reason) -> Box<Self> {
        Box::new(Self { code: None, reason, publish_will: true })
    }

    pub(crate) fn by_plugin(reason: Reason) -> Box<Self> {
        Self::new(reason.to_reason_code().into(), reason)
    }

    pub(crate) fn by_administrator(publish_will: bool) -> Box<Self> {
        Box::new(Self { code: Some(code::ADMINISTRATIVE_ACTION), reason: Reason::ConnectKicked(true), publish_will })
    }

    /// The Will goes as far as the ACL, which audits its refusal. It is never delivered.
    pub(crate) fn revoked() -> Box<Self> {
        Self::by_administrator(true)
    }

    pub(crate) fn shutting_down() -> Box<Self> {
        Self::new(code::SERVER_SHUTTING_DOWN, Reason::from_static("server shutting down"))
    }
}

impl Session {
    /// An offline session with an empty queue.
    pub(crate) fn new(serial: u64, engine: EngineSession, stored: Option<Stored>) -> Self {
        let client_id = engine.id.client_id.to_string().into();
        let state = State {
            engine,
            principal: None,
            link: None,
            queue: Queue::new(stored.is_some()),
            subscribing: 0,
            unreleased: HashMap::default(),
            expiry: Duration::ZERO,
            disconnected_at: 0,
            expires_at: None,
            will_at: None,
            timer: None,
            has_ended: false,
        };
        Self { client_id, serial, stored, state: Mutex::new(state), detached: Notify::new() }
    }

    /// Runs `f` under the session's lock, and keeps the node's queue gauges in step.
    pub(crate) fn with<T>(&self, f: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state.lock();
        let before = state.queue.counts();
        let result = f(&mut state);
        let after = state.queue.counts();
        if after.0 != before.0 {
            state.engine.scx.stats.message_queues.incs(after.0 as isize - before.0 as isize);
        }
        if after.1 != before.1 {
            state.engine.scx.stats.out_inflights.incs(after.1 as isize - before.1 as isize);
        }
        result
    }

    pub(crate) fn engine(&self) -> EngineSession {
        self.with(|state| state.engine.clone())
    }

    pub(crate) fn hooks(&self) -> Arc<dyn Hook> {
        let engine = self.engine();
        engine.scx.extends.hook_mgr().hook(engine.clone())
    }

    pub(crate) fn identity(&self) -> Identity {
        self.with(|state| identity(&state.engine.id, state.principal.clone()))
    }

    pub(crate) fn is_online(&self) -> bool {
        self.with(|state| state.link.is_some())
    }

    /// Asks the connection, if there is one, to end. The first request counts.
    pub(crate) fn request_close(&self, close: Box<Close>) {
        self.with(|state| {
            if let Some(link) = &mut state.link {
                link.close.get_or_insert(close);
            }
            state.wake();
        });
    }

    /// Removes the link. This is the last thing that a connection does to its session without the table's lock.
    pub(crate) fn unlink(&self) {
        self.with(|state| state.link = None);
        self.detached.notify_waiters();
    }

    /// Waits up to `limit` for the connection to detach, and returns whether the session is offline.
    pub(crate) async fn wait_offline(&self, limit: Duration) -> bool {
        let detached = self.detached.notified();
        !self.is_online() || timeout(limit, detached).await.is_ok()
    }
}

impl State {
    pub(crate) fn wake(&mut self) {
        if let Some(waker) = self.link.as_mut().and_then(|link| link.waker.take()) {
            waker.wake();
        }
    }

    pub(crate) fn is_revoked(&self) -> bool {
        self.principal.as_ref().is_some_and(|principal| principal.is_withdrawn())
    }

    /// Whether the session is offline and may not be resumed.
    pub(crate) fn is_over(&self) -> bool {
        let has_expired = self.expiry.is_zero() || self.expires_at.is_some_and(|at| at <= Instant::now());
        self.link.is_none() && (has_expired || self.is_revoked())
    }
}

pub(crate) fn identity(id: &rmqtt::types::Id, principal: Option<Arc<Principal>>) -> Identity {
    Identity {
        client_id: id.client_id.to_string(),
        username: id.username.as_deref().unwrap_or_default().to_owned(),
        address: id.remote_addr,
        principal,
    }
}
