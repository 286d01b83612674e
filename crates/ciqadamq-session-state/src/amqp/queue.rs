//! Named queues, from version 3 on. A queue is a group that has a name and bindings in place of a filter, and that
//! exists without members. The order of fields and variants is part of the format.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};

use ciqadamq_core::{
    ConsumerRank, DeadLettering, DeathReason, Destination, QueueDeclaration, QueueError, QueueOptions, QueueRequest,
    QueueSettings, QueueStatus, QueueTraffic,
};
use serde::{Deserialize, Serialize};

use super::ByAmqp;
use super::exchange_index::ExchangeIndex;
use super::letters::Held;
use super::policies::Governed;
use super::turns::Turns;
use crate::collections::Owned;
use crate::queue::Backlog;
use crate::rules::Rules;
use crate::state::{Data, Index};
use crate::store::Cost;
use crate::{Creator, Delivery, Handle, Millis, Refusal, Reply, SessionId, ShareId, State};

/// A request about a queue. [`queue_result`] explains its result.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueCommand {
    /// `None` for an administrator, to whom no queue is locked.
    pub session: Option<Handle>,
    /// The queue.
    pub name: Box<str>,
    /// The request.
    pub request: QueueRequest,
}

/// A connection's settlements, by window position, and its credit. [`crate::Node`] proposes this.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Flow {
    pub(crate) removed: Vec<u64>,
    /// Each position comes with whether the client may have seen the message.
    pub(crate) returned: Vec<(u64, bool)>,
    /// See [`Consumption::limit`].
    pub(crate) limits: BTreeMap<ShareId, u64>,
}

/// [`Flow`] with what version 4 adds. [`crate::Node`] proposes this.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueFlow {
    pub(crate) basic: Flow,
    /// Removed messages that their queues may dead-letter.
    pub(crate) given_up: Vec<(u64, DeathReason)>,
    pub(crate) ranks: BTreeMap<ShareId, ConsumerRank>,
}

/// The part of a queue that a group does not have. Its arguments are those in force, with its policies applied.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NamedQueue {
    pub(crate) settings: QueueSettings,
    pub(crate) bindings: BTreeSet<Box<str>>,
    /// The session of an exclusive queue.
    pub(crate) owner: Option<SessionId>,
    /// The online sessions that own it, or have asked for its messages.
    pub(crate) members: BTreeMap<SessionId, Consumption>,
    pub(crate) has_exclusive_consumer: bool,
    /// Version 4 encodes this and the next field apart from the others.
    #[serde(skip)]
    pub(crate) dead_lettering: Option<DeadLettering>,
    #[serde(skip)]
    pub(crate) turns: Turns,
    /// The key of its creator, unless that is trusted. It is derived from [`Data::creations`].
    #[serde(skip)]
    pub(crate) user: Option<u64>,
    /// Version 5 encodes it apart from the other fields.
    #[serde(skip)]
    pub(crate) extension: Extension,
    /// A copy of [`Rules::expires_behind_front`], for the queue's deadline.
    #[serde(skip)]
    pub(crate) has_expiry_rule: bool,
}

/// The field of a [`crate::sessions::Share`] that makes it a named queue.
pub(crate) type QueuePart = Owned<Option<Box<NamedQueue>>, ByAmqp>;

/// The part of a [`NamedQueue`] that version 5 adds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Extension {
    pub(crate) options: QueueOptions,
    /// `None` while no policy applies.
    pub(crate) governed: Option<Box<Governed>>,
    pub(crate) creator: Creator,
    pub(crate) held: Held,
    pub(crate) traffic: QueueTraffic,
}

/// One session's use of a queue.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Consumption {
    pub(crate) consumers: u32,
    /// All messages that the session has been given.
    pub(crate) assigned: u64,
    /// The session gets more messages while `assigned` is below this. Unlike a remaining credit, a total stays right
    /// while messages are on their way to the client.
    pub(crate) limit: u64,
    pub(crate) unsettled: u64,
}

impl NamedQueue {
    /// Whether an expired message leaves before it reaches the front, so that it does not stay on the disk for as long as
    /// an older one waits. A message that becomes a dead letter has not ended, and keeps its order, as in RabbitMQ.
    pub(crate) fn expires_behind_front(&self) -> bool {
        self.has_expiry_rule && self.dead_lettering.is_none()
    }

    /// The arguments that the queue was declared with, without its policies.
    pub(crate) fn declaration(&self) -> QueueDeclaration {
        match &self.extension.governed {
            Some(governed) => governed.declared.clone().with_options(governed.options),
            None => QueueDeclaration::new(self.settings.clone(), self.dead_lettering.clone())
                .with_options(self.extension.options),
        }
    }

    /// Whether the queue keeps the dead letters that nothing takes. As in RabbitMQ, only a quorum queue that rejects at
    /// its limit does.
    pub(crate) fn holds_dead_letters(&self) -> bool {
        let QueueSettings { is_quorum, rejects_publish, is_exclusive, is_auto_delete, .. } = self.settings;
        let is_wanted = self.extension.options.is_at_least_once == Some(true) && self.dead_lettering.is_some();
        is_wanted && is_quorum && rejects_publish && !is_exclusive && !is_auto_delete
    }

    pub(crate) fn delivery_limit(&self, quorum_default: Option<u64>) -> Option<u64> {
        let has_default = self.settings.is_quorum && !self.extension.options.has_no_delivery_limit;
        self.settings.delivery_limit.or(quorum_default.filter(|_| has_default))
    }

    pub(crate) fn consumers(&self) -> u32 {
        self.members.values().map(|member| member.consumers).sum()
    }

    pub(crate) fn has_had_worker(&self) -> bool {
        self.extension.traffic.acknowledged > 0
    }

    pub(crate) fn has_length_limit(&self) -> bool {
        self.settings.messages_max.is_some() || self.settings.bytes_max.is_some()
    }

    pub(crate) fn has_credit(&self, session: SessionId) -> bool {
        self.members.get(&session).is_some_and(|member| member.assigned < member.limit)
    }

    /// Whether a backlog would be over its limits with this many further messages and bytes.
    pub(crate) fn overflows(&self, backlog: &Backlog, messages: u64, bytes: u64) -> bool {
        self.settings.messages_max.is_some_and(|max| backlog.items().len() as u64 + messages > max)
            || self.settings.bytes_max.is_some_and(|max| backlog.body_bytes() + bytes > max)
    }
}

/// The result of a [`QueueCommand`]: the number of discarded messages after a purge or a deletion, and otherwise 0.
pub fn queue_result(
    request: &QueueRequest,
    existing: Option<&QueueSettings>,
    outcome: Result<Reply, Refusal>,
) -> Result<u64, QueueError> {
    Err(match (outcome, request) {
        (Ok(Reply::NotFound), _) => QueueError::NotFound,
        (Ok(reply), _) => return Ok(reply.discarded_messages().unwrap_or(0) as u64),
        (Err(Refusal::QueueLocked), _) => QueueError::Locked,
        (Err(Refusal::DeclaredDifferently), QueueRequest::Declare(wanted) | QueueRequest::DeclareFully(wanted, ..)) => {
            QueueError::Differs(existing.and_then(|existing| existing.difference(wanted)).unwrap_or("arguments"))
        }
        (Err(Refusal::DeclaredDifferently), QueueRequest::DeclareWith(wanted)) => QueueError::Differs(
            existing.and_then(|existing| existing.difference(&wanted.settings)).unwrap_or("arguments"),
        ),
        (Err(Refusal::NoSuchExchange), QueueRequest::BindTo(binding)) => {
            QueueError::NoExchange(binding.source.as_str().into())
        }
        (Err(Refusal::InUse), QueueRequest::Consume { .. }) => QueueError::ExclusiveUse,
        (Err(Refusal::InUse), _) => QueueError::InUse,
        (Err(Refusal::QueueNotEmpty), _) => QueueError::NotEmpty,
        (Err(Refusal::TooManyObjects), _) => QueueError::TooMany,
        (Err(Refusal::Invalid), _) => {
            QueueError::Invalid("a name must have 1 to 255 bytes, and only a connection can own or consume".into())
        }
        (Err(other), _) => QueueError::Unavailable(other.to_string()),
    })
}

impl State {
    /// A queue and its counts.
    pub fn queue(&self, name: &str) -> Option<QueueStatus> {
        self.queue_status(*self.index.queues.get(name)?)
    }

    /// The queues whose names sort after this one, in order. The empty string lists all.
    pub fn queues_after(&self, name: &str) -> impl Iterator<Item = QueueStatus> {
        let ids = self.index.queues.range::<str, _>((Excluded(name), Unbounded));
        ids.filter_map(|(_, id)| self.queue_status(*id))
    }

    /// The keys of a queue's [plain](ciqadamq_core::Binding::is_plain) bindings, in order.
    pub fn queue_bindings(&self, name: &str) -> impl Iterator<Item = &str> {
        let queue = self.index.queues.get(name).and_then(|id| self.data.queue(*id));
        queue.into_iter().flat_map(|queue| &queue.bindings).map(|key| &**key)
    }

    /// The names of a session's exclusive queues.
    pub fn exclusive_queues(&self, session: SessionId) -> impl Iterator<Item = &str> {
        let memberships = self.index.memberships.range((session, ShareId(0))..=(session, ShareId(u64::MAX)));
        let shares = memberships.filter_map(|(_, id)| self.data.shares.get(id));
        let owned = shares.filter(move |share| share.queue.as_ref().is_some_and(|queue| queue.owner == Some(session)));
        owned.map(|share| &*share.key.filter)
    }

    /// Whether a binding matches this routing key.
    pub(crate) fn has_bound_queue(&self, key: &str) -> bool {
        !self.index.bindings.matching(key.split('.')).is_empty()
    }

    /// Whether a session has asked for the messages of a queue that still exists.
    pub fn is_queue_member(&self, session: SessionId, queue: ShareId) -> bool {
        self.index.memberships.contains(&(session, queue))
    }

    /// How long a consumer may keep a message of this queue, by its argument and its policy.
    pub fn consumer_timeout_millis(&self, queue: ShareId) -> Option<u64> {
        self.data.queue(queue)?.extension.options.consumer_timeout_millis
    }

    fn queue_status(&self, id: ShareId) -> Option<QueueStatus> {
        let share = self.data.shares.get(&id)?;
        let queue = share.queue.as_ref()?;
        let mut status = QueueStatus { id: id.0, name: share.key.filter.to_string(), ..QueueStatus::default() };
        let declared = queue.declaration();
        status.settings = declared.settings;
        status.ready = share.backlog.items().len() as u64;
        status.ready_bytes = share.backlog.bytes();
        status.unacknowledged = queue.members.values().map(|member| member.unsettled).sum();
        status.consumers = queue.consumers();
        let other_bindings = self.data.exchanges.bindings.get(&Destination::Queue(share.key.filter.clone()));
        status.bindings = queue.bindings.len() + other_bindings.map_or(0, BTreeSet::len);
        status.dead_lettering = declared.dead_lettering;
        status.options = declared.options;
        status.held = queue.extension.held.letters.items().len() as u64;
        status.traffic = queue.extension.traffic;
        if let Some(governed) = &queue.extension.governed {
            status.policies = self.data.queue_policies.combine(&governed.choice);
        }
        Some(status)
    }
}

impl Data {
    pub(crate) fn queue(&self, id: ShareId) -> Option<&NamedQueue> {
        self.shares.get(&id)?.queue.as_deref()
    }

    pub(super) fn queue_mut(&mut self, id: ShareId) -> Option<&mut NamedQueue> {
        self.shares.queue_part(id)?.edit().as_deref_mut()
    }

    pub(crate) fn queues(&self) -> impl Iterator<Item = (ShareId, &NamedQueue)> {
        self.shares.iter().filter_map(|(id, share)| Some((*id, share.queue.as_deref()?)))
    }
}

impl QueuePart {
    /// Counts a message that has left the backlog for a session. Returns whether the session is a member of a queue.
    pub(crate) fn count_assignment(
        &mut self,
        session: SessionId,
        delivery: &Delivery,
        now: Millis,
        rules: Rules,
    ) -> bool {
        let Some(queue) = self.edit() else { return false };
        let count = u64::from(delivery.expires_at > now);
        if rules.counts_traffic {
            queue.extension.traffic.delivered += count;
            queue.extension.traffic.redelivered += if delivery.deliveries() > 0 { count } else { 0 };
        }
        let Some(member) = queue.members.get_mut(&session) else { return false };
        member.assigned += count;
        member.unsettled += count;
        true
    }
}

/// Indexes the queues, the exchanges and the dead letters of a snapshot, and charges the accounts for them.
pub(crate) fn index_amqp(data: &Data, index: &mut Index) {
    *index.exchanges.edit() = ExchangeIndex::of(&data.exchanges);
    for (name, governed) in data.queue_policies.exchanges.iter() {
        if let Some(settings) = data.exchanges.settings(name) {
            index.exchanges.edit().set_policy_alternate(name, settings.kind, governed.alternate.clone());
        }
    }
    for (id, share) in data.shares.iter() {
        let Some(queue) = &*share.queue else { continue };
        index.queues.edit().insert(share.key.filter.clone(), *id);
        queue.bindings.iter().for_each(|key| index.bindings.edit().insert(key, *id));
        index.memberships.edit().extend(queue.members.keys().map(|session| (*session, *id)));
    }
    for creation in data.creations.values() {
        index.accounts.add(creation.payer.as_ref(), &creation.cost);
    }
    for routing in data.routing_headers.values() {
        index.accounts.add(routing.payer.as_ref(), &Cost::of_headers(&routing.headers));
    }
    for (payer, letter) in data.waiting_letters() {
        index.accounts.add(payer, &Cost::of_waiting_dead_letter(&letter));
        index.payloads.hold(letter.payload, letter.size);
    }
}
