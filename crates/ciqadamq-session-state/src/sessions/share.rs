//! The group of a Shared Subscription, which is also the base of a named queue.

use std::collections::{BTreeMap, BTreeSet};

use ciqadamq_core::WorkStatus;
use serde::{Deserialize, Serialize};

use super::BySessions;
use super::session::Role;
use super::work::WorkQueue;
use crate::amqp::{NamedQueue, QueuePart};
use crate::collections::{Counted, Owned, Tracked};
use crate::queue::Backlog;
use crate::store::{Holding, QueueKind};
use crate::{
    DiscardCause, GroupDeclaration, Millis, Options, PayloadId, QoS, Session, SessionId, ShareId, SubscriptionKey,
    Usage,
};

/// The group of a Shared Subscription, or a named queue. The filter in a queue's key is its name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Share {
    pub(crate) key: SubscriptionKey,
    /// By priority, and then in the order of publication.
    pub(crate) backlog: Backlog,
    pub(crate) last_served: SessionId,
    /// `Millis::MAX` while it has members or [is lasting](Self::is_lasting).
    pub(crate) ends_at: Millis,
    /// Version 3 encodes it apart from the other fields.
    #[serde(skip)]
    pub(crate) queue: QueuePart,
    /// Empty for a queue.
    #[serde(skip)]
    pub(crate) members: BTreeMap<SessionId, Options>,
    /// The connected members, or the sessions that have consumers.
    #[serde(skip)]
    pub(crate) online: BTreeSet<SessionId>,
    /// The members, or the owner of an exclusive queue, that are known to be ordinary users. Each has its
    /// [`Session::limited_user`].
    #[serde(skip)]
    pub(crate) users: BTreeMap<SessionId, Option<u64>>,
    /// By affinity key: the member that took the key's messages from the backlog, and the last one that it got.
    /// Version 4 encodes it apart from the other fields.
    #[serde(skip)]
    pub(crate) pins: BTreeMap<u32, (SessionId, PayloadId)>,
    /// When it was created, last had a consumer, or was last polled. Version 6 encodes this and the next field.
    #[serde(skip)]
    pub(crate) served_at: Millis,
    /// The position in the backlog at which the search for an outlived event continues.
    #[serde(skip)]
    pub(crate) event_cursor: usize,
    /// Version 7 encodes this and the next field.
    #[serde(skip)]
    pub(crate) declaration: Option<GroupDeclaration>,
    /// Whether the last member that left this group was the backend's.
    #[serde(skip)]
    pub(crate) is_left_by_backend: bool,
    /// Version 8 encodes it.
    #[serde(skip)]
    pub(crate) work: Option<Box<WorkQueue>>,
    /// Whether it is undeclared and holds the users' messages for the backend. It follows from [`super::InputQueues`].
    #[serde(skip)]
    pub(crate) is_input_queue: bool,
}

impl Share {
    /// `clock` is [`super::service::service_clock`].
    pub(super) fn new(key: SubscriptionKey, clock: Millis) -> Self {
        Self {
            key,
            backlog: Backlog::default(),
            last_served: SessionId::default(),
            ends_at: Millis::MAX,
            queue: QueuePart::default(),
            members: BTreeMap::new(),
            online: BTreeSet::new(),
            users: BTreeMap::new(),
            pins: BTreeMap::new(),
            served_at: clock,
            event_cursor: 0,
            declaration: None,
            is_left_by_backend: false,
            work: None,
            is_input_queue: false,
        }
    }

    pub(crate) fn add(&mut self, id: ShareId, session: &mut Session, options: Options) {
        self.members.insert(session.id, options);
        self.note_login(session);
        session.shares.insert(id);
    }

    /// Follows a member's connection and role.
    pub(crate) fn note_login(&mut self, member: &Session) {
        self.online.extend(member.link.as_ref().map(|_| member.id));
        self.note_role(member);
        self.schedule_member(member.id);
        if let Some(work) = &mut self.work {
            work.scheduler.introduce(member.id, &member.client_id);
        }
    }

    /// A work queue gives its messages to the connected members that can acknowledge them.
    pub(super) fn schedule_member(&mut self, id: SessionId) {
        let Some(work) = &mut self.work else { return };
        let can_acknowledge = self.members.get(&id).is_some_and(|options| options.qos != QoS::AtMostOnce);
        if can_acknowledge && self.online.contains(&id) { work.scheduler.join(id) } else { work.scheduler.leave(id) }
    }

    pub(crate) fn work_status(&self) -> Option<WorkStatus> {
        Some(self.work.as_ref()?.scheduler.status())
    }

    /// `clock` is [`super::service::service_clock`].
    pub(super) fn remove_online(&mut self, session: SessionId, clock: Millis) {
        if self.online.remove(&session) {
            self.served_at = clock;
            self.schedule_member(session);
        }
    }

    pub(crate) fn note_role(&mut self, session: &Session) {
        if session.standing.role == Role::User {
            self.users.insert(session.id, session.limited_user());
        } else {
            self.users.remove(&session.id);
        }
    }

    pub(crate) fn kind(&self) -> QueueKind {
        let is_online = !self.online.is_empty();
        match self.queue.as_deref() {
            Some(NamedQueue { settings, user, .. }) => {
                let outlives_consumers = !settings.is_exclusive && (settings.is_durable || !settings.is_auto_delete);
                let is_backend = outlives_consumers && user.is_none();
                QueueKind { lengths: None, is_online, is_backend, is_rejecting: settings.rejects_publish }
            }
            // A group holds as many messages as its members could hold separately. One without members is lasting,
            // about to end, or about to get a restarted worker back.
            None => {
                let is_backend =
                    self.is_input_queue || self.users.len() < self.members.len() || self.members.is_empty();
                QueueKind { lengths: Some(self.members.len() as u32), is_online, is_backend, is_rejecting: false }
            }
        }
    }

    /// The key of the user who has created this queue, unless that user is trusted.
    pub(crate) fn creator(&self) -> Option<u64> {
        self.queue.as_ref()?.user
    }

    /// The dead letters that this queue holds, if it is one of the backend's. The letters of a user's queue count in
    /// the user's account.
    pub(crate) fn held_for_backend(&self) -> Option<&Backlog> {
        let held = &self.queue.as_ref()?.extension.held.letters;
        (!held.items().is_empty() && self.kind().is_backend).then_some(held)
    }

    /// Its part of the store.
    pub(crate) fn load(&self) -> Usage {
        self.with_work(self.backlog.load()) + self.held_for_backend().map(Backlog::load).unwrap_or_default()
    }

    /// The push events and receipts in [`Self::load`].
    pub(crate) fn events(&self) -> Usage {
        self.with_work(self.backlog.items().sums().events)
    }

    fn with_work(&self, load: Usage) -> Usage {
        if self.work.is_some() { load.in_work_queue() } else { load }
    }

    pub(super) fn summary(&self) -> GroupSummary<'_> {
        let of_reader = self.work.as_ref().filter(|work| work.scheduler.is_for_reader());
        GroupSummary {
            key: &self.key,
            members: self.members.len(),
            online: self.online.len(),
            backlog: self.backlog.items().len(),
            held_by_reader: of_reader.map_or(0, |work| work.scheduler.held_len()),
            declaration: self.declaration,
            work: self.work_status(),
        }
    }

    /// Whether it takes back the messages of a lost connection.
    pub(crate) fn takes_back(&self) -> bool {
        self.queue.is_some() || self.is_kept()
    }

    /// Whether this group has a member or needs none.
    pub(crate) fn is_kept(&self) -> bool {
        !self.members.is_empty() || self.is_lasting()
    }

    /// Whether this group outlives its members, because it is declared or an input queue. It then takes back all that a
    /// leaving member has not confirmed.
    pub(crate) fn is_lasting(&self) -> bool {
        self.declaration.is_some() || self.is_input_queue
    }

    /// Whether it is a durable declared group.
    pub(crate) fn is_durable(&self) -> bool {
        self.declaration.is_some_and(|declaration| declaration.is_durable)
    }

    /// Whether its messages expire only if their sender or its own settings say so.
    pub(super) fn has_own_expiry(&self) -> bool {
        self.is_durable() || self.queue.is_some()
    }

    /// Whether it is a declared group that takes no more messages.
    pub(crate) fn is_closed(&self) -> bool {
        self.declaration.is_some_and(|declaration| declaration.is_closed)
    }

    /// Whether it drops or refuses messages at a length of its own.
    pub(crate) fn has_length_limit(&self) -> bool {
        self.queue.as_deref().is_some_and(NamedQueue::has_length_limit)
            || self.declaration.is_some_and(|declaration| declaration.messages_max.is_some())
    }

    /// The number of waiting messages beyond the declared length.
    pub(super) fn excess(&self) -> usize {
        // A work queue drops from its longest lane, so it needs the lanes first.
        if self.work.as_ref().is_some_and(|work| work.is_adopting) {
            return 0;
        }
        let messages_max = self.declaration.and_then(|declaration| declaration.messages_max);
        messages_max.map_or(0, |max| (self.backlog.items().len() as u64).saturating_sub(max.get()) as usize)
    }

    /// Whether it is closed, and no message waits or can return.
    pub(super) fn is_drained(&self) -> bool {
        self.is_closed() && self.backlog.items().is_empty() && self.online.is_empty()
    }

    /// The cause that the operator sees for an expired message.
    pub(super) fn expiry_cause(&self) -> DiscardCause {
        match self.declaration {
            Some(GroupDeclaration { is_durable: true, age_max_secs: Some(_), .. }) => DiscardCause::DeclaredAge,
            _ => DiscardCause::Expired,
        }
    }

    /// The cause that the operator sees for the messages that end with this group.
    pub(super) fn end_cause(&self) -> DiscardCause {
        if self.is_left_by_backend { DiscardCause::GroupEnded } else { DiscardCause::Ended }
    }
}

/// A group of a Shared Subscription, for listings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GroupSummary<'a> {
    /// Its filter and Share Name.
    pub key: &'a SubscriptionKey,
    /// Its members.
    pub members: usize,
    /// The connected ones.
    pub online: usize,
    /// Messages that wait for a member.
    pub backlog: usize,
    /// The number of [`crate::State::held_by_reader`].
    pub held_by_reader: usize,
    /// `None` unless it is declared.
    pub declaration: Option<GroupDeclaration>,
    /// `None` unless it is a work queue.
    pub work: Option<WorkStatus>,
}

impl Counted for Share {
    type Tally = Option<Holding>;

    fn tally(&self) -> Self::Tally {
        Holding::of_share(self)
    }

    fn deadline(&self) -> Millis {
        if self.excess() > 0 || self.is_drained() {
            return 0;
        }
        let first_expiry = || self.backlog.items().front().map_or(Millis::MAX, |first| first.expires_at);
        let expiry = match &*self.queue {
            Some(queue) if queue.expires_behind_front() => first_expiry().min(self.backlog.deadline()),
            Some(_) => first_expiry(),
            None => self.backlog.deadline(),
        };
        let retry = self.queue.as_ref().map_or(Millis::MAX, |queue| queue.extension.held.deadline());
        let work = self.work.as_ref().map_or(Millis::MAX, |work| work.scheduler.deadline());
        self.ends_at.min(expiry).min(retry).min(work)
    }
}

impl Owned<Tracked<ShareId, Share>, BySessions> {
    /// Gives `amqp` access to its part of a share. No other folder can `edit` the result.
    pub(crate) fn queue_part(&mut self, id: ShareId) -> Option<&mut QueuePart> {
        Some(&mut self.edit().get_mut(&id)?.queue)
    }
}
