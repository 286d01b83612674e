//! The events of version 4: what became of a user's messages. The order of fields and variants is part of the format.

use std::collections::BTreeSet;

use ciqadamq_core::EventKind;
use serde::{Deserialize, Serialize};

use super::receipts::Receipts;
use super::watch::Watch;
use crate::collections::{PagedMap, Table};
use crate::{Millis, PayloadId, SessionId};

/// An event about one message. It refers to the message's content, and has none of its own.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MessageEvent {
    /// Whether this is a push event or a receipt.
    pub kind: MessageEventKind,
    /// The message's recipient.
    pub userid: Box<str>,
    /// The device. `None` for a push event that stands for all devices of the user.
    pub client_id: Option<Box<str>>,
    /// When it happened.
    pub at: Millis,
    /// When the message expires in its session.
    pub expires_at: Millis,
    /// [`crate::ClusterSettings::event_bytes`].
    pub bytes_max: u32,
}

/// The kind of a [`MessageEvent`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum MessageEventKind {
    /// No device has acknowledged the message.
    Push(PushReason),
    /// A first device has acknowledged the message.
    Delivered,
}

/// Why a push event is published.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum PushReason {
    /// No connected device got the message.
    Offline,
    /// The last connection that got it has ended.
    Disconnected,
    /// [`crate::ClusterSettings::push_wait_secs`] have passed.
    Timeout,
    /// The message has a list that names the user, and none of its sessions or connections has subscribed to its topic.
    NoSession,
}

/// Why a session has lost a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum LossReason {
    /// Its queue was full.
    QueueFull,
    /// The store was full.
    StoreFull,
    /// The message expired.
    Expired,
    /// The session expired.
    SessionExpired,
    /// The message was over the client's Maximum Packet Size.
    TooLarge,
}

/// A loss whose event is not published yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Loss {
    pub(crate) userid: Box<str>,
    pub(crate) client_id: Box<str>,
    pub(crate) reason: LossReason,
    pub(crate) at: Millis,
}

/// A message, and a user key or the number of a session.
pub(crate) type WatchKey = (PayloadId, u64);

impl MessageEvent {
    /// Its Topic Name.
    pub fn topic(&self) -> String {
        match self.kind {
            MessageEventKind::Push(_) => EventKind::Offline.topic(&self.userid),
            MessageEventKind::Delivered => EventKind::Delivered.topic(&self.userid),
        }
    }
}

impl PushReason {
    /// Its name in an event.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Offline => "offline",
            Self::Disconnected => "disconnected",
            Self::Timeout => "timeout",
            Self::NoSession => "no_session",
        }
    }
}

impl LossReason {
    /// Its name in an event.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::QueueFull => "queue_full",
            Self::StoreFull => "store_full",
            Self::Expired => "expired",
            Self::SessionExpired => "session_expired",
            Self::TooLarge => "too_large",
        }
    }
}

/// The tables from which the state decides which events to publish. The order of the fields is part of the format.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Reports {
    /// For some online users: the earliest time that their absence can begin at.
    pub(crate) seen: Table<Box<str>, Millis>,
    pub(crate) watches: PagedMap<WatchKey, Watch>,
    /// The messages whose first acknowledgement by a user causes a receipt. They hold no reference.
    pub(crate) receipts: Receipts,
    pub(crate) losses: Table<SessionId, Loss>,
    /// The store had no room for the events of `losses`. Each log entry tries them again.
    pub(crate) are_losses_blocked: bool,
    /// The streams whose offline readers are being checked for a loss.
    pub(crate) audits: BTreeSet<Box<str>>,
}
