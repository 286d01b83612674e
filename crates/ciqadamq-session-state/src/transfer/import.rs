//! The commands that merge the nodes' unreplicated stores, and the progress of that import.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU16;

use serde::{Deserialize, Serialize};

use crate::{
    Blob, Delivery, Epoch, Message, Millis, NodeId, Owner, PayloadId, QoS, ShareId, State, Subscription,
    SubscriptionKey, Will,
};

/// One step, in the order in which a node proposes them. Every step may be repeated, and none is subject to limits.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Import {
    /// Stores a message once for all sessions and outboxes that refer to it.
    Message {
        /// Its number in the old store.
        number: u64,
        /// Its audience and expiry interval are ignored.
        message: Message,
        /// When it expires.
        expires_at: Millis,
    },
    /// A stored session. Of several copies, a live one beats one that was leaving its node, and then the newest wins. A
    /// session that a client has used since always stays.
    Session(ImportedSession),
    /// The last CONNECT of this imported session had Clean Start, so it takes no queue from an older session.
    CleanStart(Box<str>),
    /// The messages and sessions that the node had accepted from other nodes.
    Receipts(Vec<Receipt>),
    /// Sets or clears a Retained Message. The newest wins. It is ignored after [`Import::Open`], because the state
    /// does not record which topics were cleared.
    Retained {
        /// The message, which is not delivered to subscribers.
        message: Message,
        /// When it was published. Its retention counts from then.
        created_at: Millis,
    },
    /// Ends [`ImportPhase::Sessions`]. The driver then waits for all other members to get this far.
    SessionsDone,
    /// Discards a leaving session if its target had accepted it.
    HandedOver {
        /// The Client Identifier.
        client_id: Box<str>,
        /// The node that it was leaving for.
        target: NodeId,
        /// The target's proof.
        receipt: Receipt,
    },
    /// A message that waited for another node.
    Outbox(Letter),
    /// Ends the node's import for good. After [`Import::Open`] it also queues the node's remaining messages.
    Done,
    /// Records that all first members are done. Queues the letters, and the messages of superseded sessions.
    Open,
}

/// Identifies something that one node passed to another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Receipt {
    /// A message, by its sender, the sender's boot and its number on the link.
    Letter(NodeId, u64, u64),
    /// A message, by the node where it was published and its number in that store.
    Origin(NodeId, u32),
    /// A session, by the node that it left and the tag of the hand-over.
    Session(NodeId, u64),
}

/// A message in an outbox.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Letter {
    /// The number of an imported message.
    pub number: u64,
    /// The node that it waited for.
    pub target: NodeId,
    /// The letter is ignored if the target has this receipt.
    pub receipt: Receipt,
    /// A repeat is also ignored if the target has this one.
    pub origin: Option<Receipt>,
    /// The message may have reached its recipients by another way.
    pub is_repeat: bool,
    /// A session that was created later may have another owner, and does not get the message.
    pub published_at: Millis,
    /// One element for each copy of the message.
    pub addressees: Vec<Addressee>,
}

/// A recipient of a [`Letter`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Addressee {
    /// The Client Identifier.
    pub client_id: Box<str>,
    /// The subscription that the session must have. `None` for a point-to-point message.
    pub key: Option<SubscriptionKey>,
    /// The QoS of the delivery.
    pub qos: QoS,
    /// The RETAIN flag of the delivery.
    pub retain: bool,
    /// Subscription Identifiers.
    pub subscription_ids: Vec<u32>,
}

/// A stored session.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportedSession {
    /// The Client Identifier.
    pub client_id: Box<str>,
    /// The last login.
    pub owner: Owner,
    /// See [`crate::Attach::details`].
    pub details: Blob,
    /// Whether the session was being handed to another node.
    pub is_leaving: bool,
    /// When it was created.
    pub created_at: Millis,
    /// The time of its last CONNECT, which decides which copy is the newest.
    pub connected_at: Millis,
    /// `None` if it was online. Its expiry then counts from the import.
    pub disconnected_at: Option<Millis>,
    /// The Session Expiry Interval.
    pub expiry_secs: u32,
    /// A Will that has not been published.
    pub will: Option<Will>,
    /// Its subscriptions.
    pub subscriptions: Vec<Subscription>,
    /// Its messages, oldest first.
    pub queue: Vec<ImportedDelivery>,
    /// The client's unreleased QoS 2 messages and their fingerprints.
    pub inbound: BTreeMap<NonZeroU16, u32>,
}

/// A message in a stored queue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportedDelivery {
    /// The number of an imported message. Ignored at [`Stage::Received`].
    pub number: u64,
    /// The Packet Identifier, at most [`crate::PACKET_IDS`]. It is kept if the client may have seen it.
    pub packet_id: NonZeroU16,
    /// The progress of the delivery.
    pub stage: Stage,
    /// The QoS of the delivery.
    pub qos: QoS,
    /// The RETAIN flag of the delivery.
    pub retain: bool,
    /// Subscription Identifiers.
    pub subscription_ids: Vec<u32>,
}

/// The progress of a stored delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stage {
    /// The message was not sent.
    Queued,
    /// A crash may have lost the record that it was sent.
    PerhapsSent,
    /// The message was sent.
    Sent,
    /// The client has sent PUBREC.
    Received,
}

/// The progress of one node's import.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ImportPhase {
    /// The node has not imported all its sessions.
    #[default]
    Sessions,
    /// Only its outboxes remain.
    Outboxes,
    /// The node has finished.
    Done,
}

impl State {
    /// Whether [`Import::Open`] has been applied.
    pub fn is_open(&self) -> bool {
        self.data.migration.is_open
    }
}

/// Only `phases` and `is_open` outlive the import.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Migration {
    pub(crate) phases: BTreeMap<NodeId, ImportPhase>,
    pub(crate) is_open: bool,
    /// The imported messages by node and number. They hold the payloads for all deliveries in `copies`.
    pub(crate) messages: BTreeMap<(NodeId, u64), Delivery>,
    /// Checksums of the messages' content, to recognise a message that two nodes stored.
    pub(crate) digests: BTreeMap<PayloadId, u64>,
    /// By Client Identifier: the rank of the best copy so far, and the attach epoch that it was given.
    pub(crate) sessions: BTreeMap<Box<str>, (Rank, Epoch)>,
    pub(crate) copies: BTreeMap<(Box<str>, NodeId), SessionCopy>,
    /// By topic: the time of the best Retained Message so far, whether it cleared the topic, and its node. The greatest
    /// wins.
    pub(crate) retained: BTreeMap<Box<str>, (Millis, bool, NodeId)>,
    /// By the receiving node.
    pub(crate) receipts: BTreeSet<(NodeId, Receipt)>,
}

/// One node's session for a Client Identifier, and the letters to it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SessionCopy {
    pub(crate) owner: Owner,
    pub(crate) created_at: Millis,
    pub(crate) clean_start: bool,
    pub(crate) keys: Vec<SubscriptionKey>,
    /// The messages that a successor may take.
    pub(crate) queue: Vec<Delivery>,
    pub(crate) letters: Vec<Waiting>,
}

/// A letter's delivery to one session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Waiting {
    pub(crate) source: NodeId,
    /// The time of publication, raised where needed to keep the order of its source.
    pub(crate) order: Millis,
    pub(crate) is_repeat: bool,
    /// The group that gets it if the session does not survive.
    pub(crate) share: Option<ShareId>,
    pub(crate) delivery: Delivery,
}

/// The greater copy of a session wins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Rank {
    pub(crate) is_live: bool,
    pub(crate) connected_at: Millis,
    pub(crate) node: NodeId,
}
