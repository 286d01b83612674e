//! Limits the open connections, in total and for each host.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::net::IpAddr;
use std::sync::Arc;

use ciqadamq_core::host_key;
use parking_lot::Mutex;
use prometheus::IntGauge;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::config::ListenerConfig;

pub(crate) struct Slots {
    free: Arc<Semaphore>,
    per_host_max: usize,
    /// It has no entry for a host without connections.
    per_host: Mutex<HashMap<IpAddr, usize>>,
    open: Option<IntGauge>,
}

/// One connection's place, which is free again when this is dropped.
pub(crate) struct Slot {
    slots: Arc<Slots>,
    host: Option<IpAddr>,
    _permit: OwnedSemaphorePermit,
}

impl Slots {
    pub(crate) fn new(config: &ListenerConfig) -> Arc<Self> {
        Arc::new(Self {
            free: Arc::new(Semaphore::new(config.max_connections.min(Semaphore::MAX_PERMITS))),
            per_host_max: config.max_connections_per_address,
            per_host: Mutex::default(),
            open: config.connections.clone(),
        })
    }

    /// Waits until there is room for another connection.
    pub(crate) async fn reserve(&self) -> OwnedSemaphorePermit {
        match self.free.clone().acquire_owned().await {
            Ok(permit) => permit,
            // Nothing closes the semaphore. A closed one has no room.
            Err(_) => std::future::pending().await,
        }
    }

    pub(crate) fn occupy(self: &Arc<Self>, permit: OwnedSemaphorePermit) -> Slot {
        self.open.as_ref().inspect(|open| open.inc());
        Slot { slots: self.clone(), host: None, _permit: permit }
    }
}

impl Slot {
    /// Counts the connection for its client. Returns `false` if that host is at its limit. Call it once.
    #[must_use]
    pub(crate) fn assign(&mut self, client: IpAddr) -> bool {
        let host = host_key(client);
        let mut per_host = self.slots.per_host.lock();
        let count = per_host.entry(host).or_insert(0);
        if self.slots.per_host_max > 0 && *count >= self.slots.per_host_max {
            return false;
        }
        *count += 1;
        self.host = Some(host);
        true
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        if let Some(host) = self.host
            && let Entry::Occupied(mut count) = self.slots.per_host.lock().entry(host)
        {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
        self.slots.open.as_ref().inspect(|open| open.dec());
    }
}
