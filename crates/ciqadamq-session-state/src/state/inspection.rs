//! Read-only queries about groups, named queues and the backend's sessions, for gauges and the operator's pages. No query visits all sessions.

use ciqadamq_core::{QueueDeclaration, WorkStatus};

use crate::sessions::{QueueRef, Share};
use crate::store::{Resource, user_key};
use crate::{Creator, Delivery, GroupDeclaration, Millis, QueueHolder, Session, ShareId, State, Usage};

/// A group, a named queue, or a session whose own queue is one of the backend's.
#[derive(Debug, Clone, Copy)]
pub struct SharedQueue<'a> {
    /// The identifier, which is valid until the group or queue ends.
    pub id: ShareId,
    /// Its kind and name.
    pub holder: QueueHolder<'a>,
    /// The messages that wait for a consumer.
    pub load: Usage,
    /// The message that leaves next.
    pub first: Option<&'a Delivery>,
    /// A queue's consumers, a group's connected members, or a session's connection.
    pub consumers: usize,
    /// Whether it holds the backend's input.
    pub is_backend: bool,
    /// Whether its first message will expire and become a dead letter. A queue that delays messages needs no consumer.
    pub is_delaying: bool,
    /// Whether somebody should take its messages. That is not so for a named queue that delays them, parks dead letters,
    /// or only keeps the latest ones.
    pub needs_consumer: bool,
    /// The used part of the length at which it refuses messages, from 0 to 1. 0 without `reject-publish`.
    pub length_ratio: f64,
    /// Whether it is a session or an undeclared group that has become one of the backend's queues with a user's message.
    pub is_input_queue: bool,
    /// `None` unless it is a declared group.
    pub declaration: Option<GroupDeclaration>,
    /// `None` unless it is a work queue.
    pub work: Option<WorkStatus>,
}

/// The messages that one user has waiting for the backend.
#[derive(Debug, Clone, Copy)]
pub struct SenderLoad<'a> {
    /// The user.
    pub userid: &'a str,
    /// The queue that this counts in. `None` if the quota is summed over all queues.
    pub queue: Option<ShareId>,
    /// Its messages.
    pub load: Usage,
    /// The used part of [`State::input_quota`].
    pub ratio: f64,
}

impl State {
    /// The backend's queues, including the empty ones. This visits all groups and named queues.
    pub fn backend_queues(&self) -> impl Iterator<Item = SharedQueue<'_>> {
        let of_backend = self.data.shares.iter().filter(|(_, share)| share.kind().is_backend);
        let inputs = self.data.input_queues.ids().filter_map(|id| self.data.queue_ref(id)?.session());
        of_backend.map(|(id, share)| describe(*id, share)).chain(inputs.map(describe_session))
    }

    /// A queue that has not ended.
    pub fn shared_queue(&self, id: ShareId) -> Option<SharedQueue<'_>> {
        Some(match self.data.queue_ref(id)? {
            QueueRef::Share(share) => describe(id, share),
            QueueRef::Session(session) => describe_session(session),
        })
    }

    /// The identifier of a session's own queue, if that is one of the backend's.
    pub fn input_queue_of(&self, client_id: &str) -> Option<ShareId> {
        self.session(client_id).filter(|session| session.is_input_queue).map(|session| session.id.as_queue())
    }

    /// The group or named queue from which a session has got this message, unless that has ended.
    pub fn source_of(&self, delivery: &Delivery) -> Option<SharedQueue<'_>> {
        self.shared_queue(delivery.source()?.share)
    }

    /// The identifier of a named queue.
    pub fn queue_id(&self, name: &str) -> Option<ShareId> {
        self.index.queues.get(name).copied()
    }

    /// The arguments that are in force for a named queue, with its policies and the default delivery limit.
    pub fn effective_declaration(&self, id: ShareId) -> Option<QueueDeclaration> {
        let queue = self.data.queue(id)?;
        let mut settings = queue.settings.clone();
        settings.delivery_limit = queue.delivery_limit(self.data.settings.quorum_delivery_limit);
        Some(QueueDeclaration::new(settings, queue.dead_lettering.clone()).with_options(queue.extension.options))
    }

    /// The creator whose rights apply to the dead letters of a named queue.
    pub fn queue_creator(&self, id: ShareId) -> Option<&Creator> {
        Some(&self.data.queue(id)?.extension.creator)
    }

    /// The user name of the login that has declared a named queue, and whether that login was trusted.
    pub fn queue_declarer(&self, name: &str) -> Option<(&str, bool)> {
        let creation = self.data.creations.get(&Resource::Queue(name.into()))?;
        Some((&creation.username, creation.payer.is_none()))
    }

    /// The sessions that consume from a named queue, the members of a group, or the session itself. The connected ones come first.
    pub fn consumers_of(&self, id: ShareId) -> impl Iterator<Item = &Session> {
        let ids = self.data.shares.get(&id).into_iter().flat_map(|share| {
            let offline = share.members.keys().filter(|member| !share.online.contains(member));
            share.online.iter().chain(offline)
        });
        ids.filter_map(|id| self.session_by_id(*id)).chain(self.data.queue_ref(id).and_then(QueueRef::session))
    }

    /// The messages that wait in a queue, in the order in which they leave.
    pub fn backlog_of(&self, id: ShareId) -> Option<impl ExactSizeIterator<Item = Delivery> + use<'_>> {
        Some(self.data.queue_ref(id)?.backlog().items().iter())
    }

    /// The users who have used at least this part of their quota. This visits the users who have messages waiting.
    pub fn senders_above(&self, ratio_min: f64) -> impl Iterator<Item = SenderLoad<'_>> {
        let quota = self.input_quota();
        let part = |used: u64, limit: u64| if limit == 0 { 0.0 } else { used as f64 / limit as f64 };
        self.data.input.loads().filter_map(move |(user, _)| {
            let (queue, load) = self.fullest_input(user);
            let ratio = part(load.messages, quota.messages).max(part(load.bytes, quota.bytes));
            if ratio < ratio_min {
                return None;
            }
            Some(SenderLoad { userid: self.data.input.userid_of(user)?, queue, load, ratio })
        })
    }

    /// The queue in which a user is nearest to its quota. `None` if the quota is summed over all queues.
    pub fn fullest_queue_of(&self, userid: &str) -> Option<ShareId> {
        self.fullest_input(user_key(userid)).0
    }

    /// The connected readers of these streams. A session counts once for each of its streams.
    pub fn online_reader_count(&self, filters: &[Box<str>]) -> usize {
        filters.iter().filter_map(|filter| self.index.readers.get(filter)).map(|readers| readers.online.len()).sum()
    }
}

fn describe(id: ShareId, share: &Share) -> SharedQueue<'_> {
    let queue = share.queue.as_deref();
    let first = share.backlog.items().front();
    let has_dead_lettering = queue.is_some_and(|queue| queue.dead_lettering.is_some());
    let is_delaying = has_dead_lettering && first.is_some_and(|first| first.expires_at < Millis::MAX);
    SharedQueue {
        id,
        holder: share.holder(),
        load: share.backlog.load(),
        first,
        consumers: queue.map_or(share.online.len(), |queue| queue.consumers() as usize),
        is_backend: share.kind().is_backend,
        is_delaying,
        needs_consumer: !is_delaying && !only_keeps_messages(share),
        length_ratio: length_ratio(share),
        is_input_queue: share.is_input_queue,
        declaration: share.declaration,
        work: share.work_status(),
    }
}

fn describe_session(session: &Session) -> SharedQueue<'_> {
    SharedQueue {
        id: session.id.as_queue(),
        holder: QueueHolder::Session(session),
        load: session.backlog.load(),
        first: session.backlog.items().front(),
        consumers: session.link.iter().len(),
        is_backend: true,
        is_delaying: false,
        needs_consumer: true,
        length_ratio: 0.0,
        is_input_queue: true,
        declaration: None,
        work: None,
    }
}

/// Whether a named queue exists to keep messages for somebody to look at: dead letters, or the latest messages.
///
/// In doubt it does not. A length may be a precaution in a worker's queue, and a worker may read dead letters.
fn only_keeps_messages(share: &Share) -> bool {
    let Some(queue) = share.queue.as_deref().filter(|queue| !queue.has_had_worker()) else { return false };
    let last_death = share.backlog.items().front().and_then(Delivery::last_death);
    let is_parking = last_death.is_some_and(|death| *death.queue != *share.key.filter);
    is_parking || queue.has_length_limit() && !queue.settings.rejects_publish
}

fn length_ratio(share: &Share) -> f64 {
    let Some(queue) = share.queue.as_deref().filter(|queue| queue.settings.rejects_publish) else { return 0.0 };
    let held = &queue.extension.held.letters;
    let messages = (share.backlog.items().len() + held.items().len()) as u64;
    let bytes = share.backlog.body_bytes() + held.body_bytes();
    let part = |used: u64, limit: Option<u64>| limit.map_or(0.0, |limit| used as f64 / limit.max(1) as f64);
    part(messages, queue.settings.messages_max).max(part(bytes, queue.settings.bytes_max)).min(1.0)
}
