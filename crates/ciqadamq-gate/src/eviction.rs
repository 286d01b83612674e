//! The limits on plain TCP connections without a CONNECT: no new connection is refused, the oldest ones are closed.
//!
//! A connection counts only after a grace period, because thousands of clients that reconnect at once would otherwise
//! look like an attack. A client that sends its CONNECT within that period never touches the table.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::time::Duration;

use ciqadamq_core::host_key;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until};

use crate::config::GateConfig;
use crate::metrics::Refusal;

const GRACE: Duration = Duration::from_secs(1);

/// The time of the accept, and a serial number that makes the key unique.
type Key = (Instant, u64);

/// The connections that have used up their grace period.
pub(crate) struct Eviction {
    grace: Duration,
    max: usize,
    max_per_ip: usize,
    table: Mutex<Table>,
}

#[derive(Default)]
struct Table {
    serial: u64,
    by_age: BTreeMap<Key, (IpAddr, oneshot::Sender<Refusal>)>,
    by_network: HashMap<IpAddr, BTreeSet<Key>>,
}

/// Removes a connection from the table when dropped.
struct Entry<'a> {
    table: &'a Mutex<Table>,
    key: Key,
    evicted: oneshot::Receiver<Refusal>,
}

impl Eviction {
    pub(crate) fn new(config: &GateConfig) -> Self {
        Self {
            grace: GRACE.min(config.connect_timeout / 2),
            max: config.max_pending,
            max_per_ip: config.max_pending_per_ip,
            table: Mutex::default(),
        }
    }

    /// Returns the exceeded limit when the connection must close. The connection counts until this future is dropped.
    pub(crate) async fn evicted(&self, accepted_at: Instant, ip: IpAddr) -> Refusal {
        sleep_until(accepted_at + self.grace).await;
        let mut entry = self.insert(accepted_at, host_key(ip));
        // The sender is dropped unused only when the entry is.
        (&mut entry.evicted).await.unwrap_or(Refusal::Total)
    }

    fn insert(&self, accepted_at: Instant, network: IpAddr) -> Entry<'_> {
        let (sender, evicted) = oneshot::channel();
        let table = &mut *self.table.lock();
        table.serial += 1;
        let key = (accepted_at, table.serial);
        table.by_age.insert(key, (network, sender));
        let same_network = table.by_network.entry(network).or_default();
        same_network.insert(key);

        let oldest = if self.max_per_ip != 0 && same_network.len() > self.max_per_ip {
            same_network.first().map(|key| (*key, Refusal::PerIp))
        } else if self.max != 0 && table.by_age.len() > self.max {
            table.by_age.keys().next().map(|key| (*key, Refusal::Total))
        } else {
            None
        };
        if let Some((oldest, limit)) = oldest
            && let Some(sender) = table.remove(oldest)
        {
            // Cannot fail: an entry leaves the table before it drops its receiver.
            let _ = sender.send(limit);
        }
        Entry { table: &self.table, key, evicted }
    }
}

impl Table {
    fn remove(&mut self, key: Key) -> Option<oneshot::Sender<Refusal>> {
        let (network, sender) = self.by_age.remove(&key)?;
        if let Some(keys) = self.by_network.get_mut(&network) {
            keys.remove(&key);
            if keys.is_empty() {
                self.by_network.remove(&network);
            }
        }
        Some(sender)
    }
}

impl Drop for Entry<'_> {
    fn drop(&mut self) {
        self.table.lock().remove(self.key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_connection_under_the_exceeded_limit_is_evicted() {
        let eviction = Eviction::new(&GateConfig { max_pending: 3, max_pending_per_ip: 2, ..GateConfig::new(vec![]) });
        let start = Instant::now();
        // Timers may fire out of order, so the third entry is older than the second.
        let mut entries = [(0, 1), (2, 2), (1, 2), (3, 2), (4, 3)]
            .map(|(secs, host)| eviction.insert(start + Duration::from_secs(secs), [10, 0, 0, host].into()));
        let evicted = entries.each_mut().map(|entry| entry.evicted.try_recv().ok());
        assert_eq!(evicted, [Some(Refusal::Total), None, Some(Refusal::PerIp), None, None]);
        drop(entries);
        let table = eviction.table.lock();
        assert!(table.by_age.is_empty() && table.by_network.is_empty());
    }
}
