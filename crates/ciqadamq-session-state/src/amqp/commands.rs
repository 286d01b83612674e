//! The life of named queues: declarations, bindings, consumers and deletion.

use ciqadamq_core::{
    Binding, Destination, ExchangeKind, QUEUE_NAME_BYTES_MAX, QueueDeclaration, QueueRequest, QueueSettings,
};

use super::queue::{Consumption, NamedQueue};
use crate::apply::{Apply, Outcome};
use crate::sessions::Share;
use crate::store::{Cost, Object, Resource};
use crate::types::after_millis;
use crate::{Creator, DiscardCause, Millis, QueueCommand, Refusal, Reply, SessionId, ShareId, SubscriptionKey};

impl Apply<'_> {
    /// `user` is the one for whom an administrator acts.
    pub(crate) fn queue_command(
        &mut self,
        QueueCommand { session, name, request }: &QueueCommand,
        user: Option<&str>,
    ) -> Outcome {
        let session = session.map(|handle| handle.session);
        if self.data.is_restoring() {
            return Err(Refusal::Restoring);
        }
        let id = match (self.index.queues.get(name), request) {
            (Some(id), _) => *id,
            (None, request) => match request.declaration() {
                Some(declaration) => self.declare_queue(name, &declaration, session)?,
                None => return Ok(Reply::Existed(false)),
            },
        };
        let share = self.data.shares.get(&id).ok_or(Refusal::Stale)?;
        let queue = share.queue.as_ref().ok_or(Refusal::Stale)?;
        if queue.owner.zip(session).is_some_and(|(owner, session)| owner != session) {
            return Err(Refusal::NotOwner);
        }
        let is_in_use = !share.online.is_empty();
        let is_empty = share.backlog.items().is_empty();
        if let Some(wanted) = request.declaration() {
            self.compare_declaration(queue, wanted.clone())?;
            self.complete_declaration(id, &wanted, user);
            self.renew_creation(Resource::Queue(name.clone()));
        }
        match (request, session) {
            (QueueRequest::Declare(_) | QueueRequest::DeclareWith(_) | QueueRequest::DeclareFully(..), _) => {
                self.renew_queue(id)
            }
            (QueueRequest::Inspect, Some(_)) if self.data.rules.inspection_renews_queue => self.renew_queue(id),
            (QueueRequest::Inspect, _) => {}
            (QueueRequest::Bind(key), _) => self.bind_queue(id, key)?,
            (QueueRequest::Unbind(key), _) => self.unbind_queue(id, name, key),
            (QueueRequest::BindTo(binding), _) => self.bind_queue_to(id, name, binding)?,
            (QueueRequest::UnbindFrom(binding), _) if binding.is_plain() => self.unbind_queue(id, name, &binding.key),
            (QueueRequest::UnbindFrom(binding), _) => self.remove_binding(&Destination::Queue(name.clone()), binding),
            (QueueRequest::Purge, _) => return Ok(Reply::Published(self.purge_share(id, DiscardCause::Purged))),
            (QueueRequest::Delete { if_unused: true, .. }, _) if is_in_use => return Err(Refusal::Conflict),
            (QueueRequest::Delete { if_empty: true, .. }, _) if !is_empty => return Err(Refusal::NotEmpty),
            (QueueRequest::Delete { .. }, _) => return Ok(Reply::Published(self.delete_queue(id))),
            (QueueRequest::Consume { is_exclusive }, Some(session)) => self.add_consumer(id, session, *is_exclusive)?,
            (QueueRequest::Cancel, Some(session)) => self.remove_consumers(id, session, 1),
            (QueueRequest::Get, Some(session)) => {
                self.join_queue(id, session);
                self.renew_queue(id);
                self.assign_next(id, session);
            }
            _ => return Err(Refusal::Invalid),
        }
        Ok(Reply::Done)
    }

    /// Records the creator of a new queue, and what a queue from an earlier version lacks.
    pub(crate) fn complete_declaration(&mut self, id: ShareId, wanted: &QueueDeclaration, user: Option<&str>) {
        if !self.data.rules.refers_dead_letters {
            return;
        }
        let creator: Creator = match self.requester.and_then(|session| self.data.sessions.get(&session)) {
            Some(session) => Creator::of(&session.owner),
            None => user.map_or(Creator::Administrator, |name| Creator::User(name.into())),
        };
        let Some(queue) = self.data.queue_mut(id) else { return };
        if queue.extension.creator == Creator::Unknown {
            queue.extension.creator = creator;
        }
        let mut declared: QueueDeclaration = queue.declaration();
        let known = declared.options;
        declared.options.complete_from(&wanted.options);
        if declared.options != known && !self.govern_queue(id, declared) {
            self.start_review();
        }
    }

    pub(crate) fn compare_declaration(&self, queue: &NamedQueue, mut wanted: QueueDeclaration) -> Result<(), Refusal> {
        if self.data.rules.checks_exclusive_flag {
            if wanted.settings.is_exclusive != queue.settings.is_exclusive {
                return Err(Refusal::NotOwner);
            }
            // An exclusive queue ends with its connection, whatever this flag says.
            if queue.settings.is_exclusive {
                wanted.settings.is_durable = queue.settings.is_durable;
            }
        }
        if queue.declaration().difference(&wanted).is_none() { Ok(()) } else { Err(Refusal::Conflict) }
    }

    pub(crate) fn declare_queue(
        &mut self,
        name: &str,
        declaration: &QueueDeclaration,
        session: Option<SessionId>,
    ) -> Result<ShareId, Refusal> {
        let cost = Cost::of_queue(name, declaration);
        self.check_account(&cost)?;
        let id = self.create_queue(name, &declaration.settings, session)?;
        self.record_creation(Resource::Queue(name.into()), cost);
        self.govern_queue(id, declaration.clone());
        Ok(id)
    }

    pub(crate) fn bind_queue_to(&mut self, id: ShareId, name: &str, binding: &Binding) -> Result<(), Refusal> {
        if binding.is_plain() {
            return self.bind_queue(id, &binding.key);
        }
        self.add_binding(&Destination::Queue(name.into()), binding)
    }

    pub(crate) fn create_queue(
        &mut self,
        name: &str,
        settings: &QueueSettings,
        session: Option<SessionId>,
    ) -> Result<ShareId, Refusal> {
        let owner = session.filter(|_| settings.is_exclusive);
        if !(1..=QUEUE_NAME_BYTES_MAX).contains(&name.len()) || (settings.is_exclusive && owner.is_none()) {
            return Err(Refusal::Invalid);
        }
        if self.index.queues.len() >= Object::Queue.cluster_max() {
            return Err(Refusal::TooManySubscribers);
        }
        let id = ShareId(self.data.next_id());
        let mut share = Share::new(SubscriptionKey { filter: name.into(), share: None });
        share.queue = Some(Box::new(NamedQueue { settings: settings.clone(), owner, ..NamedQueue::default() }));
        owner.and_then(|owner| self.data.sessions.get(&owner)).inspect(|owner| share.note_role(owner));
        self.data.shares.insert(id, share);
        self.index.queues.insert(name.into(), id);
        if let Some(owner) = owner {
            self.join_queue(id, owner);
        }
        self.renew_queue(id);
        Ok(id)
    }

    pub(crate) fn bind_queue(&mut self, id: ShareId, key: &str) -> Result<(), Refusal> {
        let is_new = self.data.queue(id).is_some_and(|queue| !queue.bindings.contains(key));
        let Some(share) = self.data.shares.get(&id).filter(|_| is_new) else { return Ok(()) };
        if key.len() > QUEUE_NAME_BYTES_MAX {
            return Err(Refusal::Invalid);
        }
        if self.index.bindings.len() + self.index.exchanges.bindings >= Object::Binding.cluster_max() {
            return Err(Refusal::TooManySubscribers);
        }
        let destination = Destination::Queue(share.key.filter.clone());
        let binding = Binding::to_mqtt(key);
        let cost = Cost::of_binding(ExchangeKind::Topic, &destination, &binding);
        self.check_account(&cost)?;
        self.record_creation(Resource::Binding(destination, binding), cost);
        if let Some(queue) = self.data.queue_mut(id) {
            queue.bindings.insert(key.into());
        }
        self.index.bindings.insert(key, id);
        Ok(())
    }

    /// Returns the number of messages that waited. Those that sessions have stay there until they are settled.
    pub(crate) fn delete_queue(&mut self, id: ShareId) -> usize {
        let count = self.purge_share(id, DiscardCause::Ended);
        let Some(share) = self.data.shares.remove(&id) else { return count };
        self.index.queues.remove(&share.key.filter);
        let name = share.key.filter;
        self.remove_bindings_to(&Destination::Queue(name.clone()));
        let queue = share.queue.unwrap_or_default();
        queue.bindings.iter().for_each(|key| self.forget_plain_binding(id, &name, key));
        self.forget_creation(&Resource::Queue(name));
        for member in queue.members.into_keys() {
            self.index.memberships.remove(&(member, id));
            self.data.sessions.get(&member).inspect(|session| self.out.wake(session));
        }
        count
    }

    /// Ends the consumers and the exclusive queues of a session that has lost its connection.
    pub(crate) fn leave_queues(&mut self, session: SessionId) {
        let memberships = (session, ShareId(0))..=(session, ShareId(u64::MAX));
        let ids: Vec<ShareId> = self.index.memberships.extract_if(memberships, |_| true).map(|(_, id)| id).collect();
        for id in ids {
            self.remove_consumers(id, session, u32::MAX);
            let Some(queue) = self.data.queue_mut(id) else { continue };
            queue.members.remove(&session);
            if queue.owner == Some(session) {
                self.delete_queue(id);
            }
        }
    }

    /// No client could use the queues while the cluster was down, so their times start again.
    pub(crate) fn renew_queues_after_start(&mut self) {
        let is_due =
            |(id, share): (&ShareId, &Share)| (share.queue.is_some() && share.ends_at < Millis::MAX).then_some(*id);
        if self.data.rules.renews_queues_at_start {
            let ids: Vec<_> = self.data.shares.iter().filter_map(is_due).collect();
            ids.into_iter().for_each(|id| self.renew_queue(id));
        }
    }

    pub(crate) fn unbind_queue(&mut self, id: ShareId, name: &str, key: &str) {
        if self.data.queue_mut(id).is_some_and(|queue| queue.bindings.remove(key)) {
            self.forget_plain_binding(id, name, key);
        }
    }

    pub(crate) fn forget_plain_binding(&mut self, id: ShareId, name: &str, key: &str) {
        self.index.bindings.remove(key, id);
        self.forget_creation(&Resource::Binding(Destination::Queue(name.into()), Binding::to_mqtt(key)));
    }

    pub(crate) fn join_queue(&mut self, id: ShareId, session: SessionId) -> Option<&mut Consumption> {
        let queue = self.data.queue_mut(id)?;
        self.index.memberships.insert((session, id));
        Some(queue.members.entry(session).or_default())
    }

    pub(crate) fn add_consumer(&mut self, id: ShareId, session: SessionId, is_exclusive: bool) -> Result<(), Refusal> {
        let share = self.data.shares.get_mut(&id).ok_or(Refusal::Stale)?;
        let queue = share.queue.as_mut().ok_or(Refusal::Stale)?;
        if !share.online.is_empty() && (is_exclusive || queue.has_exclusive_consumer) {
            return Err(Refusal::Conflict);
        }
        queue.has_exclusive_consumer = is_exclusive;
        share.online.insert(session);
        if let Some(member) = self.join_queue(id, session) {
            member.consumers = member.consumers.saturating_add(1);
        }
        self.renew_queue(id);
        Ok(())
    }

    pub(crate) fn remove_consumers(&mut self, id: ShareId, session: SessionId, count: u32) {
        let Some(share) = self.data.shares.get_mut(&id) else { return };
        let Some(queue) = &mut share.queue else { return };
        let Some(member) = queue.members.get_mut(&session).filter(|member| member.consumers > 0) else { return };
        member.consumers = member.consumers.saturating_sub(count);
        if member.consumers == 0 {
            member.limit = 0;
            queue.turns.ranks.remove(&session);
            share.online.remove(&session);
        }
        if share.online.is_empty() && queue.settings.is_auto_delete {
            self.delete_queue(id);
        } else {
            self.renew_queue(id);
        }
    }

    /// Restarts the time after which a queue without consumers ends.
    pub(crate) fn renew_queue(&mut self, id: ShareId) {
        let Some(share) = self.data.shares.get_mut(&id) else { return };
        let lifetime = share.queue.as_ref().and_then(|queue| queue.settings.expires_millis);
        share.ends_at = after_millis(self.now, lifetime.filter(|_| share.online.is_empty()));
        self.changed_shares.insert(id);
    }
}
