//! The connected sessions of this node by Client Identifier, and a lock for each identifier.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rmqtt::types::{ClientId, DashMap};
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::timeout;

use crate::base::mailbox::Mailbox;
use crate::sessions::session::Session;
use crate::sessions::shards::Shards;

/// The longest wait for a Client Identifier, and for a connection to detach.
pub(crate) const LOCK_WAIT: Duration = Duration::from_secs(5);
/// How long a login waits for an online session that is in its way to disconnect. The broker may read a DISCONNECT only
/// after a CONNECT that was sent later.
pub(crate) const DISCONNECT_GRACE: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(crate) struct Table {
    sessions: Shards<Arc<Session>>,
    /// The lock of each Client Identifier. An entry exists only while a task holds the lock or waits for it.
    locks: DashMap<ClientId, Arc<Mutex<()>>>,
    next_serial: AtomicU64,
}

/// Orders this node's logins for one Client Identifier. It is held across awaits.
pub(crate) struct ClientLock<'a> {
    table: &'a Table,
    client_id: ClientId,
    guard: Option<OwnedMutexGuard<()>>,
}

impl Table {
    pub(crate) fn get(&self, client_id: &str) -> Option<Arc<Session>> {
        self.sessions.of(client_id).read().get(client_id).cloned()
    }

    /// The mailbox of a session whose serial number is below `horizon`.
    pub(crate) fn mailbox_before(&self, client_id: &str, horizon: u64) -> Option<Arc<Mailbox>> {
        let shard = self.sessions.of(client_id).read();
        shard.get(client_id).filter(|session| session.serial < horizon).map(|session| session.mailbox.clone())
    }

    /// Adds a session with the next serial number. The caller holds the client's lock, and the previous connection is
    /// gone.
    pub(crate) fn insert(&self, build: impl FnOnce(u64) -> Session) -> Arc<Session> {
        let session = Arc::new(build(self.next_serial.fetch_add(1, Ordering::AcqRel)));
        let client_id: &ClientId = &session.engine.id.client_id;
        self.sessions.of(client_id).write().insert(client_id.clone(), session.clone());
        session
    }

    /// Removes a session and marks it as gone. Only the session's own connection calls this, and only once.
    pub(crate) fn remove(&self, session: Arc<Session>) {
        let client_id: &ClientId = &session.engine.id.client_id;
        self.sessions.of(client_id).write().remove(client_id);
        session.gone.set(()).ok();
    }

    /// Iterates over the sessions, and holds no lock between two items. It yields at least every session that stays
    /// connected during the iteration.
    pub(crate) fn all(&self) -> impl Iterator<Item = Arc<Session>> + Send {
        self.sessions.values()
    }

    pub(crate) fn len(&self) -> usize {
        self.sessions.len()
    }

    /// Every session created from now on has at least this serial number.
    pub(crate) fn next_serial(&self) -> u64 {
        self.next_serial.load(Ordering::Acquire)
    }

    /// Locks a Client Identifier. Returns `None` if it is still locked after `wait`.
    pub(crate) async fn lock(&self, client_id: &str, wait: Duration) -> Option<ClientLock<'_>> {
        let mut lock = ClientLock { table: self, client_id: client_id.into(), guard: None };
        let mutex = self.locks.entry(lock.client_id.clone()).or_default().clone();
        let guard = timeout(wait, mutex.lock_owned()).await;
        lock.guard = Some(guard.ok()?);
        Some(lock)
    }
}

impl Drop for ClientLock<'_> {
    fn drop(&mut self) {
        self.guard = None;
        self.table.locks.remove_if(&self.client_id, |_, mutex| Arc::strong_count(mutex) == 1);
    }
}
