//! The sessions of this node by Client Identifier, and a lock for each identifier.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rmqtt::types::{ClientId, DashMap};
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::timeout;

use crate::session::{EngineSession, Session};
use crate::storage::Stored;

/// The longest wait for a Client Identifier, and for a connection to detach.
pub(crate) const LOCK_WAIT: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(crate) struct Table {
    sessions: DashMap<ClientId, Arc<Session>>,
    /// An entry exists only while a task holds it or waits for it.
    locks: DashMap<ClientId, Arc<Mutex<()>>>,
    next_serial: AtomicU64,
}

/// The right to create, resume or end the session of one Client Identifier. It is held across awaits.
pub(crate) struct ClientLock<'a> {
    table: &'a Table,
    client_id: ClientId,
    guard: Option<OwnedMutexGuard<()>>,
}

impl Table {
    pub(crate) fn get(&self, client_id: &str) -> Option<Arc<Session>> {
        self.sessions.get(client_id).map(|session| session.value().clone())
    }

    pub(crate) fn all(&self) -> Vec<Arc<Session>> {
        self.sessions.iter().map(|session| session.value().clone()).collect()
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

impl ClientLock<'_> {
    pub(crate) fn session(&self) -> Option<Arc<Session>> {
        self.table.get(&self.client_id)
    }

    /// Creates the session. `prepare` runs before other tasks can see it.
    pub(crate) fn create(
        &self,
        engine: EngineSession,
        stored: Option<Stored>,
        prepare: impl FnOnce(&Session),
    ) -> Arc<Session> {
        let serial = self.table.next_serial.fetch_add(1, Ordering::AcqRel);
        let session = Arc::new(Session::new(serial, engine, stored));
        prepare(&session);
        self.table.sessions.insert(session.client_id.clone(), session.clone());
        session
    }

    pub(crate) fn remove(&self) {
        self.table.sessions.remove(&self.client_id);
    }
}

impl Drop for ClientLock<'_> {
    fn drop(&mut self) {
        self.guard = None;
        self.table.locks.remove_if(&self.client_id, |_, mutex| Arc::strong_count(mutex) == 1);
    }
}
