//! One process: a session log and the least that a driver must do for it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use ciqadamq_core::Health;
use ciqadamq_session_log::*;
use ciqadamq_session_state::*;
use futures::FutureExt as _;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

use crate::disk::Access;

/// A client gives up after this long.
const PATIENCE: Duration = Duration::from_secs(5);

pub struct Broker {
    pub log: Arc<SessionLog>,
    pub health: Arc<Health>,
    pub process: simulation::Process,
    driver: Arc<SimulatedDriver>,
    disk: Arc<Access>,
}

struct SimulatedDriver {
    inner: Mutex<Inner>,
    checks_identities: bool,
    started: Instant,
}

struct Inner {
    node: Node,
    /// Each gets the applied index if its proposal has succeeded.
    waiters: BTreeMap<Proposal, oneshot::Sender<u64>>,
    open: Vec<ConnectionId>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Proposal {
    Login(ConnectionId),
    Ticket(u64),
}

impl Broker {
    pub fn start(
        process: simulation::Process,
        config: LogConfig,
        deps: ClusterDeps,
        disk: Arc<Access>,
        checks_identities: bool,
    ) -> Arc<Self> {
        let health = Arc::new(Health::new());
        let log = SessionLog::open(config, health.clone()).unwrap();
        let mut node = Node::new(log.process(), NodeConfig { pending_bytes_max: 1 << 30, retry_millis: 1000 });
        // Proposals take turns as soon as one waits.
        node.take_turns(1);
        let inner = Mutex::new(Inner { node, waiters: BTreeMap::new(), open: Vec::new() });
        let driver = Arc::new(SimulatedDriver { inner, checks_identities, started: Instant::now() });
        process.clone().run(log.start(driver.clone(), Some(deps))).now_or_never().unwrap().unwrap();
        log.enable_expiry();
        Arc::new(Self { log, health, process, driver, disk })
    }

    pub fn kill(self: Arc<Self>) -> impl Future<Output = ()> {
        self.disk.is_dead.store(true, SeqCst);
        self.process.resume();
        self.driver.inner.lock().waiters.clear();
        async move { self.log.close().await }
    }

    pub fn is_running(&self) -> bool {
        !self.disk.is_dead.load(SeqCst)
    }

    /// Waits for a lease, as a node must before it acknowledges anything.
    pub async fn hold(&self) -> Option<()> {
        (self.log.settled().await == Availability::Leased && self.is_running()).then_some(())
    }

    pub async fn attach(&self, mut attach: Attach) -> Option<ConnectionId> {
        self.hold().await?;
        let holder = self.log.state().session(&attach.client_id).map(|held| (held.attach_epoch, held.identity()));
        attach.claim = holder.map(|(epoch, _)| (epoch, Claim::Resume));
        let client = Client { receive_max: std::num::NonZeroU16::MAX, is_superuser: false, token: None };
        let id = self.driver.inner.lock().node.connect(1, attach, holder.map(|(_, identity)| identity), client).ok()?;
        let accepted = self.result(Proposal::Login(id)).await;
        if accepted.is_none() {
            self.detach(id);
        }
        accepted.map(|_| id)
    }

    pub fn detach(&self, id: ConnectionId) {
        let mut inner = self.driver.inner.lock();
        inner.node.detach(id, Detach::default());
        inner.open.retain(|open| *open != id);
        self.log.wake();
    }

    pub async fn subscribe(&self, id: ConnectionId, subscription: Subscription) -> Option<()> {
        let ticket = self.driver.inner.lock().node.request(id, Request::Subscribe(subscription)).ok()?;
        let index = self.result(Proposal::Ticket(ticket)).await?;
        timeout(PATIENCE, self.log.applied_everywhere(index)).await.ok().filter(|()| self.is_running())
    }

    /// `Some` is an acknowledgement. A message without subscribers in the replica skips the log.
    pub async fn publish(&self, message: Message, on_proposal: impl FnOnce()) -> Option<()> {
        self.hold().await?;
        if self.log.state().route(&message.topic, &message.publisher).recipients.is_empty() {
            return Some(());
        }
        on_proposal();
        self.store(message).await
    }

    pub async fn store(&self, message: Message) -> Option<()> {
        let command = Command::Publish(Box::new(message));
        let ticket = self.driver.inner.lock().node.propose(Submitter::Api, command, Identities::default()).ok()?;
        self.result(Proposal::Ticket(ticket)).await.map(drop)
    }

    /// Takes and acknowledges the messages that are ready. `None` if the connection has ended.
    pub fn receive(&self, id: ConnectionId, mut each: impl FnMut(&[u8])) -> Option<()> {
        let state = self.log.state();
        let mut inner = self.driver.inner.lock();
        if self.process.is_paused()
            || !self.is_running()
            || !inner.open.contains(&id)
            || self.log.availability() == Availability::Excluded
        {
            return None;
        }
        while let Some(Outbound::Publish { delivery, packet_id, .. }) = inner.node.poll_send(&state, id, true) {
            let content = self.log.payload(delivery.payload)?.read().ok()?;
            if delivery.expires_at > self.log.now() {
                each(&content.0);
            }
            inner.node.settled(&state, id, packet_id?, delivery.qos);
            self.log.wake();
        }
        Some(())
    }

    async fn result(&self, proposal: Proposal) -> Option<u64> {
        let (sender, result) = oneshot::channel();
        self.driver.inner.lock().waiters.insert(proposal, sender);
        self.log.wake();
        timeout(PATIENCE, result).await.ok()?.ok().filter(|_| self.is_running())
    }
}

impl SimulatedDriver {
    fn handle(&self, state: &State, events: impl FnOnce(&mut Node) -> Vec<Event>) {
        let mut inner = self.inner.lock();
        for event in events(&mut inner.node) {
            let (proposal, has_succeeded) = match event {
                Event::Accepted { connection, .. } => {
                    inner.open.push(connection);
                    (Proposal::Login(connection), true)
                }
                Event::Refused(id, _) | Event::Close(id, _) => {
                    inner.open.retain(|open| *open != id);
                    (Proposal::Login(id), false)
                }
                Event::Reply(ticket, outcome) => (Proposal::Ticket(ticket), outcome.is_ok()),
                Event::Ready(_) | Event::Notice(_) => continue,
            };
            if let Some(waiter) = inner.waiters.remove(&proposal).filter(|_| has_succeeded) {
                // The client may have given up.
                let _ = waiter.send(state.applied());
            }
        }
    }
}

impl Driver for SimulatedDriver {
    fn poll_changes(&self, state: &State, bytes_max: usize) -> Changes {
        let now = self.started.elapsed().as_millis() as u64;
        let mut changes = self.inner.lock().node.poll_changes(state, now, bytes_max);
        if !self.checks_identities {
            changes = changes.iter().filter_map(|change| change.record().cloned()).map(Into::into).collect();
        }
        Changes::new(changes, true)
    }

    fn retry(&self) {
        self.inner.lock().node.retry();
    }

    fn applied(&self, state: &State, effects: Effects, _: bool) {
        self.handle(state, |node| node.applied(state, effects.addressed));
    }

    fn installed(&self, state: &State) {
        self.handle(state, |node| node.installed(state));
    }

    fn replaced(&self, state: &State) {
        self.handle(state, |node| node.replaced(state));
    }
}
