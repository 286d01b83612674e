//! Opens the connections to one node, and hands them to the calls.
//!
//! No attempt belongs to a call. A call waits for the next connection that opens or becomes free, and a connection that
//! opens too late serves the next call. Each attempt is a task that ends within its own time limits.

use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use ciqadamq_core::{Lane, PeerError, watched, with_causes};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until, timeout};

use crate::connection::{Connection, Protocol};
use crate::http::{BaseUrl, HttpConnection};
use crate::pace::{AttemptId, Pace};
use crate::pool::{Grant, Need, Pool};
use crate::trust::Trust;

/// The start of the error text for a node whose certificate this one refuses, or that refuses TLS.
pub const HANDSHAKE_REFUSED: &str = "the TLS handshake was refused";

/// The time limit for TCP to connect. A node is also unreachable if it has given no call a connection for this long.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The called node has the same limit.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a waiting call looks for stalled attempts.
const REVIEW: Duration = Duration::from_millis(50);

pub(crate) struct Dialler {
    base: Result<BaseUrl, PeerError>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    pool: Pool,
    pace: Pace,
    /// Whether a task runs [`close_expired`].
    is_watched: bool,
}

/// Why an attempt has no connection.
enum Failure {
    /// It has timed out, or others have taken its place. The waiting calls have their own limit.
    Abandoned,
    Unreachable(String),
    Rejected(String),
}

impl Dialler {
    pub(crate) fn new(url: &str, trust: &Trust) -> Arc<Self> {
        Arc::new(Self { base: BaseUrl::parse(url, trust), state: Mutex::default() })
    }

    pub(crate) fn base(&self) -> Result<&BaseUrl, PeerError> {
        self.base.as_ref().map_err(Clone::clone)
    }

    /// Takes an idle connection.
    pub(crate) fn take(&self, need: Need) -> Option<Connection> {
        self.state.lock().pool.take(need, Instant::now())
    }

    /// Takes an idle connection, or waits for one. The error is [`PeerError::Unreachable`].
    pub(crate) async fn acquire(self: &Arc<Self>, lane: Lane, need: Need) -> Grant {
        self.base()?;
        let began = Instant::now();
        let granted = {
            let State { pool, pace, .. } = &mut *self.state.lock();
            if let Some(connection) = pool.take(need, began) {
                return Ok(connection);
            }
            if let Some(reason) = pace.rejection(began) {
                return Err(PeerError::Unreachable(reason.to_owned()));
            }
            pool.wait(lane, need, pace.next_id())
        };
        let mut waiting = Waiting { dialler: self, granted };
        loop {
            self.dial();
            if let Ok(grant) = timeout(REVIEW, &mut waiting.granted).await {
                return grant.unwrap_or_else(|error| Err(PeerError::Unreachable(error.to_string())));
            }
            let progress = self.state.lock().pool.progress(need).map_or(began, |at| at.max(began));
            if progress.elapsed() >= CONNECT_TIMEOUT {
                let reason = self.obstacle().unwrap_or_else(|| "connecting timed out".into());
                return Err(PeerError::Unreachable(reason));
            }
        }
    }

    /// Takes a connection that is ready for a call.
    pub(crate) fn put(self: &Arc<Self>, connection: Connection) {
        let mut state = self.state.lock();
        state.pool.put(connection, Instant::now());
        if !std::mem::replace(&mut state.is_watched, true) {
            drop(state);
            tokio::spawn(watched("idle connections to nodes", close_expired(Arc::downgrade(self))));
        }
    }

    pub(crate) fn close_idle(&self) {
        self.state.lock().pool.close_idle();
    }

    /// Pauses after a connection that was in vain. Meanwhile, calls that need a new one fail with this reason.
    pub(crate) fn back_off(&self, reason: &str) {
        let State { pool, pace, .. } = &mut *self.state.lock();
        pace.rejected(reason, Instant::now());
        pool.fail(pace.next_id(), reason);
    }

    /// Describes the step that holds new connections up, unless it is TCP.
    pub(crate) fn obstacle(&self) -> Option<String> {
        let unresolved = self.base().ok()?.endpoint.unresolved().map(|error| error.to_string());
        unresolved.or_else(|| self.state.lock().pace.is_in_handshake().then(|| "the TLS handshake is slow".into()))
    }

    /// Starts the attempts that are due.
    fn dial(self: &Arc<Self>) {
        let next = || {
            let State { pool, pace, .. } = &mut *self.state.lock();
            pace.start(pool.waiting(), Instant::now())
        };
        while let Some(id) = next() {
            let dialler = self.clone();
            tokio::spawn(watched("a new connection to a node", async move {
                let outcome = dialler.connect(id).await;
                dialler.conclude(id, outcome);
            }));
        }
    }

    async fn connect(&self, id: AttemptId) -> Result<Connection, Failure> {
        let base = self.base().map_err(|_| Failure::Abandoned)?;
        let socket = timeout(CONNECT_TIMEOUT, base.endpoint.connect()).await.map_err(|_| Failure::Abandoned)?;
        let socket = socket.map_err(|error| Failure::Unreachable(error.to_string()))?;
        let opened_at = Instant::now();
        if !self.state.lock().pace.connected(id, opened_at) {
            return Err(Failure::Abandoned);
        }
        let http = match base.tls() {
            Some((tls, host)) => {
                let secured = timeout(HANDSHAKE_TIMEOUT, tls.connect(host, socket)).await;
                HttpConnection::open(secured.map_err(|_| Failure::Abandoned)?.map_err(handshake_failure)?).await
            }
            None => HttpConnection::open(socket).await,
        };
        let http = http.map_err(|error| Failure::Unreachable(with_causes(&error)))?;
        Ok(Connection { protocol: Protocol::Http(http), opened_at })
    }

    fn conclude(self: &Arc<Self>, id: AttemptId, outcome: Result<Connection, Failure>) {
        // The waiting calls go first, or another attempt could start for them.
        match outcome {
            Ok(connection) => {
                self.put(connection);
                self.state.lock().pace.succeeded(id, Instant::now());
            }
            Err(failure) => {
                match failure {
                    Failure::Abandoned => {}
                    Failure::Unreachable(reason) => self.state.lock().pool.fail(id, &reason),
                    Failure::Rejected(reason) => self.back_off(&reason),
                }
                self.state.lock().pace.failed(id);
            }
        }
        self.dial();
    }
}

/// A call's place in the queue. If the call gives up just as it gets a connection, that goes to the next.
struct Waiting<'a> {
    dialler: &'a Arc<Dialler>,
    granted: oneshot::Receiver<Grant>,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.granted.close();
        if let Ok(Ok(connection)) = self.granted.try_recv() {
            self.dialler.put(connection);
        }
    }
}

/// A node that stops, or its proxy, closes the connection instead. That must not delay the node's return.
fn handshake_failure(error: io::Error) -> Failure {
    match error.kind() {
        io::ErrorKind::InvalidData => Failure::Rejected(format!("{HANDSHAKE_REFUSED}: {error}")),
        _ => Failure::Unreachable(format!("the TLS handshake ended early: {error}")),
    }
}

/// Closes the connections that no call takes. It ends when it finds the pool empty or dropped.
async fn close_expired(dialler: Weak<Dialler>) {
    let expire = |dialler: Arc<Dialler>| {
        let mut state = dialler.state.lock();
        let next = state.pool.expire(Instant::now());
        state.is_watched = next.is_some();
        next
    };
    while let Some(next) = dialler.upgrade().and_then(expire) {
        sleep_until(next).await;
    }
}
