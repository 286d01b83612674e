//! The part of the state that a backup holds, and the commands that restore it.
//!
//! [`Saved`] is also the format of backup files, so a change needs a new version of those.

use std::collections::BTreeMap;
use std::num::{NonZeroU16, NonZeroU32};
use std::sync::Arc;

use ciqadamq_core::{
    Binding, Destination, ExchangeName, ExchangeSettings, PolicyName, QueueDeclaration, QueueOptions, QueuePolicy,
    QueueSettings, QueueTraffic, WorkFailure, WorkSettings,
};
use serde::{Deserialize, Serialize};

use super::extras::SavedExtras;
use crate::collections::{PagedMap, Table};
use crate::state::Data;
use crate::{
    Blob, Broadcast, Creator, Delivery, Entry, GroupDeclaration, IdempotencyKey, Limits, Millis, NodeId, Owner,
    PayloadId, Process, Record, Retained, RoutingHeaders, SavedCreation, SavedLetters, Session, State, Subscription,
    SubscriptionKey,
};

/// The checksum of a backup file.
pub type BackupId = [u8; 32];

/// One step of a restore. Every step may be repeated, on any node.
///
/// Queues come back whole. From version 4 on, content that does not fit into the store and its reserves is refused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Restore {
    /// Needs an empty state. No connection can attach until `End`, so no client finds its session missing.
    Begin,
    /// The item with this number, counted from 0. `None` leaves it out.
    Item(u64, Option<Saved>),
    /// Ends a restore of this many items.
    End(u64),
}

/// An item of a backup. Items are restored in the order of the variants.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Saved {
    /// A message's identifier in the backup, its size and its content. The identifiers ascend.
    Content(PayloadId, u32, Blob),
    /// A persistent session, without its Will.
    Session(Box<SavedSession>),
    /// Some of the messages that wait in a group that would end with its members.
    Group(SubscriptionKey, Vec<Delivery>),
    /// The Retained Message of a topic.
    Retained(Box<str>, Retained),
}

/// The sessions, groups and Retained Messages of a backup.
#[derive(Debug)]
pub struct SavedItems(Arc<Data>);

/// An item of a backup that needs cluster version 3 or later. These follow the [`Saved`] items.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SavedExtra {
    /// Some messages of the stream of a filter.
    Stream(Box<str>, Vec<Broadcast>),
    /// Client Identifiers, each with its first unread message, and whether it keeps the limits of an online queue.
    Cursors(Vec<(Box<str>, PayloadId, bool)>),
    /// A delayed message and its topic. It is due at [`Delivery::expires_at`].
    Delayed(Box<str>, Delivery),
    /// A named queue, with some of its binding keys and messages.
    Queue(Box<str>, QueueSettings, Vec<Box<str>>, Vec<Delivery>),
    /// [`Self::Delayed`] with the login that it counts against. This and the following variants need version 4.
    OwnedDelayed(Box<str>, Delivery, Owner),
    /// The Client Identifiers of group members that are not superusers.
    OrdinaryMembers(Vec<Box<str>>),
    /// The messages whose first acknowledgement by a user causes a receipt, each with a hash of that userid.
    Receipts(Vec<(PayloadId, u64)>),
    /// An exchange that is not built in.
    Exchange(ExchangeName, ExchangeSettings),
    /// A named queue without its plain bindings and its messages, which follow as [`Self::Queue`].
    Declaration(Box<str>, QueueDeclaration),
    /// Some of the other bindings that lead to a queue or an exchange.
    Bindings(Destination, Vec<Binding>),
    /// The creators of queues, exchanges and bindings. This and the following variants need version 5.
    Creations(Vec<SavedCreation>),
    /// The routing headers of a message in a named queue.
    RoutingHeaders(PayloadId, RoutingHeaders),
    /// Messages that may cause a receipt, each with its stub.
    Stubs(Vec<(PayloadId, Delivery)>),
    /// [`Self::Declaration`] with its options and its creator.
    FullDeclaration(Box<str>, QueueDeclaration, QueueOptions, Creator),
    /// A policy for queues and exchanges.
    Policy(PolicyName, QueuePolicy),
    /// Dead letters that wait for a route or for the driver.
    DeadLetters(SavedLetters),
    /// A declared group, with some of its messages. This and the following variants need version 7.
    DeclaredGroup(SubscriptionKey, GroupDeclaration, Vec<Delivery>),
    /// The counters of a named queue. They show that it has had a worker.
    Traffic(Box<str>, QueueTraffic),
    /// The Client Identifiers of the sessions whose latest login was trusted. Their losses are the backend's.
    TrustedSessions(Vec<Box<str>>),
    /// Userids, each with the start of its ban.
    Bans(Vec<(Box<str>, Millis)>),
    /// Userids, each with the time of its latest logout.
    Logouts(Vec<(Box<str>, Millis)>),
    /// A work queue with some of its messages. A parked one has its failures, and a failing one starts afresh. This and the
    /// following variants need version 8.
    WorkQueue(SubscriptionKey, (GroupDeclaration, WorkSettings), Vec<(Delivery, Option<WorkFailure>)>),
    /// Idempotency keys, each with the Unix time in seconds at which its message was accepted.
    IdempotencyKeys(Vec<(IdempotencyKey, u32)>),
    /// The Client Identifiers that have subscribed to [`crate::EPOCH_TOPIC`], each with its Subscription Identifier.
    EpochSubscriptions(Vec<(Box<str>, Option<NonZeroU32>)>),
    /// An undeclared group that holds the users' messages for the backend, with some of them. This and the following
    /// variants need version 10.
    InputGroup(SubscriptionKey, Vec<Delivery>),
    /// The Client Identifiers of the sessions that hold such messages.
    InputSessions(Vec<Box<str>>),
}

/// The most messages or cursors in one [`SavedExtra`].
pub(super) const EXTRA_LEN_MAX: usize = 1000;
/// The most bindings or messages with a trail in one [`SavedExtra`]. They are larger.
pub(super) const LARGE_EXTRA_LEN_MAX: usize = 50;

/// An offline session. The fields are those of [`Session`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedSession {
    pub(crate) client_id: Box<str>,
    pub(crate) owner: Owner,
    pub(crate) node: NodeId,
    pub(crate) details: Blob,
    pub(crate) expiry_secs: u32,
    pub(crate) created_at: Millis,
    pub(crate) since: Millis,
    pub(crate) subscriptions: Vec<Subscription>,
    /// Each message comes with its Packet Identifier, and whether the client has sent PUBREC.
    pub(crate) in_flight: Vec<(NonZeroU16, bool, Delivery)>,
    pub(crate) queue: Vec<Delivery>,
    pub(crate) inbound: BTreeMap<NonZeroU16, u32>,
}

/// The progress of the latest restore.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreProgress {
    /// The backup.
    pub backup: BackupId,
    /// The number of applied items.
    pub items: u64,
    /// Whether it has ended.
    pub is_done: bool,
    /// The new identifier and the size of each content. Each holds one reference until the end.
    pub(crate) payloads: PagedMap<PayloadId, (PayloadId, u32)>,
}

impl State {
    /// `None` if no backup was ever restored.
    pub fn restore_progress(&self) -> Option<&RestoreProgress> {
        self.data.restore.as_ref()
    }

    /// Whether a restore has begun and not ended.
    pub fn is_restoring(&self) -> bool {
        self.data.is_restoring()
    }

    /// Whether there is no session, no named queue, no exchange, binding or policy, no message in a group
    /// that outlives its members, and no Retained Message outside `$SYS`.
    pub fn is_empty(&self) -> bool {
        self.data.is_empty()
    }

    /// Whether [`Self::is_empty`] would hold without the sessions.
    pub fn has_only_sessions(&self) -> bool {
        self.data.has_only_sessions()
    }

    /// The items that would remain if all nodes failed now, without the [`Saved::Content`] that they refer to.
    ///
    /// Each session gets its own copies of its streams' messages, and delayed messages, named queues and the groups
    /// that outlive their members are left out. [`Self::into_backup`] does neither.
    pub fn into_saved(mut self, now: Millis) -> Vec<Saved> {
        self.fail_all_nodes(now);
        let queues = self.sessions().map(|session| self.waiting(session)).collect::<Vec<_>>();
        let mut items: Vec<_> = SavedItems(Arc::new(self.data)).iter().collect();
        for (item, queue) in items.iter_mut().zip(queues) {
            if let Saved::Session(session) = item {
                session.queue = queue;
            }
        }
        items
    }

    /// Everything that would remain if all nodes failed now, without the [`Saved::Content`] that it refers to.
    pub fn into_backup(self, now: Millis) -> (SavedItems, Vec<SavedExtra>) {
        let (items, extras) = self.into_packed_backup(now);
        (items, extras.iter().collect())
    }

    /// Like [`Self::into_backup`], but each extra item is copied only when it is read.
    pub fn into_packed_backup(mut self, now: Millis) -> (SavedItems, SavedExtras) {
        self.fail_all_nodes(now);
        let data = Arc::new(self.data);
        (SavedItems(data.clone()), SavedExtras(data))
    }

    fn fail_all_nodes(&mut self, now: Millis) {
        // A push event has the content of its message. Other events have content that the caller's payloads lack.
        self.index.are_events_muted = true;
        let limits = Limits { queue_messages: self.data.queue_messages, queue_bytes: u64::MAX, ..Limits::default() };
        let records = self.live_processes().map(Record::NodeDown).collect();
        let mut entry = Entry { leader: Process { node: 0, boot: 0 }, time: now, limits, records };
        // This state is a copy, so nobody acts on its effects.
        drop(self.apply(self.applied() + 1, &entry));
        entry.records.clear();
        while self.data.has_session_work() || !self.data.streams.rounds.is_empty() || self.data.has_dead_letters() {
            drop(self.apply(self.applied() + 1, &entry));
        }
    }
}

impl SavedItems {
    /// Copies one item at a time. The sessions come first, oldest first.
    pub fn iter(&self) -> impl Iterator<Item = Saved> + Send + use<> {
        let Data { sessions, shares, retained, .. } = &*self.0;
        let sessions = Table::clone(sessions).into_entries();
        let sessions = sessions.map(|(_, session)| Saved::Session(Box::new(save(session))));
        let shares = Table::clone(shares);
        let groups = shares.into_entries().map(|(_, share)| share);
        let groups = groups.filter(|share| !share.members.is_empty() && !share.is_lasting());
        let len_max = if self.0.rules.saves_groups_in_parts { EXTRA_LEN_MAX } else { usize::MAX };
        let groups = groups.flat_map(move |group| {
            group.backlog.into_parts(len_max).map(move |messages| Saved::Group(group.key.clone(), messages))
        });
        let retained = Table::clone(retained).into_entries().filter(|(topic, _)| !is_system(topic));
        sessions.chain(groups).chain(retained.map(|(topic, retained)| Saved::Retained(topic, retained)))
    }
}

impl Data {
    pub(crate) fn is_restoring(&self) -> bool {
        self.restore.as_ref().is_some_and(|progress| !progress.is_done)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.sessions.is_empty() && self.has_only_sessions()
    }

    fn has_only_sessions(&self) -> bool {
        self.queues().next().is_none()
            && self.shares.values().all(|share| !share.is_lasting() || share.backlog.items().is_empty())
            && self.exchanges.is_empty()
            && self.queue_policies.all.is_empty()
            && self.retained.keys().all(|topic| is_system(topic))
    }
}

impl Saved {
    /// The login behind the item.
    pub fn owner_mut(&mut self) -> Option<&mut Owner> {
        match self {
            Self::Session(session) => Some(&mut session.owner),
            Self::Retained(_, retained) => retained.owner.as_deref_mut(),
            Self::Content(..) | Self::Group(..) => None,
        }
    }

    /// The messages that the item refers to.
    pub fn deliveries_mut(&mut self) -> Vec<&mut Delivery> {
        match self {
            Self::Content(..) => Vec::new(),
            Self::Session(session) => {
                session.in_flight.iter_mut().map(|(_, _, sent)| sent).chain(&mut session.queue).collect()
            }
            Self::Group(_, queue) => queue.iter_mut().collect(),
            Self::Retained(_, retained) => vec![&mut retained.delivery],
        }
    }
}

impl SavedExtra {
    /// The messages that the item holds.
    pub fn deliveries_mut(&mut self) -> Vec<&mut Delivery> {
        match self {
            Self::Stream(_, broadcasts) => broadcasts.iter_mut().map(|broadcast| &mut broadcast.delivery).collect(),
            Self::Cursors(_) | Self::OrdinaryMembers(_) | Self::Receipts(_) => Vec::new(),
            Self::Exchange(..) | Self::Declaration(..) | Self::Bindings(..) => Vec::new(),
            Self::Creations(_) | Self::RoutingHeaders(..) | Self::FullDeclaration(..) => Vec::new(),
            Self::Policy(..) | Self::Traffic(..) | Self::TrustedSessions(_) | Self::InputSessions(_) => Vec::new(),
            Self::Bans(_) | Self::Logouts(_) | Self::IdempotencyKeys(_) | Self::EpochSubscriptions(_) => Vec::new(),
            Self::WorkQueue(.., messages) => messages.iter_mut().map(|(delivery, _)| delivery).collect(),
            Self::DeadLetters(saved) => saved.letters.iter_mut().collect(),
            Self::Stubs(stubs) => stubs.iter_mut().map(|(_, stub)| stub).collect(),
            Self::Delayed(_, delivery) | Self::OwnedDelayed(_, delivery, _) => vec![delivery],
            Self::Queue(.., messages) | Self::DeclaredGroup(.., messages) | Self::InputGroup(_, messages) => {
                messages.iter_mut().collect()
            }
        }
    }

    /// The login behind the item.
    pub fn owner_mut(&mut self) -> Option<&mut Owner> {
        if let Self::OwnedDelayed(.., owner) = self { Some(owner) } else { None }
    }

    /// The first cluster version that has this item.
    pub fn version(&self) -> u16 {
        let of_messages = match self {
            Self::Stream(_, broadcasts) => broadcasts.iter().map(|broadcast| broadcast.delivery.version()).max(),
            Self::Queue(.., messages) => messages.iter().map(Delivery::version).max(),
            Self::Cursors(_) | Self::Delayed(..) => None,
            Self::DeclaredGroup(.., messages) => messages.iter().map(Delivery::version).chain([7]).max(),
            Self::OwnedDelayed(..) | Self::OrdinaryMembers(_) | Self::Receipts(_) => return 4,
            Self::Exchange(..) | Self::Declaration(..) | Self::Bindings(..) => return 4,
            Self::Creations(_) | Self::RoutingHeaders(..) | Self::Stubs(_) | Self::FullDeclaration(..) => return 5,
            Self::Policy(..) => return 5,
            Self::Traffic(..) | Self::TrustedSessions(_) => return 7,
            Self::Bans(_) | Self::Logouts(_) => return 7,
            Self::WorkQueue(..) | Self::IdempotencyKeys(_) | Self::EpochSubscriptions(_) => return 8,
            Self::InputGroup(..) | Self::InputSessions(_) => return 10,
            Self::DeadLetters(saved) => saved.letters.iter().map(Delivery::version).chain([5]).max(),
        };
        of_messages.unwrap_or(0).max(3)
    }
}

/// These topics describe the running cluster.
fn is_system(topic: &str) -> bool {
    topic.starts_with("$SYS/")
}

/// Divides items into lists of at most `len_max`.
pub(super) fn in_parts<T>(mut all: impl Iterator<Item = T>, len_max: usize) -> impl Iterator<Item = Vec<T>> {
    std::iter::repeat_with(move || Vec::from_iter(all.by_ref().take(len_max))).take_while(|part| !part.is_empty())
}

fn save(session: Session) -> SavedSession {
    let slots = session.window.slots().iter();
    SavedSession {
        client_id: session.client_id,
        owner: session.owner,
        node: session.node,
        details: session.details,
        expiry_secs: session.expiry_secs,
        created_at: session.created_at,
        since: session.since,
        subscriptions: session.subscriptions.to_vec(),
        in_flight: slots.map(|slot| (slot.packet_id(), slot.is_received, slot.delivery.clone())).collect(),
        queue: session.backlog.items().iter().collect(),
        inbound: session.inbound.into_inner(),
    }
}
