//! The commands that merge the nodes' unreplicated stores, and the progress of that import.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU16;

use serde::{Deserialize, Serialize};

use crate::{Blob, Delivery, Epoch, Message, Millis, NodeId, Owner, QoS, ShareId, Subscription, Will};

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
    /// A live session beats a leaving one, then the newest wins. A session that a client has used since always stays.
    Session(ImportedSession),
    /// Sets or clears a Retained Message. The newest wins.
    Retained {
        /// It is not delivered.
        message: Message,
        /// When it was published. Its retention counts from then.
        created_at: Millis,
    },
    /// Ends [`ImportPhase::Sessions`]. The driver then waits for all other members to get this far.
    SessionsDone,
    /// Queues a message that waited for another node, for the sessions that were imported from that node.
    Outbox {
        /// The number of an imported message.
        number: u64,
        /// Its Topic Name.
        topic: Box<str>,
        /// The publisher's Client Identifier.
        publisher: Box<str>,
        /// The node that it waited for.
        target: NodeId,
        /// The matching groups that still need it.
        shares: Vec<ShareId>,
    },
    /// Ends the node's import for good.
    Done,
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
    /// It was being handed to another node.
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
    /// At most [`crate::PACKET_IDS`]. It is kept if the client may have seen it.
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
    /// It was not sent.
    Queued,
    /// It was sent, or may have been.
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
    /// It has finished.
    Done,
}

/// Only `phases` outlives the import.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Migration {
    pub(crate) phases: BTreeMap<NodeId, ImportPhase>,
    pub(crate) messages: BTreeMap<(NodeId, u64), Delivery>,
    /// The best copy so far, and the attach epoch that it was given.
    pub(crate) sessions: BTreeMap<Box<str>, (Rank, Epoch)>,
    pub(crate) retained: BTreeMap<Box<str>, (Millis, NodeId)>,
    /// Source, message number and target.
    pub(crate) forwarded: BTreeSet<(NodeId, u64, NodeId)>,
}

/// The greater copy of a session wins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Rank {
    pub(crate) is_live: bool,
    pub(crate) connected_at: Millis,
    pub(crate) node: NodeId,
}
