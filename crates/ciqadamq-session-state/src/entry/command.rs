//! The contents of the log. The order of fields and variants is part of the format.

use std::collections::BTreeSet;
use std::num::{NonZeroU16, NonZeroU32};

use ciqadamq_core::Revision;
use serde::{Deserialize, Serialize};

use crate::{
    BackupId, Blob, Epoch, Handle, Import, Millis, Owner, Process, QoS, Restore, SessionId, ShareId, Subscription,
    SubscriptionKey,
};

/// One log entry. The leader adds everything that would otherwise differ between replicas.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// Receives the effects of `NodeDown` and `Expire`.
    pub leader: Process,
    /// The leader's clock. A step backwards only postpones deadlines.
    pub time: Millis,
    /// The leader's configuration.
    pub limits: Limits,
    /// Applied in order.
    pub records: Vec<Record>,
}

/// Limits of queues and of the store.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limits {
    /// Waiting messages of an offline session, or of a group without a connected member.
    pub queue_messages: u32,
    /// Bytes up to which an online queue may grow beyond `queue_messages`.
    pub queue_bytes: u64,
    /// Stored messages, Retained Messages included. 0 means no limit.
    pub store_messages: u64,
    /// The bytes of the stored messages. 0 means no limit.
    pub store_bytes: u64,
    /// Retained Messages of one user name. 0 means no limit.
    pub retained_per_user: u32,
    /// The memory of the state. Version 10 encodes it apart from the other fields, and earlier versions have none.
    #[serde(skip)]
    pub store_memory: crate::MemoryLimit,
}

/// One change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Record {
    /// Registers a new process, which implies `NodeDown` for its predecessor.
    Join {
        /// The new process.
        process: Process,
        /// The node's registered boot. A mismatch voids the record, so a dead process cannot displace a live one.
        replaces: Option<u64>,
    },
    /// A command. It is ignored unless it is the next one of a registered process.
    Proposal {
        /// The proposer.
        process: Process,
        /// Counts from 1 in each process.
        sequence: u64,
        /// The command.
        command: Command,
    },
    /// Detaches all connections of a process. Only the leader writes this, and never forwards it to a successor.
    NodeDown(Process),
    /// Acts on at most this many deadlines. The leader writes it when [`crate::State::next_deadline`] has passed.
    Expire(u32),
}

/// A change that a node proposes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Lets a process that was marked down attach connections again.
    Rejoin,
    /// CONNECT.
    Attach(Box<Attach>),
    /// A request for one session. It is refused if the handle is stale.
    Session(Handle, Request),
    /// A message from the API or a plugin.
    Publish(Box<Message>),
    /// Publishes and clears a due Will. Only the first such command has an effect.
    PublishWill {
        /// The Client Identifier.
        client_id: Box<str>,
        /// [`crate::DueWill::epoch`].
        epoch: Epoch,
        /// The Will as the hooks left it. `None` discards it.
        message: Option<Box<Message>>,
    },
    /// Ends a user's sessions and discards their Wills.
    Revoke {
        /// The user.
        username: Box<str>,
        /// Logins at this revision or later are not affected.
        before: Revision,
        /// Also clears the retained and, from version 4 on, the delayed messages of those logins, because the user was deleted.
        clear_retained: bool,
    },
    /// One step of the import of the proposer's unreplicated store.
    Import(Box<Import>),
    /// Changes no session. A node with clients proposes at least one command every [`crate::BEAT_SECS`].
    Beat,
    /// One step of the restore of a backup.
    Restore(Box<(BackupId, Restore)>),
}

/// A change to one session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// PUBLISH, with its exchange if it has QoS 2.
    Publish(Box<Message>, Option<Inbound>),
    /// PUBREL.
    Release(NonZeroU16),
    /// One filter of a SUBSCRIBE.
    Subscribe(Subscription),
    /// One filter of an UNSUBSCRIBE.
    Unsubscribe(SubscriptionKey),
    /// Ends the session for an administrator.
    End {
        /// Whether its Will becomes due.
        publish_will: bool,
    },
    /// The client's acknowledgements, by window position. [`crate::Node`] proposes this.
    Acknowledge(Vec<(u64, Ack)>),
    /// Binds the shared QoS 2 messages before this window position to the session. [`crate::Node`] proposes this.
    Bind(u64),
    /// The end of the connection, and the first window position that it did not send. [`crate::Node`] proposes this.
    Detach(Detach, u64),
    /// Raises the size of the window. [`crate::Node`] proposes this.
    Widen(NonZeroU16),
}

/// An authenticated CONNECT.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attach {
    /// The Client Identifier.
    pub client_id: Box<str>,
    /// The login.
    pub owner: Owner,
    /// The [`crate::Session::attach_epoch`] in the proposer's replica, and the decision about that session's owner.
    /// `None` if the replica had no such session.
    pub claim: Option<(Epoch, Claim)>,
    /// Clean Start.
    pub clean_start: bool,
    /// The Session Expiry Interval. A session that is created with 0 is a clean session.
    pub expiry_secs: u32,
    /// The Will Message.
    pub will: Option<Will>,
    /// Describes the connection for hooks and listings. It stays in memory and must not contain the password.
    pub details: Blob,
    /// Messages that may be in flight at first. See [`crate::Node::widen`].
    pub window: NonZeroU16,
    /// No message enters the window while it holds more bytes than this.
    pub window_bytes: u64,
    /// Sessions of this user on one node, online or offline. 0 means no limit.
    pub sessions_max: u32,
}

/// The log's form of [`ciqadamq_core::Claim`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Claim {
    /// Resume the session, or end it with Clean Start.
    Resume,
    /// End it and start an empty one.
    Replace,
    /// Leave it alone.
    Refuse,
}

/// A Will Message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Will {
    /// The Will Delay Interval.
    pub delay_secs: u32,
    /// Everything that another node needs to publish the Will.
    pub content: Blob,
}

/// How a connection ends.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Detach {
    /// `false` after a normal DISCONNECT.
    pub publish_will: bool,
    /// A new Session Expiry Interval. It is ignored if the current one is 0 (MQTT 5.0 §3.14.2.2.2).
    pub expiry_secs: Option<u32>,
    /// Cuts the queue to its offline limit, because the client has stalled.
    pub truncate: bool,
}

/// A message that the hooks have allowed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message {
    /// The Topic Name.
    pub topic: Box<str>,
    /// The publisher's QoS.
    pub qos: QoS,
    /// The RETAIN flag and its consequence.
    pub retain: Retain,
    /// The publisher's Client Identifier, for No Local.
    pub publisher: Box<str>,
    /// How long the message may wait in a queue. `u32::MAX` means no limit.
    pub expiry_secs: u32,
    /// Bytes that count against the limits.
    pub size: NonZeroU32,
    /// The encoded message, or a key to it if payloads must stay out of the log.
    pub content: Blob,
    /// The recipients.
    pub audience: Audience,
    /// The member that should get the message in each of these groups. Other groups serve their members in turn.
    pub members: Vec<(ShareId, SessionId)>,
}

impl Message {
    /// Whether [`crate::Effects::wills`] carries the message, from version 3 on. All subscribers then see the Retained
    /// Messages of a topic in the same order.
    pub(crate) fn reaches_clean_sessions_through_log(&self) -> bool {
        matches!(self.retain, Retain::Set { .. } | Retain::Clear) && self.audience == Audience::All
    }
}

/// The effect of a message on the Retained Message of its topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Retain {
    /// The RETAIN flag is not set.
    No,
    /// The flag is set, but another plugin keeps Retained Messages.
    FlagOnly,
    /// Removes the Retained Message.
    Clear,
    /// Replaces the Retained Message.
    Set {
        /// How long it is kept. `u32::MAX` means no limit.
        expiry_secs: u32,
        /// `None` exempts it from the per-user limit and from revocation.
        owner: Option<Owner>,
    },
}

/// The recipients of a message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Audience {
    /// All matching persistent sessions and groups.
    All,
    /// Only these among the matching sessions and groups. At QoS 0 the driver serves the connected ones directly and
    /// names the rest here.
    Only(BTreeSet<SessionId>, Vec<ShareId>),
    /// One session regardless of its subscriptions, with these Subscription Identifiers.
    Direct(SessionId, Vec<u32>),
}

/// A client's QoS 2 PUBLISH.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inbound {
    /// The Packet Identifier.
    pub packet_id: NonZeroU16,
    /// A checksum that tells a repeat from a new message under the same identifier.
    pub fingerprint: u32,
}

/// The progress of a delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Ack {
    /// PUBREC.
    Received,
    /// PUBACK, PUBCOMP, a PUBREC that refuses the message, or a message that the driver discards.
    Settled,
}
