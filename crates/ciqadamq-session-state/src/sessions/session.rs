//! A session and its connection.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU16;

use ciqadamq_core::filter_matches;
use serde::{Deserialize, Serialize};

use crate::collections::{Counted, Empty, Sparse, impl_empty};
use crate::queue::{Backlog, Slot, Window};
use crate::routes::{Subscriber, merge};
use crate::store::{Holding, QueueKind, Tally, user_key};
use crate::streams::Reader;
use crate::types::after;
use crate::{
    Blob, Broadcast, ConnectionId, Delivery, Epoch, Handle, Millis, Owner, PayloadId, Process, QoS, Recipient,
    SessionId, SessionIdentity, ShareId, Subscription, Subscriptions, Totals,
};

/// The holder of a Client Identifier.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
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
    pub subscriptions: Subscriptions,
    pub(crate) link: Option<Box<Link>>,
    pub(crate) will: Option<Box<StoredWill>>,
    pub(crate) backlog: Backlog,
    pub(crate) window: Window,
    /// Fingerprints of the client's unreleased QoS 2 messages.
    pub(crate) inbound: Sparse<BTreeMap<NonZeroU16, u32>>,
    /// Its place in all its streams. Version 3 encodes this and the next field apart from the others.
    #[serde(skip)]
    pub(crate) cursor: PayloadId,
    /// Whether the session went offline with more unread messages than an offline session may have. It then keeps the
    /// online limit.
    #[serde(skip)]
    pub(crate) keeps_backlog: bool,
    /// Version 4 encodes it apart from the other fields.
    #[serde(skip)]
    pub(crate) standing: Standing,
    /// Whether its own queue is one of the backend's. It follows from [`super::InputQueues`].
    #[serde(skip)]
    pub(crate) is_input_queue: bool,
    /// A hash of its userid, or 0 if it has none.
    #[serde(skip)]
    pub(crate) user_key: u64,
    #[serde(skip)]
    pub(crate) shares: Sparse<BTreeSet<ShareId>>,
}

// With its reference counts, a session then fits the allocator's size class of 256 bytes.
const _: () = assert!(size_of::<Session>() <= 240);

impl_empty!(BTreeMap<NonZeroU16, u32> = BTreeMap::new());
impl_empty!(BTreeSet<ShareId> = BTreeSet::new());

/// A Will that is not due yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredWill {
    pub(crate) payload: PayloadId,
    pub(crate) delay_secs: u32,
}

/// The facts that have become known about a session since its latest login.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Standing {
    pub(crate) role: Role,
    /// A loss has been noted, and later ones are not reported.
    pub(crate) has_lost: bool,
    /// See [`crate::Operation::Suspend`].
    pub(crate) is_suspended: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Role {
    /// The login is older than version 4, or its backup did not have the role. Its groups count as the backend's, and
    /// its own queue as a device's.
    #[default]
    Unknown,
    User,
    Superuser,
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

    /// The number of messages that wait in its private queue. See [`crate::State::queued`] for all.
    pub fn queued(&self) -> usize {
        self.backlog.items().len()
    }

    /// The messages that may be in flight, oldest first.
    pub fn in_flight(&self) -> impl ExactSizeIterator<Item = (NonZeroU16, &Delivery)> {
        self.window.slots().iter().map(|slot| (slot.packet_id(), &slot.delivery))
    }

    /// The messages that an offline session's last connection may have sent, and that the client has not acknowledged.
    pub fn unacknowledged(&self) -> impl Iterator<Item = &Delivery> {
        let slots = self.window.slots().iter().filter(|slot| self.link.is_none() && !slot.is_received);
        slots.map(|slot| &slot.delivery)
    }

    /// Whether it has a Will that is not due yet.
    pub fn has_will(&self) -> bool {
        self.will.is_some()
    }

    /// Whether the events about its messages are stopped. See [`crate::Operation::Suspend`].
    pub fn is_suspended(&self) -> bool {
        self.standing.is_suspended
    }

    /// Whether it may be a member of a declared group, because its last login was trusted.
    ///
    /// The role of a restored session is unknown. It gets no message before its next login, which settles that.
    pub fn may_join_declared(&self) -> bool {
        match self.standing.role {
            Role::Superuser => true,
            Role::Unknown => self.link.is_none(),
            Role::User => false,
        }
    }

    /// Whether the client has published this QoS 2 message and not released it.
    pub fn has_unreleased(&self, inbound: crate::Inbound) -> bool {
        self.inbound.get(&inbound.packet_id) == Some(&inbound.fingerprint)
    }

    /// When the session ends unless its client returns.
    pub fn expires_at(&self) -> Millis {
        self.offline_for(self.expiry_secs)
    }

    /// Its copies of a message, by its unshared subscriptions. The publisher is a Client Identifier.
    pub fn recipients(&self, topic: &str, publisher: &str) -> Vec<Recipient> {
        self.recipients_among(self.subscriptions.iter(), topic, publisher)
    }

    /// Like [`Self::recipients`], by some of its subscriptions.
    pub(crate) fn recipients_among<'a>(
        &self,
        subscriptions: impl Iterator<Item = &'a Subscription>,
        topic: &str,
        publisher: &str,
    ) -> Vec<Recipient> {
        let is_own = *self.client_id == *publisher;
        let matching = subscriptions.filter(|Subscription { key, options }| {
            key.share.is_none() && !(options.no_local && is_own) && filter_matches(&key.filter, topic)
        });
        merge(matching.map(|subscription| (self.id, &subscription.options)).collect())
    }

    /// The filters of its unshared subscriptions at QoS 1 and 2.
    pub(crate) fn acknowledged_filters(&self) -> impl Iterator<Item = &str> {
        let acknowledged = self.subscriptions.iter().filter(|subscription| subscription.options.qos != QoS::AtMostOnce);
        acknowledged
            .filter(|subscription| subscription.key.share.is_none())
            .map(|subscription| &*subscription.key.filter)
    }

    pub(crate) fn derive_user_key(&mut self) {
        self.user_key = self.owner.userid.as_deref().map_or(0, user_key);
    }

    /// The key of the user whose share of the store its messages count against.
    pub(crate) fn limited_user(&self) -> Option<u64> {
        (self.owner.userid.is_some() && self.standing.role != Role::Superuser).then_some(self.user_key)
    }

    /// The same user, while the session is offline.
    pub(crate) fn absent_user(&self) -> Option<u64> {
        self.limited_user().filter(|_| self.is_persistent && self.link.is_none())
    }

    /// Whether its own queue is an input queue, or may have the messages of the backend's groups. Those return when its
    /// connection ends.
    pub(crate) fn holds_backend_input(&self) -> bool {
        self.is_input_queue || self.standing.role != Role::User && self.link.is_some() && !self.shares.is_empty()
    }

    /// Whether a full store may take from its window. A group's QoS 2 message there has no other copy.
    pub(crate) fn may_drop_sent(&self) -> bool {
        self.link.is_none() && !self.is_input_queue && (self.window.shared() == 0 || self.standing.role == Role::User)
    }

    pub(crate) fn kind(&self) -> QueueKind {
        QueueKind { is_backend: self.holds_backend_input(), ..QueueKind::of_device(self.link.is_some()) }
    }

    pub(crate) fn copies_of(&self, broadcast: &Broadcast) -> impl Iterator<Item = Delivery> + use<> {
        let delivery = broadcast.delivery.clone();
        self.recipients(&broadcast.topic, &broadcast.publisher).into_iter().map(move |to| delivery.copy_for(&to))
    }

    pub(crate) fn reader(&self) -> Reader {
        Reader { cursor: self.cursor, is_protected: self.link.is_some() || self.keeps_backlog }
    }

    /// How many of the newest messages of a lane it gets.
    pub(crate) fn stream_limit(&self, queue_messages: u32) -> usize {
        if self.reader().is_protected { usize::MAX } else { queue_messages.max(1) as usize }
    }

    pub(crate) fn will_at(&self) -> Millis {
        self.will.as_ref().map_or(Millis::MAX, |will| self.offline_for(will.delay_secs))
    }

    pub(crate) fn has_room(&self) -> bool {
        self.link.as_ref().is_some_and(|link| self.window.has_room(link.window, link.window_bytes))
            && self.has_free_id()
    }

    pub(crate) fn has_free_id(&self) -> bool {
        let skips_held_ids = self.link.as_ref().is_some_and(|link| link.skips_held_ids);
        if skips_held_ids { self.window.has_unused_id() } else { self.window.is_within_cycle() }
    }

    /// Whether a group may give it another message. A message that its client could not take yet should go to another
    /// member.
    pub(crate) fn has_room_for_shared(&self) -> bool {
        let receive_max = self.link.as_ref().and_then(|link| link.receive_max);
        self.has_room() && receive_max.is_none_or(|max| self.window.shared() < max.get().into())
    }

    pub(crate) fn subscriber(&self) -> Subscriber {
        if self.is_persistent { Subscriber::Persistent(self.id) } else { Subscriber::Clean(self.id) }
    }

    fn offline_for(&self, secs: u32) -> Millis {
        if self.link.is_some() { Millis::MAX } else { after(self.since, secs) }
    }
}

/// A session's connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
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
    /// Known from version 3 on, which encodes it apart from the other fields.
    #[serde(skip)]
    pub(crate) receive_max: Option<NonZeroU16>,
    /// A copy of `Rules::skips_held_ids`.
    #[serde(skip)]
    pub(crate) skips_held_ids: bool,
}

impl Link {
    /// A shared QoS 2 message that may have been sent cannot go to another member (MQTT-4.8.2-5). A node therefore
    /// commits `Bind` before it sends one, so the messages that were assigned to a node after its death can still
    /// return to the group.
    pub(crate) fn must_bind(&self, slot: &Slot) -> bool {
        slot.delivery.source().is_some() && slot.delivery.qos == QoS::ExactlyOnce && slot.position >= self.bound
    }
}

impl Counted for Session {
    type Tally = Tally;

    fn tally(&self) -> Tally {
        let persistent = u64::from(self.is_persistent);
        let offline = u64::from(self.link.is_none());
        let queued = self.queued() as u64;
        let in_flight = self.in_flight().len() as u64;
        let totals = Totals {
            persistent,
            persistent_messages: persistent * (queued + in_flight),
            queued,
            in_flight,
            offline,
            offline_subscriptions: offline * self.subscriptions.len() as u64,
            offline_shared: offline * self.shares.len() as u64,
        };
        Tally { node: self.node, totals, holding: Holding::of_session(self), absent_user: self.absent_user() }
    }

    fn deadline(&self) -> Millis {
        self.expires_at().min(self.will_at()).min(self.backlog.deadline())
    }
}
