//! What a plugin needs to bridge messages to and from another system without loss.
//!
//! * A [`BridgeQueue`] is a shared group with one member: a persistent, trusted session that never expires. The group is
//!   therefore one of the backend's queues. One node at a time attaches to the session, which keeps the messages in order.
//! * A [`BridgePublisher`] publishes messages in order, and says how many of them are durable.
//! * A [`BridgeReporter`] puts a bridge's faults and losses on the list of problems.

mod consumer;
mod expiry;
mod headroom;
mod leftovers;
mod publisher;
mod queue;
mod reporter;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use thiserror::Error;
use tokio::sync::watch;
use tokio::time::timeout;

pub use self::consumer::{BridgeConsumer, BridgeMessage, BridgeReceipt};
pub(crate) use self::leftovers::end_if_idle;
pub use self::publisher::{BridgePublisher, Unpublishable};
pub use self::queue::BridgeQueue;
use self::queue::QueueName;
pub use self::reporter::BridgeReporter;
use crate::base::env::Env;
use crate::base::failure::{COMMIT_WAIT, Failure};
use crate::base::tasks::Tasks;
use crate::front::broker::Restored;

/// The prefix of the Client Identifier of every bridge queue's session. No client may use it.
pub(crate) const CLIENT_ID_PREFIX: &str = "$bridge/";

/// The bridges of this node.
pub struct Bridges {
    env: Arc<Env>,
    restored: Restored,
    /// Each queue and publisher has a receiver, so the channel closes when the last one is dropped.
    phase: watch::Sender<Phase>,
    /// The queues that this node's configuration has.
    declared: Arc<Mutex<BTreeSet<QueueName>>>,
    tasks: Tasks,
}

/// Why a bridge must try again later.
#[derive(Debug, Error)]
#[error(transparent)]
pub struct BridgeError(Failure);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Starting,
    Serving,
    Draining,
}

impl Bridges {
    pub(crate) fn new(env: Arc<Env>, restored: Restored, tasks: Tasks) -> Self {
        Self { env, restored, phase: watch::Sender::new(Phase::Starting), declared: Arc::default(), tasks }
    }

    /// Declares the queue of the messages that match a valid Topic Filter. Its first consumer creates it.
    ///
    /// `kind` and `name` form its Share Name, and must have no `/`. A queue that no node declares is removed with its
    /// messages, so call this before [`Self::start`].
    pub fn queue(&self, kind: &str, name: &str, filter: &str) -> BridgeQueue {
        let name = QueueName::new(kind, name, filter);
        self.declared.lock().insert(name.clone());
        BridgeQueue::new(name, self.restored.clone(), self.phase.subscribe())
    }

    /// Creates a publisher. `stored_expiry` is how long its messages are kept as Retained Messages and by
    /// rmqtt-message-storage.
    pub fn publisher(&self, stored_expiry: Duration) -> BridgePublisher {
        BridgePublisher::new(stored_expiry, self.restored.clone(), self.phase.subscribe())
    }

    /// Creates a reporter for one worker of the bridge that the operator knows by `title`, such as `Kafka egress archive`.
    pub fn reporter(&self, title: &str) -> BridgeReporter {
        BridgeReporter::new(self.env.clone(), title)
    }

    /// Waits until the declared queues exist, and then lets the publishers begin. Call it once, after
    /// [`crate::Start::restore`] and before the node serves clients.
    ///
    /// Returns `false` if a queue is still missing after 30 s, or if the restore of a backup keeps it from being created.
    pub async fn start(&self) -> bool {
        let Ok(broker) = self.restored.get() else { return false };
        let replica = broker.replica();
        let declared = self.declared.lock().clone();
        let all_exist = || replica.read(|state| declared.iter().all(|name| name.exists(state)));
        replica.until(COMMIT_WAIT, || all_exist() || replica.read(|state| state.is_restoring())).await;
        self.tasks.spawn(
            "the queues of removed bridges",
            leftovers::remove_undeclared(broker.clone(), self.declared.clone()),
        );
        self.phase.send_replace(Phase::Serving);
        all_exist()
    }

    /// Tells the bridges to finish, and returns whether they have dropped their queues and publishers within `limit`.
    pub async fn drain(&self, limit: Duration) -> bool {
        self.tasks.cancel_all();
        self.phase.send_replace(Phase::Draining);
        timeout(limit, self.phase.closed()).await.is_ok()
    }
}
