//! What a plugin needs to bridge messages to and from another system without loss.
//!
//! * A [`BridgeQueue`] is a declared group with one member: a persistent, trusted session that never expires. The group is
//!   therefore one of the backend's queues. One node at a time attaches to the session, which keeps the messages in order.
//! * A [`WorkQueue`] is such a queue whose group is a work queue, so each message succeeds or fails by itself.
//! * A [`BridgeMemory`] keeps what a queue's consumer has learnt about the other system, for the next consumer.
//! * A [`BridgePublisher`] publishes messages in order, and says how many of them are durable.
//! * A [`BridgeReporter`] puts a bridge's faults and losses on the list of problems.

mod consumer;
mod expiry;
mod former;
mod headroom;
mod interruption;
mod leftovers;
mod memory;
mod name;
mod publisher;
mod queue;
mod reporter;
mod roster;
mod takeover;
mod upkeep;
mod window;
mod work_consumer;
mod work_queue;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ciqadamq_core::WorkSettings;
use ciqadamq_session_state::{Feature, Limits};
use thiserror::Error;
use tokio::sync::watch;
use tokio::time::timeout;

pub use self::consumer::{BridgeConsumer, BridgeMessage, BridgeReceipt};
pub(crate) use self::interruption::Interruption;
pub(crate) use self::leftovers::end_if_idle;
pub use self::memory::BridgeMemory;
pub(crate) use self::name::CLIENT_ID_PREFIX;
use self::name::QueueName;
pub use self::publisher::{BridgePublisher, Unpublishable};
pub use self::queue::BridgeQueue;
pub use self::reporter::BridgeReporter;
pub use self::roster::QueueLimits;
use self::roster::Roster;
use self::takeover::LastTurn;
use self::upkeep::Upkeep;
pub use self::work_consumer::{Job, Verdict, WorkConsumer};
pub use self::work_queue::WorkQueue;
use crate::base::env::Env;
use crate::base::failure::{COMMIT_WAIT, Failure};
use crate::base::tasks::Tasks;
use crate::delivery::cluster::surveys::Surveys;
use crate::front::broker::Restored;
use crate::replica::Replica;

/// How often a node that waits for the cluster version looks at what the members accept.
const VERSION_POLL: Duration = Duration::from_secs(1);

/// This node's queues, once its bridges have started. The other nodes ask for them.
pub(crate) type StartedRoster = Arc<OnceLock<Arc<Roster>>>;

/// The bridges of this node.
pub struct Bridges {
    env: Arc<Env>,
    restored: Restored,
    surveys: Arc<Surveys>,
    store: Limits,
    /// Each queue and publisher has a receiver, so the channel closes when the last one is dropped.
    phase: watch::Sender<Phase>,
    roster: Arc<Roster>,
    started: StartedRoster,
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
    pub(crate) fn new(
        env: Arc<Env>,
        restored: Restored,
        surveys: Arc<Surveys>,
        store: Limits,
        started: StartedRoster,
        tasks: Tasks,
    ) -> Self {
        Self {
            env,
            restored,
            surveys,
            store,
            phase: watch::Sender::new(Phase::Starting),
            roster: Arc::default(),
            started,
            tasks,
        }
    }

    /// Configures the queue of the messages that match a valid Topic Filter. Its first consumer creates it.
    ///
    /// `kind` and `name` form its Share Name, and must have no `/`. Without `limits`, its group is not declared. A queue that
    /// no node has configured is retired, so call this before [`Self::start`].
    pub fn queue(&self, kind: &str, name: &str, filter: &str, limits: Option<QueueLimits>) -> BridgeQueue {
        let name = QueueName::new(kind, name, filter);
        self.roster.insert(name.clone(), limits);
        BridgeQueue::new(name, self.roster.clone(), self.restored.clone(), self.phase.subscribe())
    }

    /// Like [`Self::queue`], for a work queue. See [`WorkQueue::configure`] for its settings.
    pub fn work_queue(
        &self,
        kind: &str,
        name: &str,
        filter: &str,
        limits: QueueLimits,
        work: WorkSettings,
        requests_max: u16,
    ) -> WorkQueue {
        let queue = self.queue(kind, name, filter, Some(limits));
        let queue = WorkQueue { queue, store: self.store, last_turn: LastTurn::Never };
        queue.configure(limits, work, requests_max);
        queue
    }

    /// Takes all other queues of this kind out of this node's configuration.
    pub fn keep_only(&self, kind: &str, queues: &[BridgeQueue]) {
        self.roster.retain(|name| name.kind() != kind || queues.iter().any(|queue| queue.name == *name));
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

    /// Waits until the cluster version allows the configured work queues to be declared. Call it before [`Self::start`].
    ///
    /// A new cluster's version rises only while all members respond, so this wait has no limit. It ends if a member holds
    /// the version back on purpose, because such a cluster would never serve.
    pub async fn until_declarable(&self) {
        let Ok(broker) = self.restored.get() else { return };
        let (replica, needed) = (broker.replica(), Feature::DeclaredGroups);
        let has_work_queue = self.roster.entries().iter().any(|entry| entry.work.is_some());
        while has_work_queue && !replica.has(needed) && !replica.log.is_held_below(needed.first_version()) {
            replica.until(VERSION_POLL, || replica.has(needed)).await;
        }
    }

    /// Waits until the configured queues exist, and then lets the publishers begin. Call it once, after
    /// [`crate::Start::restore`] and before the node serves clients.
    ///
    /// Returns `false` if a queue is still missing after 30 s, or if the restore of a backup keeps it from being created.
    pub async fn start(&self) -> bool {
        let Ok(broker) = self.restored.get() else { return false };
        self.started.get_or_init(|| self.roster.clone());
        let replica = broker.replica();
        let lacks_data = || broker.sessions().login_pause().lacks_data(replica);
        replica.until(COMMIT_WAIT, || self.all_exist(replica) || lacks_data()).await;
        let upkeep = Upkeep { broker: broker.clone(), surveys: self.surveys.clone(), roster: self.roster.clone() };
        upkeep.tend().await;
        self.tasks.spawn("the queues of bridges", upkeep.run());
        self.phase.send_replace(Phase::Serving);
        self.all_exist(replica)
    }

    /// Waits until the configured queues exist. Returns `false` if one is still missing after 30 s.
    pub async fn until_queues_exist(&self) -> bool {
        let Ok(broker) = self.restored.get() else { return false };
        broker.replica().until(COMMIT_WAIT, || self.all_exist(broker.replica())).await
    }

    fn all_exist(&self, replica: &Replica) -> bool {
        self.roster.entries().iter().all(|entry| entry.exists(replica))
    }

    /// Tells the bridges to finish, and returns whether they have dropped their queues and publishers within `limit`.
    pub async fn drain(&self, limit: Duration) -> bool {
        self.tasks.cancel_all();
        self.phase.send_replace(Phase::Draining);
        timeout(limit, self.phase.closed()).await.is_ok()
    }
}
