//! A publisher on each node, and devices that come, go and move between nodes. Each user has one device.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use ciqadamq_core::{NodeId, Revision};
use ciqadamq_session_log::simulation::{duration, number};
use ciqadamq_session_state::*;
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::broker::Broker;
use crate::checker::{Acknowledged, User};
use crate::world::World;

const PUBLISH_PAUSE: Duration = Duration::from_millis(150);
/// The time between the messages of one train.
const TRAIN_GAP: Duration = Duration::from_millis(3);
const RECEIVE_PAUSE: Duration = Duration::from_millis(200);
/// Large enough that each run has checkpoints.
const MESSAGE_BYTES: usize = 600;
/// Longer than a run, and shorter than the error of a wrong clock.
const EXPIRY_SECS: u32 = 3600;
/// The devices that log in one after another, from the start of the run to the end of its fault.
const EARLY_DEVICES: u64 = 6;

pub struct Workload {
    shared: Arc<Shared>,
    publishers: JoinSet<()>,
    devices: JoinSet<()>,
}

struct Shared {
    world: Arc<World>,
    users: AtomicU64,
    messages: AtomicU64,
    is_finishing: AtomicBool,
}

impl Workload {
    /// Each publisher sends `train` messages to one user at a time.
    pub fn start(world: &Arc<World>, train: u32) -> Self {
        let shared = Arc::new(Shared {
            world: world.clone(),
            users: AtomicU64::new(0),
            messages: AtomicU64::new(0),
            is_finishing: AtomicBool::new(false),
        });
        let publishers = world.ids().map(|node| shared.clone().publish(node, train)).collect();
        let delay = |user: u64| if user < 3 { Duration::ZERO } else { duration(2500..9000) };
        let devices = (0..EARLY_DEVICES).map(|number| shared.clone().device(delay(number))).collect();
        Self { shared, publishers, devices }
    }

    /// Logs in several devices at once. Their sessions get consecutive numbers, without which a leak between them would
    /// not show.
    pub fn log_in_together(&mut self) {
        for _ in 0..6 {
            self.devices.spawn(self.shared.clone().device(Duration::from_millis(1500)));
        }
    }

    /// Stops publishing, and waits until every device has emptied its queue.
    pub async fn finish(mut self) {
        self.publishers.shutdown().await;
        self.shared.is_finishing.store(true, SeqCst);
        self.devices.join_all().await;
    }
}

impl Shared {
    async fn publish(self: Arc<Self>, node: NodeId, train: u32) {
        loop {
            sleep(PUBLISH_PAUSE).await;
            let Some(broker) = self.world.broker(node) else { continue };
            let user = number(0..self.users.load(SeqCst).max(1));
            let last_proposed = Mutex::new(None);
            let (shared, broker, last_proposed) = (&self, &broker, &last_proposed);
            let publish = |position: u32| async move {
                sleep(position * TRAIN_GAP).await;
                let number = shared.messages.fetch_add(1, SeqCst);
                let published = Instant::now();
                let note_order = || {
                    let predecessor = last_proposed.lock().replace(number);
                    shared.world.ledger.lock().successors.extend(predecessor.map(|earlier| (earlier, number)));
                };
                if broker.publish(message(user, number), note_order).await.is_some() {
                    let ack = Acknowledged { node, user, number, published, at: Instant::now() };
                    shared.world.ledger.lock().acknowledged.push(ack);
                }
            };
            let messages = join_all((0..train).map(publish));
            broker.process.clone().run(messages).await;
        }
    }

    async fn device(self: Arc<Self>, delay: Duration) {
        sleep(delay).await;
        let user = self.users.fetch_add(1, SeqCst);
        loop {
            let node = number(1..self.world.ids().end() + 1);
            if let Some(broker) = self.world.broker(node)
                && let Some(id) = broker.attach(login(user)).await
            {
                let is_done = self.stay(&broker, id, user).await;
                broker.detach(id);
                if is_done == Some(true) {
                    return;
                }
            }
            sleep(duration(100..if self.is_finishing.load(SeqCst) { 200 } else { 2000 })).await;
        }
    }

    /// Returns whether the run is finishing and the queue is empty. `None` if the connection has failed.
    async fn stay(&self, broker: &Broker, id: ConnectionId, user: User) -> Option<bool> {
        // The login has brought the replica up to date with everything that was acknowledged before it.
        let is_last_visit = self.is_finishing.load(SeqCst);
        let has_subscribed = self.world.ledger.lock().subscribed.contains_key(&user);
        if !has_subscribed {
            let key = SubscriptionKey { filter: format!("chat/{user}/#").into(), share: None };
            let options = Options { qos: QoS::AtLeastOnce, ..Options::default() };
            broker.subscribe(id, Subscription { key, options }).await?;
            self.world.ledger.lock().subscribed.insert(user, Instant::now());
        }
        for _ in 0..if is_last_visit { 1 } else { number(2..12) } {
            broker.receive(id, |content| {
                let field = |at: usize| u64::from_le_bytes(content[at..at + 8].try_into().unwrap());
                self.world.ledger.lock().receive(user, field(0), field(8));
            })?;
            sleep(RECEIVE_PAUSE).await;
        }
        let is_empty = |session: &Session| session.queued() + session.in_flight().len() == 0;
        Some(is_last_visit && broker.log.state().session(&user.to_string()).is_some_and(is_empty))
    }
}

fn login(user: User) -> Attach {
    let name: Box<str> = user.to_string().into();
    Attach {
        client_id: name.clone(),
        owner: Owner { username: name.clone(), userid: Some(name), login: Revision(1) },
        claim: None,
        clean_start: false,
        expiry_secs: EXPIRY_SECS,
        will: None,
        details: Blob::default(),
        window: 1000.try_into().unwrap(),
        window_bytes: u64::MAX,
        sessions_max: 0,
    }
}

fn message(user: User, number: u64) -> Message {
    let mut content = [user.to_le_bytes(), number.to_le_bytes()].concat();
    content.resize(MESSAGE_BYTES, b'.');
    Message {
        topic: format!("chat/{user}/m").into(),
        qos: QoS::AtLeastOnce,
        retain: Retain::No,
        publisher: "backend".into(),
        expiry_secs: EXPIRY_SECS,
        size: (MESSAGE_BYTES as u32).try_into().unwrap(),
        content: content[..].into(),
        audience: Audience::All,
        members: Vec::new(),
    }
}

/// A message that stays in the store, so that every checkpoint has a payload file.
pub fn retained() -> Message {
    Message {
        topic: "state".into(),
        retain: Retain::Set { expiry_secs: u32::MAX, owner: None },
        ..message(0, u64::MAX)
    }
}

/// A Retained Message whose content is its topic.
pub fn lasting(topic: &str) -> Message {
    Message { topic: topic.into(), content: topic.as_bytes().into(), ..retained() }
}

/// A message that makes a checkpoint due.
pub fn filler() -> Message {
    sized(65_536)
}

pub fn sized(bytes: usize) -> Message {
    Message { topic: "filler".into(), content: vec![0; bytes][..].into(), ..retained() }
}
