//! Online devices get broadcasts on the leader of three nodes, lose that node, and resume on the other two.
//!
//! They also reconnect once to their old node, with as many messages waiting, so that the two login rates compare.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::backend::{Backend, FANOUT, Message, PAYLOAD_BYTES};
use super::chat::Chat;
use super::device::{Device, consume};
use super::results::Results;
use super::site::{DEVICES, MB, Site};
use crate::mqtt::{ANSWER, Connection};

/// Broadcasts in each step.
const BATCH: u8 = 5;
/// Logins in progress. With real hashes, more would wait past the broker's deadline.
const LOGINS_AT_ONCE: usize = 128;
const POLL: Duration = Duration::from_millis(10);

/// What the devices have received.
struct Inboxes {
    /// For each device, the number of the broadcast that must come next.
    next: Vec<u8>,
    delivered: usize,
    repeated: usize,
    /// Broadcasts that arrived before an earlier one.
    out_of_order: usize,
}

struct Fleet {
    inboxes: Rc<RefCell<Inboxes>>,
    connections: JoinSet<anyhow::Result<()>>,
    backend: Backend,
    published: u8,
}

/// Runs the scenario. It fails if a device misses a broadcast or the chat between the other nodes is cut off.
pub async fn measure(site: &mut Site, results: &mut Results) -> anyhow::Result<()> {
    results.enter("online");
    let victim = site.broker.leader().await?;
    let survivors = [victim + 1, victim + 2];
    let mut fleet = Fleet {
        inboxes: Rc::new(RefCell::new(Inboxes::new(site.sessions))),
        connections: JoinSet::new(),
        backend: Backend::connect(site.addr(survivors[0]), &site.backend).await?,
        published: 0,
    };
    fleet.connect(site, &[victim], Device::new, results).await?;

    results.enter("online_broadcast");
    let chat = Chat::start(site, survivors).await?;
    let began = Instant::now();
    fleet.broadcast().await?;
    fleet.wait_for_all(results).await?;
    results.record("deliveries_per_s", (site.sessions * usize::from(BATCH)) as f64 / began.elapsed().as_secs_f64())?;
    chat.finish(results).await?;
    results.record("resident_mb", site.resident_bytes()? / MB)?;

    results.enter("old_node");
    fleet.connections.shutdown().await;
    site.settle(Duration::from_millis(500), results).await?;
    fleet.broadcast().await?;
    fleet.broadcast().await?;
    fleet.connect(site, &[victim], Device::returning, results).await?;
    fleet.wait_for_all(results).await?;

    results.enter("failover");
    site.settle(Duration::from_millis(500), results).await?;
    let chat = Chat::start(site, survivors).await?;
    // These are acknowledged, and still on their way to the devices when the node dies.
    fleet.broadcast().await?;
    let killed = Instant::now();
    site.broker.kill(victim)?;
    fleet.connections.shutdown().await;
    fleet.broadcast().await?;
    results.record("next_publish_s", killed.elapsed().as_secs_f64())?;
    fleet.connect(site, &survivors, Device::returning, results).await?;
    fleet.wait_for_all(results).await?;
    results.record("all_delivered_s", killed.elapsed().as_secs_f64())?;
    chat.finish(results).await?;
    let inboxes = fleet.inboxes.borrow();
    results.record("delivered", inboxes.delivered as f64)?;
    results.record("repeated", inboxes.repeated as f64)
}

impl Fleet {
    /// Logs all devices in, spread over `nodes`, and records the rate.
    async fn connect(
        &mut self,
        site: &Site,
        nodes: &[usize],
        device: fn(&Site, usize) -> Device,
        results: &mut Results,
    ) -> anyhow::Result<()> {
        let began = Instant::now();
        // A user's devices are far apart in this order, so that only the first one can need a hash.
        let order = (0..DEVICES).flat_map(|first| (first..site.sessions).step_by(DEVICES));
        let log_in = async |number| {
            let device = device(site, number);
            let online = device.connect(site.addr(nodes[number % nodes.len()])).await?;
            let online = if device.filters.is_empty() { online.resumed()? } else { online };
            anyhow::Ok((number, online))
        };
        let mut logins = stream::iter(order).map(log_in).buffer_unordered(LOGINS_AT_ONCE);
        let mut retries = 0;
        while let Some((number, online)) = logins.try_next().await? {
            retries += online.retries;
            self.connections.spawn_local(receive(online.connection, number, self.inboxes.clone()));
            results.count(self.connections.len(), site.sessions, "logins");
        }
        let secs = began.elapsed().as_secs_f64();
        results.record("all_logins_s", secs)?;
        results.record("logins_per_s", site.sessions as f64 / secs)?;
        results.record("retried_logins", retries as f64)
    }

    /// Publishes a batch of broadcasts. Every byte of a payload is its number.
    async fn broadcast(&mut self) -> anyhow::Result<()> {
        for _ in 0..BATCH {
            self.backend.queue(&Message::new(FANOUT, &[self.published; PAYLOAD_BYTES])).await?;
            self.published += 1;
        }
        self.backend.flush().await
    }

    /// Waits until every device has every broadcast, for as long as deliveries continue.
    async fn wait_for_all(&mut self, results: &Results) -> anyhow::Result<()> {
        let expected = self.inboxes.borrow().next.len() * usize::from(self.published);
        let mut seen = 0;
        let mut progressed = Instant::now();
        while seen < expected {
            sleep(POLL).await;
            if let Some(ended) = self.connections.try_join_next() {
                ended?.context("the broker closed a device's connection")?;
            }
            let Inboxes { delivered, out_of_order, .. } = *self.inboxes.borrow();
            ensure!(out_of_order == 0, "{out_of_order} broadcasts arrived although an earlier one was missing");
            if delivered > seen {
                seen = delivered;
                progressed = Instant::now();
            }
            ensure!(progressed.elapsed() < ANSWER, "only {seen} of {expected} broadcasts arrived");
            results.status(format!("{seen} of {expected} deliveries"));
        }
        Ok(())
    }
}

impl Inboxes {
    fn new(devices: usize) -> Self {
        Self { next: vec![0; devices], delivered: 0, repeated: 0, out_of_order: 0 }
    }

    fn add(&mut self, device: usize, broadcast: u8) {
        match broadcast.cmp(&self.next[device]) {
            std::cmp::Ordering::Less => self.repeated += 1,
            std::cmp::Ordering::Greater => self.out_of_order += 1,
            std::cmp::Ordering::Equal => {
                self.next[device] += 1;
                self.delivered += 1;
            }
        }
    }
}

/// Counts and acknowledges broadcasts until the connection ends, which is an error.
async fn receive(connection: Connection, device: usize, inboxes: Rc<RefCell<Inboxes>>) -> anyhow::Result<()> {
    let count = |payload: &[u8]| {
        inboxes.borrow_mut().add(device, *payload.first().context("a broadcast is empty")?);
        Ok(())
    };
    consume(connection, count).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_broadcast_does_not_make_up_for_a_missing_one() {
        let mut inboxes = Inboxes::new(2);
        for (device, broadcast) in [(0, 0), (0, 1), (0, 1), (1, 1)] {
            inboxes.add(device, broadcast);
        }
        assert_eq!(inboxes.delivered, 2);
        assert_eq!(inboxes.repeated, 1);
        assert_eq!(inboxes.out_of_order, 1);
    }
}
