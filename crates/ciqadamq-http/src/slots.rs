//! Limits the connections that are served, in total and for each host.
//!
//! A connection over its host's limit waits for a turn. It gives its place back meanwhile, so that the waiting
//! connections of one host keep no other host out.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ciqadamq_core::{LogBudget, host_key};
use ciqadamq_os::resources::Caller;
use parking_lot::Mutex;
use prometheus::IntGauge;
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use tracing::warn;

use crate::config::ListenerConfig;

/// The longest wait for a turn.
const WAIT_MAX: Duration = Duration::from_secs(30);

pub(crate) struct Slots {
    listener: &'static str,
    free: Arc<Semaphore>,
    waiting_room: Semaphore,
    per_host_max: usize,
    /// It has no entry for a host without connections.
    hosts: Mutex<HashMap<IpAddr, Host>>,
    open: Option<IntGauge>,
    log: LogBudget,
}

struct Host {
    /// The connections that are served or wait.
    connections: usize,
    turns: Arc<Semaphore>,
}

/// One connection's place, which is free again when this is dropped.
pub(crate) struct Slot {
    slots: Arc<Slots>,
    host: Option<IpAddr>,
    /// `None` while the connection waits.
    place: Option<OwnedSemaphorePermit>,
    turn: Option<OwnedSemaphorePermit>,
}

/// Tells a connection whether others of its host wait for it to end.
#[derive(Clone)]
pub(crate) struct Queue {
    slots: Arc<Slots>,
    host: IpAddr,
}

impl Slots {
    pub(crate) fn new(config: &ListenerConfig) -> Arc<Self> {
        Arc::new(Self {
            listener: config.name,
            free: Arc::new(Semaphore::new(config.max_connections.min(Semaphore::MAX_PERMITS))),
            waiting_room: Semaphore::new(config.max_waiting.min(Semaphore::MAX_PERMITS)),
            per_host_max: match config.max_connections_per_address {
                0 => Semaphore::MAX_PERMITS,
                max => max.min(Semaphore::MAX_PERMITS),
            },
            hosts: Mutex::default(),
            open: config.connections.clone(),
            log: LogBudget::default(),
        })
    }

    /// Waits until there is room for another connection.
    pub(crate) async fn reserve(&self) -> OwnedSemaphorePermit {
        acquire(self.free.clone()).await
    }

    pub(crate) fn occupy(self: &Arc<Self>, place: OwnedSemaphorePermit) -> Slot {
        self.open.as_ref().inspect(|open| open.inc());
        Slot { slots: self.clone(), host: None, place: Some(place), turn: None }
    }

    /// Counts a connection of this host, and returns the host's turns.
    fn enter(&self, host: IpAddr) -> Arc<Semaphore> {
        let mut hosts = self.hosts.lock();
        let new = || Host { connections: 0, turns: Arc::new(Semaphore::new(self.per_host_max)) };
        let entry = hosts.entry(host).or_insert_with(new);
        entry.connections += 1;
        entry.turns.clone()
    }

    fn refuse(&self, address: IpAddr, cause: &'static str) -> io::Error {
        if let Some(suppressed) = self.log.spend() {
            let (listener, limit) = (self.listener, self.per_host_max);
            warn!(listener, %address, limit, cause, suppressed, "HTTP connection refused: too many from this address");
        }
        io::Error::other(cause)
    }
}

impl Slot {
    /// Counts the connection for its client, and waits while that host is at its limit. Call it once.
    pub(crate) async fn assign(&mut self, client: IpAddr, socket: &TcpStream) -> io::Result<Queue> {
        let (slots, host) = (self.slots.clone(), host_key(client));
        let turns = slots.enter(host);
        self.host = Some(host);
        self.turn = turns.clone().try_acquire_owned().ok();
        if self.turn.is_none() {
            // A waiting connection must not take one of the last open files, which are kept for the REST API.
            let has_file = ciqadamq_os::resources::admit(socket, Caller::Management).is_ok();
            let seat = slots.waiting_room.try_acquire().ok().filter(|_| has_file);
            let _seat = seat.ok_or_else(|| slots.refuse(client, "no further connection may wait"))?;
            self.place = None;
            let waiting = async { (acquire(turns).await, slots.reserve().await) };
            let (turn, place) = timeout(WAIT_MAX, waiting)
                .await
                .map_err(|_| slots.refuse(client, "the connection has waited too long"))?;
            (self.turn, self.place) = (Some(turn), Some(place));
        }
        Ok(Queue { slots, host })
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        if let Some(host) = self.host
            && let Entry::Occupied(mut entry) = self.slots.hosts.lock().entry(host)
        {
            entry.get_mut().connections -= 1;
            if entry.get().connections == 0 {
                entry.remove();
            }
        }
        self.slots.open.as_ref().inspect(|open| open.dec());
    }
}

impl Queue {
    pub(crate) fn is_empty(&self) -> bool {
        self.slots.hosts.lock().get(&self.host).is_none_or(|host| host.connections <= self.slots.per_host_max)
    }
}

async fn acquire(semaphore: Arc<Semaphore>) -> OwnedSemaphorePermit {
    match semaphore.acquire_owned().await {
        Ok(permit) => permit,
        // Nothing closes the semaphore. A closed one has no room.
        Err(_) => std::future::pending().await,
    }
}
