//! The connected sessions of this node by Client Identifier, and a lock for each identifier.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rmqtt::types::{ClientId, DashMap};
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::timeout;

use crate::delivery::mailbox::Mailbox;
use crate::sessions::session::Session;
use crate::sessions::shards::Shards;

/// The longest wait for a Client Identifier, and for a connection to detach.
pub(crate) const LOCK_WAIT: Duration = Duration::from_secs(5);
/// A DISCONNECT may be read after a CONNECT that was sent later. A login that an online session obstructs waits this long.
pub(crate) const DISCONNECT_GRACE: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(crate) struct Table {
    sessions: Shards<Arc<Session>>,
    /// An entry exists only while a task holds it or waits for it.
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

    /// The mailbox of a session that is numbered below `horizon`.
    pub(crate) fn mailbox_before(&self, client_id: &str, horizon: u64) -> Option<Arc<Mailbox>> {
        let shard = self.sessions.of(client_id).read();
        shard.get(client_id).filter(|session| session.serial < horizon).map(|session| session.mailbox.clone())
    }

    /// Adds a session with the next number. The caller holds the lock, and the previous connection is gone.
    pub(crate) fn insert(&self, build: impl FnOnce(u64) -> Session) -> Arc<Session> {
        let session = Arc::new(build(self.next_serial.fetch_add(1, Ordering::AcqRel)));
        let client_id: &ClientId = &session.engine.id.client_id;
        self.sessions.of(client_id).write().insert(client_id.clone(), session.clone());
        session
    }

    /// Only the session's connection calls this, and only once.
    pub(crate) fn remove(&self, session: Arc<Session>) {
        let client_id: &ClientId = &session.engine.id.client_id;
        self.sessions.of(client_id).write().remove(client_id);
        session.gone.set(()).ok();
    }

    /// Yields every session that stays connected meanwhile, and holds no lock between two.
    pub(crate) fn all(&self) -> impl Iterator<Item = Arc<Session>> + Send {
        self.sessions.values()
    }

    pub(crate) fn len(&self) -> usize {
        self.sessions.len()
    }

    /// Every session created from now on has at least this number.
    pub(crate) fn next_serial(&self) -> u64 {
        self.next_serial.load(Ordering::Acquire)
    }

    /// `None` if the identifier is still locked after `wait`.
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
