//! The devices: persistent sessions with one topic each, spread over the nodes.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Range;
use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use futures_util::{StreamExt as _, TryStreamExt as _, future, stream};
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::sleep;

use super::PATIENCE;
use super::ledger::Ledger;
use crate::broker::Broker;
use crate::mqtt::{ANSWER, Connection, Session};
use crate::scale::consume;
use crate::transport::Transport;
use crate::users::Users;

/// The devices that are online and get the messages.
pub const SUBSCRIBERS: usize = 99;
/// The devices that only log in and leave.
pub const VISITORS: Range<usize> = SUBSCRIBERS..LATECOMER;
/// The device that leaves a lost node only after its exit. It gets no messages.
pub const LATECOMER: usize = SUBSCRIBERS + 4;
/// Each device has a user of its own.
pub const DEVICES: usize = LATECOMER + 1;
const FIRST_LOGINS_AT_ONCE: usize = 8;
const POLL: Duration = Duration::from_millis(10);

/// The subscribers' connections.
pub struct Audience {
    pub users: Rc<Users>,
    pub nodes: Vec<SocketAddr>,
    pub ledger: Rc<Ledger>,
    online: BTreeMap<usize, Receiver>,
}

/// A subscriber's connection, which is closed when this is dropped.
pub struct Receiver {
    pub device: usize,
    pub node: usize,
    /// Ends only with an error.
    pub task: JoinHandle<anyhow::Result<()>>,
}

impl Audience {
    /// Creates the sessions of all devices, and leaves the subscribers online.
    pub async fn gather(broker: &Broker) -> anyhow::Result<Self> {
        let nodes = broker.listeners.tcp.clone();
        let mut audience = Self { users: broker.users.clone(), nodes, ledger: Rc::default(), online: BTreeMap::new() };
        let subscribe = async |device| {
            let mut connection = audience.log_in(device, audience.home(device), Session::Persistent).await?;
            connection.subscribe(&audience.users.topic(device), 1).await.context("a device cannot subscribe")?;
            anyhow::Ok(connection)
        };
        let logins = stream::iter(0..DEVICES).map(subscribe).buffered(FIRST_LOGINS_AT_ONCE);
        let connections: Vec<_> = logins.try_collect().await?;
        for (device, connection) in (0..SUBSCRIBERS).zip(connections) {
            audience.listen(device, connection);
        }
        Ok(audience)
    }

    /// The node that a device normally uses.
    pub fn home(&self, device: usize) -> usize {
        device % self.nodes.len()
    }

    /// The subscribers that normally use a node.
    pub fn residents(&self, node: usize) -> Vec<usize> {
        (0..SUBSCRIBERS).filter(|device| self.home(*device) == node).collect()
    }

    /// Logs a device in, and fails unless the broker has its session.
    pub async fn resume(&self, device: usize, node: usize) -> anyhow::Result<Connection> {
        let connection = self.log_in(device, node, Session::Persistent).await?;
        ensure!(connection.is_session_present, "device {device} has lost its session");
        Ok(connection)
    }

    /// Receives and acknowledges a device's messages on its normal node from now on.
    pub fn listen(&mut self, device: usize, connection: Connection) {
        self.online.insert(device, self.receive(device, self.home(device), connection));
    }

    /// Closes a device's connection.
    pub fn leave(&mut self, device: usize) {
        self.online.remove(&device);
    }

    /// Hands the connections to the caller, until [`Self::restore_receivers`].
    pub fn take_receivers(&mut self) -> Vec<Receiver> {
        std::mem::take(&mut self.online).into_values().collect()
    }

    pub fn restore_receivers(&mut self, receivers: Vec<Receiver>) {
        self.online.extend(receivers.into_iter().map(|receiver| (receiver.device, receiver)));
    }

    /// Moves subscribers to a node, all at once. Each listens as soon as its own login is complete.
    pub async fn move_to(&mut self, devices: &[usize], node: usize) -> anyhow::Result<()> {
        devices.iter().for_each(|device| self.leave(*device));
        let resume = async |device| anyhow::Ok((device, self.receive(device, node, self.resume(device, node).await?)));
        let tasks = future::try_join_all(devices.iter().copied().map(resume)).await?;
        self.online.extend(tasks);
        Ok(())
    }

    /// Waits until every acknowledged message has arrived, for as long as deliveries continue.
    pub async fn wait_for_all(&mut self) -> anyhow::Result<()> {
        let mut least = usize::MAX;
        let mut progressed = Instant::now();
        loop {
            let ended = self.online.values_mut().find(|receiver| receiver.task.is_finished());
            if let Some(Receiver { device, task, .. }) = ended {
                return task.await?.with_context(|| format!("device {device}"));
            }
            let missing = self.ledger.missing();
            if missing == 0 {
                return Ok(());
            }
            if missing < least {
                least = missing;
                progressed = Instant::now();
            }
            ensure!(progressed.elapsed() < ANSWER, "{missing} acknowledged messages are lost");
            sleep(POLL).await;
        }
    }

    /// Receives and acknowledges the messages of a connection to `node`.
    pub fn receive(&self, device: usize, node: usize, connection: Connection) -> Receiver {
        let ledger = self.ledger.clone();
        let task = spawn_local(consume(connection, move |payload| ledger.deliver(device, payload)));
        Receiver { device, node, task }
    }

    /// Like a real device, it tries again while the broker is unavailable. A clean session has another Client Identifier.
    pub async fn log_in(&self, device: usize, node: usize, session: Session) -> anyhow::Result<Connection> {
        let client_id = match session {
            Session::Persistent => self.users.name(device),
            Session::Clean => self.users.name(format!("{device}-clean")),
        };
        let login = self.users.login(device);
        let began = Instant::now();
        loop {
            match Connection::open_with(self.nodes[node], Transport::Tcp, session, &client_id, login).await {
                Err(_) if began.elapsed() < PATIENCE => sleep(POLL).await,
                result => return result.with_context(|| format!("device {device} cannot log in")),
            }
        }
    }
}

impl Drop for Receiver {
    fn drop(&mut self) {
        self.task.abort();
    }
}
