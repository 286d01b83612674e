//! A backend's connection, which sends QoS 1 messages to the subscribers in turn.

use std::collections::HashMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use tokio::time::timeout_at;

use super::audience::{Audience, SUBSCRIBERS};
use super::ledger::Ledger;
use crate::mqtt::{self, ANSWER, Connection, within};
use crate::users::{self, Users};

/// The payload of an ordinary message.
pub const CHAT_BYTES: usize = 256;
/// The payload of a message in a burst.
pub const BURST_BYTES: usize = 4096;
/// The limit on unacknowledged messages.
const WINDOW: usize = 1000;
/// Other clients get their turn on the thread after a write of this size.
const WRITE_BYTES: usize = 64 << 10;

/// When a publisher sends.
#[derive(Debug, Clone, Copy)]
pub struct Schedule {
    pub first: Instant,
    /// The time between two messages. Zero keeps the window full.
    pub interval: Duration,
    pub end: Instant,
}

/// A connection with a clean session.
pub struct Publisher {
    connection: Connection,
    users: Rc<Users>,
    ledger: Rc<Ledger>,
    payload: Vec<u8>,
    unsent: Vec<u8>,
    packet_id: u16,
    /// The ledger's index for each Packet Identifier in use.
    unacknowledged: HashMap<u16, usize>,
    /// The ledger's indexes of the current run.
    indexes: Vec<usize>,
}

impl Publisher {
    pub async fn connect(audience: &Audience, node: usize, payload_bytes: usize) -> anyhow::Result<Self> {
        let users = audience.users.clone();
        let client_id = users.name(&users::random()[..16]);
        let connection = Connection::open(audience.nodes[node], &client_id, users.backend()).await;
        Ok(Self {
            connection: connection.context("a publisher cannot log in")?,
            users,
            ledger: audience.ledger.clone(),
            payload: vec![b'x'; payload_bytes],
            unsent: Vec::new(),
            packet_id: 0,
            unacknowledged: HashMap::new(),
            indexes: Vec::new(),
        })
    }

    /// Replaces a lost connection. The next run first repeats the unacknowledged messages.
    pub async fn reconnect(&mut self, audience: &Audience, node: usize) -> anyhow::Result<()> {
        self.connection = Self::connect(audience, node, 0).await?.connection;
        self.unsent.clear();
        for (packet_id, index) in &self.unacknowledged {
            let device = self.ledger.repeat(*index, &mut self.payload);
            mqtt::publish(&self.users.topic(device), 1, *packet_id, &self.payload, &mut self.unsent);
        }
        Ok(())
    }

    /// Sends on schedule while the window has room, and at least once. Returns the ledger's indexes when all
    /// messages are acknowledged.
    pub async fn run(&mut self, schedule: Schedule) -> anyhow::Result<Vec<usize>> {
        self.run_while(schedule.first, schedule.interval, |_| Instant::now() < schedule.end).await
    }

    /// Like [`Self::run`], with a condition on the number of sent messages. After an error, another call continues the run.
    pub async fn run_while(
        &mut self,
        mut due: Instant,
        interval: Duration,
        continues: impl Fn(usize) -> bool,
    ) -> anyhow::Result<Vec<usize>> {
        while self.indexes.is_empty() || continues(self.indexes.len()) {
            while due <= Instant::now() && self.has_room() && self.unsent.len() < WRITE_BYTES {
                let index = self.queue(self.indexes.len() % SUBSCRIBERS);
                self.indexes.push(index);
                due += interval;
            }
            self.write().await?;
            if !self.has_room() {
                self.read_pubacks().await?;
            } else if due <= Instant::now() {
                tokio::task::yield_now().await;
            } else if let Ok(result) = timeout_at(due.into(), self.read_pubacks()).await {
                result?;
            }
        }
        self.flush().await?;
        Ok(std::mem::take(&mut self.indexes))
    }

    /// Sends one message, and waits for its acknowledgement. Returns the ledger's index.
    pub async fn publish(&mut self, device: usize) -> anyhow::Result<usize> {
        let index = self.queue(device);
        self.flush().await?;
        Ok(index)
    }

    fn has_room(&self) -> bool {
        self.unacknowledged.len() < WINDOW
    }

    fn queue(&mut self, device: usize) -> usize {
        let index = self.ledger.send(device, &mut self.payload);
        self.packet_id = self.packet_id.wrapping_add(1).max(1);
        self.unacknowledged.insert(self.packet_id, index);
        mqtt::publish(&self.users.topic(device), 1, self.packet_id, &self.payload, &mut self.unsent);
        index
    }

    async fn write(&mut self) -> anyhow::Result<()> {
        within(ANSWER, self.connection.send(&self.unsent)).await.context("a publisher cannot send")?;
        self.unsent.clear();
        Ok(())
    }

    async fn flush(&mut self) -> anyhow::Result<()> {
        self.write().await?;
        while !self.unacknowledged.is_empty() {
            self.read_pubacks().await?;
        }
        Ok(())
    }

    /// Waits for one acknowledgement, and reads those that came with it. Cancel safe.
    async fn read_pubacks(&mut self) -> anyhow::Result<()> {
        loop {
            let packet = within(ANSWER, self.connection.next()).await.context("a publisher got no PUBACK")?;
            ensure!(packet.kind() == mqtt::PUBACK, "a publisher got a packet of type {}", packet.kind());
            let index = self.unacknowledged.remove(&u16::from_be_bytes(packet.id()?));
            self.ledger.acknowledge(index.context("a PUBACK has an unknown Packet Identifier")?);
            if !self.connection.has_next() {
                return Ok(());
            }
        }
    }
}
