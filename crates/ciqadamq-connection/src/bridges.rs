//! What a plugin needs to bridge messages to and from another system without loss.

use std::time::Duration;

use ciqadamq_broker as broker;
use rmqtt::types::{From, Publish};
use thiserror::Error;

/// The bridges of this node.
pub struct Bridges(pub(crate) broker::Bridges);

/// Why a bridge must try again later.
#[derive(Debug, Error)]
#[error(transparent)]
pub struct BridgeError(broker::BridgeError);

/// A durable queue that at most one node consumes at a time.
pub struct BridgeQueue(broker::BridgeQueue);

/// This node's exclusive use of a bridge queue. Dropping it returns the unacknowledged messages to the queue, in order.
///
/// The consumer hands out at most 4,096 stored messages or 16 MiB before they are acknowledged. QoS 0 messages bypass
/// the log and have a separate limit of the same size. Beyond that limit they wait in a mailbox, which drops messages
/// when it is full, as a slow client's mailbox does.
pub struct BridgeConsumer(broker::BridgeConsumer);

/// A message as its publisher sent it, after the hooks, and without the property `x-userids`.
pub struct BridgeMessage(broker::BridgeMessage);

// Releases have these traits. The inner message lacks them only for its bookmark, which this type never changes.
impl std::panic::UnwindSafe for BridgeMessage {}
impl std::panic::RefUnwindSafe for BridgeMessage {}

/// Acknowledges one message to the consumer that it came from.
#[derive(Clone, Copy)]
pub struct BridgeReceipt(broker::BridgeReceipt);

/// Publishes without an ACL check. A message that the log refuses reaches nobody, unlike the messages of other plugins.
pub struct BridgePublisher(broker::BridgePublisher);

/// Why a message can never be published.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Unpublishable {
    /// The topic is not a valid Topic Name.
    Topic,
    /// The message is larger than `mqtt.max_packet_size`.
    Size,
}

impl Bridges {
    /// Declares the queue of the messages that match a valid Topic Filter. Its first consumer creates it.
    ///
    /// `kind` and `name` form its Share Name, and must have no `/`. A queue that no node declares is removed with its
    /// messages, so call this before [`Self::start`].
    pub fn queue(&self, kind: &str, name: &str, filter: &str) -> BridgeQueue {
        BridgeQueue(self.0.queue(kind, name, filter, None))
    }

    /// Creates a publisher. `stored_expiry` is how long its messages are kept as Retained Messages and by
    /// rmqtt-message-storage.
    pub fn publisher(&self, stored_expiry: Duration) -> BridgePublisher {
        BridgePublisher(self.0.publisher(stored_expiry))
    }

    /// Waits until the declared queues exist, and then lets the publishers begin. Call it once, after
    /// [`crate::Connections::restore`] and before the node serves clients.
    ///
    /// Returns `false` if a queue is still missing after 30 s, or if the restore of a backup keeps it from being created.
    pub async fn start(&self) -> bool {
        self.0.start(broker::Leftovers::Discard).await
    }

    /// Tells the bridges to finish, and returns whether they have dropped their queues and publishers within `limit`.
    pub async fn drain(&self, limit: Duration) -> bool {
        self.0.drain(limit).await
    }
}

impl BridgeQueue {
    /// Whether the node is shutting down. The node then waits a few seconds for this queue to be dropped.
    pub fn is_draining(&self) -> bool {
        self.0.is_draining()
    }

    /// Makes this node the consumer, and creates the queue if necessary. Do not cancel the call.
    ///
    /// Returns `None` while another node consumes, or while this one starts or has no quorum. Call it several times a second.
    pub async fn try_consume(&mut self) -> Result<Option<BridgeConsumer>, BridgeError> {
        Ok(self.0.try_consume().await.map_err(BridgeError)?.map(BridgeConsumer))
    }
}

impl BridgeConsumer {
    /// Waits until [`Self::take`] may have messages. The call may be cancelled. It does not return when the quorum is
    /// lost.
    pub async fn ready(&self) {
        self.0.ready().await;
    }

    /// Fails once the queue may have passed to another node.
    pub fn check(&self) -> Result<(), BridgeError> {
        self.0.check().map_err(BridgeError)
    }

    /// The messages that have arrived, oldest first. After an error, or if the call is cancelled, drop the consumer.
    pub async fn take(&mut self) -> Result<Vec<BridgeMessage>, BridgeError> {
        Ok(self.0.take().await.map_err(BridgeError)?.into_iter().map(BridgeMessage).collect())
    }

    /// Removes messages from the queue. A crash before the next commit repeats them.
    pub fn acknowledge(&mut self, receipts: &[BridgeReceipt]) {
        self.0.acknowledge(&Vec::from_iter(receipts.iter().map(|receipt| receipt.0)));
    }
}

impl BridgeMessage {
    /// The message's publisher.
    pub fn from(&self) -> &From {
        self.0.from()
    }

    /// The message's topic, flags and content.
    pub fn publish(&self) -> &Publish {
        self.0.publish()
    }

    /// The receipt to pass to [`BridgeConsumer::acknowledge`].
    pub fn receipt(&self) -> BridgeReceipt {
        BridgeReceipt(self.0.receipt())
    }
}

impl BridgePublisher {
    /// Whether the node is shutting down. The node then waits a few seconds for this publisher to be dropped.
    pub fn is_draining(&self) -> bool {
        self.0.is_draining()
    }

    /// Whether the node has started, is not shutting down, and has a quorum or expects one soon.
    pub fn is_available(&self) -> bool {
        self.0.is_available()
    }

    /// Checks a message, and removes the User Properties that MQTT cannot carry. Call it once [`Self::is_available`].
    pub fn prepare(&self, publish: Publish) -> Result<Publish, Unpublishable> {
        self.0.prepare(publish).map_err(|fault| match fault {
            broker::Unpublishable::Topic | broker::Unpublishable::List(_) | broker::Unpublishable::Purpose(_) => {
                Unpublishable::Topic
            }
            broker::Unpublishable::Size => Unpublishable::Size,
        })
    }

    /// Publishes prepared messages in order, until one fails. Returns how many are durable and delivered, and why the next
    /// one is not. Any of the others may have been stored, so publishing them again can repeat them.
    pub async fn publish<'a>(
        &mut self,
        messages: impl Iterator<Item = &'a (From, Publish)> + Send,
    ) -> (usize, Result<(), BridgeError>) {
        let (published, outcome) = self.0.publish(messages).await;
        (published, outcome.map_err(BridgeError))
    }
}
