//! Sessions, the groups of Shared Subscriptions, and due Wills.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU16;

use serde::{Deserialize, Serialize};

use crate::queue::{Backlog, Slot, Window};
use crate::routes::Subscriber;
use crate::types::after;
use crate::{
    Blob, ConnectionId, Delivery, Epoch, Handle, Millis, Options, Owner, PayloadId, Process, QoS, SessionId,
    SessionIdentity, ShareId, Subscription, SubscriptionKey,
};

/// The holder of a Client Identifier.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Session {
    pub(crate) id: SessionId,
    pub(crate) epoch: Epoch,
    /// The epoch of the latest `Attach`. It identifies the login that a claim was decided against.
    pub attach_epoch: Epoch,
    /// The Client Identifier.
    pub client_id: Box<str>,
    /// The latest login.
    pub owner: Owner,
    /// The node of the latest connection, or the one that imported the session.
    pub node: crate::NodeId,
    /// [`crate::Attach::details`].
    pub details: Blob,
    /// Whether the log serves its unshared subscriptions. This is fixed when the session is created.
    pub is_persistent: bool,
    /// The Session Expiry Interval.
    pub expiry_secs: u32,
    /// When it was created.
    pub created_at: Millis,
    /// When it last went online or offline.
    pub since: Millis,
    /// Sorted by key.
    pub subscriptions: Vec<Subscription>,
    pub(crate) link: Option<Box<Link>>,
    /// The content and the Will Delay Interval.
    pub(crate) will: Option<(PayloadId, u32)>,
    pub(crate) backlog: Backlog,
    pub(crate) window: Window,
    /// Fingerprints of the client's unreleased QoS 2 messages.
    pub(crate) inbound: BTreeMap<NonZeroU16, u32>,
    #[serde(skip)]
    pub(crate) shares: BTreeSet<ShareId>,
    #[serde(skip)]
    pub(crate) timer: Option<Millis>,
}

impl Session {
    /// A handle for requests that do not come from the session's connection.
    pub fn handle(&self) -> Handle {
        Handle { session: self.id, epoch: self.epoch }
    }

    /// The identity that goes with [`Self::handle`].
    pub fn identity(&self) -> SessionIdentity {
        self.link.as_ref().map_or_else(|| SessionIdentity::new(&self.client_id, &self.owner), |link| link.identity)
    }

    /// The connection, if the session is online.
    pub fn connection(&self) -> Option<(Process, ConnectionId)> {
        self.link.as_ref().map(|link| (link.process, link.connection))
    }

    /// The number of messages that wait.
    pub fn queued(&self) -> usize {
        self.backlog.items().len()
    }

    /// The messages that may be in flight, oldest first.
    pub fn in_flight(&self) -> impl ExactSizeIterator<Item = (NonZeroU16, &Delivery)> {
        self.window.slots().iter().map(|slot| (slot.packet_id(), &slot.delivery))
    }

    /// Whether it has a Will that is not due yet.
    pub fn has_will(&self) -> bool {
        self.will.is_some()
    }

    /// Whether the client has published this QoS 2 message and not released it.
    pub fn has_unreleased(&self, inbound: crate::Inbound) -> bool {
        self.inbound.get(&inbound.packet_id) == Some(&inbound.fingerprint)
    }

    /// When the session ends unless its client returns.
    pub fn expires_at(&self) -> Millis {
        self.offline_for(self.expiry_secs)
    }

    pub(crate) fn will_at(&self) -> Millis {
        self.will.map_or(Millis::MAX, |(_, delay_secs)| self.offline_for(delay_secs))
    }

    pub(crate) fn deadline(&self) -> Millis {
        self.expires_at().min(self.will_at()).min(self.backlog.deadline())
    }

    pub(crate) fn has_room(&self) -> bool {
        self.link.as_ref().is_some_and(|link| self.window.has_room(link.window, link.window_bytes))
    }

    pub(crate) fn subscriber(&self) -> Subscriber {
        if self.is_persistent { Subscriber::Persistent(self.id) } else { Subscriber::Clean(self.id) }
    }

    pub(crate) fn find(&self, key: &SubscriptionKey) -> Result<usize, usize> {
        self.subscriptions.binary_search_by(|subscription| subscription.key.cmp(key))
    }

    fn offline_for(&self, secs: u32) -> Millis {
        if self.link.is_some() { Millis::MAX } else { after(self.since, secs) }
    }
}

/// A session's connection.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Link {
    pub(crate) process: Process,
    pub(crate) connection: ConnectionId,
    pub(crate) window: NonZeroU16,
    pub(crate) window_bytes: u64,
    /// An earlier connection may have sent the window positions before this one.
    pub(crate) start: u64,
    /// Shared QoS 2 messages before this position belong to the session.
    pub(crate) bound: u64,
    /// Kept here because each request of the connection is checked against it.
    #[serde(skip)]
    pub(crate) identity: SessionIdentity,
}

impl Link {
    /// A shared QoS 2 message that may have been sent cannot go to another member (MQTT-4.8.2-5). A node therefore
    /// commits `Bind` before it sends one, and all that was assigned to it after its death can return to the group.
    pub(crate) fn must_bind(&self, slot: &Slot) -> bool {
        slot.delivery.source().is_some() && slot.delivery.qos == QoS::ExactlyOnce && slot.position >= self.bound
    }
}

/// The group of a Shared Subscription.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Share {
    pub(crate) key: SubscriptionKey,
    /// In the order of publication.
    pub(crate) backlog: Backlog,
    pub(crate) last_served: SessionId,
    /// `Millis::MAX` while it has members.
    pub(crate) ends_at: Millis,
    #[serde(skip)]
    pub(crate) members: BTreeMap<SessionId, Options>,
    #[serde(skip)]
    pub(crate) online: BTreeSet<SessionId>,
    #[serde(skip)]
    pub(crate) timer: Option<Millis>,
}

impl Share {
    pub(crate) fn new(key: SubscriptionKey) -> Self {
        let (backlog, last_served, members, online) = Default::default();
        Self { key, backlog, last_served, ends_at: Millis::MAX, members, online, timer: None }
    }

    pub(crate) fn add(&mut self, id: ShareId, session: &mut Session, options: Options) {
        self.members.insert(session.id, options);
        self.online.extend(session.link.as_ref().map(|_| session.id));
        session.shares.insert(id);
    }

    pub(crate) fn deadline(&self) -> Millis {
        self.ends_at.min(self.backlog.deadline())
    }
}

/// A Will that waits for [`crate::Command::PublishWill`]. It outlives its session.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DueWill {
    /// The attach epoch of its connection.
    pub epoch: Epoch,
    /// The login, which the driver checks against the user directory.
    pub owner: Owner,
    /// [`crate::Will::content`].
    pub payload: PayloadId,
    /// When the leader takes over from the process that was asked to publish it.
    pub(crate) retry_at: Millis,
}
