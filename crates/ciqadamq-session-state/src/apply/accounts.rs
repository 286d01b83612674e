//! Charges users for what they create, and for what they have waiting in the backend's queues.

use ciqadamq_core::Headers;

use super::{Apply, Quota};
use crate::accounts::{Cost, Creation, Payer, Resource, RoutingHeaders};
use crate::session::Role;
use crate::{Delivery, DiscardCause, HolderKind, Message, PayloadId, QoS, Refusal, Session, ShareId};

/// The user who has caused the messages that now enter queues.
#[derive(Clone)]
pub(super) struct Sender {
    pub(super) payer: Payer,
    /// The backend's queues take no more from this user.
    pub(super) is_over_quota: bool,
}

impl Apply<'_> {
    /// Refuses a resource that its creator's account has no room for.
    pub(super) fn check_account(&mut self, cost: &Cost) -> Result<(), Refusal> {
        let payer = self.creator().and_then(Session::payer);
        let Some(payer) = payer.filter(|payer| !self.index.can_afford(self.data, payer.key, cost)) else {
            return Ok(());
        };
        self.out.refuse(HolderKind::User, &payer.userid, DiscardCause::AccountFull);
        Err(Refusal::TooManySubscribers)
    }

    /// Records that the current request has created a resource.
    pub(super) fn record_creation(&mut self, resource: Resource, cost: Cost) {
        let Some(creator) = self.creator() else { return };
        let creation = Creation { username: creator.owner.username.clone(), payer: creator.payer(), cost };
        if creation.payer.is_some() || !matches!(resource, Resource::Binding(..)) {
            self.add_creation(resource, creation);
        }
    }

    /// A creator that declares its resource again gives it the trust that it has now.
    pub(super) fn renew_creation(&mut self, resource: Resource) {
        let Some((creator, known)) = self.creator().zip(self.data.creations.get(&resource)) else { return };
        if creator.owner.username == known.username && creator.payer() != known.payer {
            self.record_creation(resource, known.cost);
        }
    }

    pub(super) fn add_creation(&mut self, resource: Resource, creation: Creation) {
        self.forget_creation(&resource);
        self.index.accounts.add(creation.payer.as_ref(), &creation.cost);
        if let Resource::Queue(name) = &resource
            && let Some(queue) = self.index.queues.get(name).and_then(|id| self.data.queue_mut(*id))
        {
            queue.user = creation.payer.as_ref().map(|payer| payer.key);
        }
        self.data.creations.insert(resource, creation);
    }

    pub(super) fn forget_creation(&mut self, resource: &Resource) {
        if let Some(Creation { payer, cost, .. }) = self.data.creations.remove(resource) {
            self.index.accounts.remove(payer.as_ref(), &cost);
        }
    }

    /// `None` for an administrator, and for a login whose role is unknown.
    fn creator(&self) -> Option<&Session> {
        let session = self.data.sessions.get(&self.requester.filter(|_| self.data.rules.records_creators)?)?;
        (session.standing.role != Role::Unknown).then_some(session)
    }

    /// The user who has published a message, unless that is the backend.
    pub(super) fn sender_of(&self, message: &Message, quota: Quota) -> Option<Sender> {
        if !self.data.rules.limits_senders {
            return None;
        }
        let publisher = || {
            let id = self.requester.or_else(|| self.index.clients.get(&message.publisher).copied())?;
            self.data.sessions.get(&id)?.payer()
        };
        match quota {
            Quota::Client => Some(self.as_sender(publisher()?)),
            // A QoS 0 message for offline recipients arrives as a plugin's does.
            Quota::Plugin if message.qos == QoS::AtMostOnce => Some(self.as_sender(publisher()?)),
            Quota::Will => Some(self.as_sender(self.deferred_sender.clone()?)),
            // It was acknowledged when it was stored, so it counts but is never refused.
            Quota::Delayed { .. } => Some(Sender { payer: self.deferred_sender.clone()?, is_over_quota: false }),
            Quota::Plugin | Quota::Event | Quota::Stored => None,
        }
    }

    /// Records who pays for a Will or a delayed message when it is published.
    pub(super) fn defer_sender(&mut self, payload: PayloadId, payer: Option<Payer>) {
        if let Some(payer) = payer.filter(|_| self.data.rules.limits_senders) {
            self.data.deferred_senders.insert(payload, payer);
        }
    }

    pub(super) fn as_sender(&self, payer: Payer) -> Sender {
        let quota = self.data.account_policy.input_quota(&self.limits);
        let load = self.data.input.load_of(payer.key);
        let has_reached = |used: u64, limit: u64| limit > 0 && used >= limit;
        let is_over_quota = has_reached(load.messages, quota.messages) || has_reached(load.bytes, quota.bytes);
        Sender { payer, is_over_quota }
    }

    /// Refuses a message if its sender has reached the quota.
    pub(super) fn check_input_quota(&mut self) -> Result<(), Refusal> {
        let Some(sender) = self.sender.as_ref().filter(|sender| sender.is_over_quota) else { return Ok(()) };
        self.out.refuse(HolderKind::User, &sender.payer.userid, DiscardCause::InputQuota);
        Err(Refusal::StoreFull)
    }

    /// Counts a message against its sender, if it will wait. Call it before the message enters the queue.
    pub(super) fn charge_input(&mut self, id: ShareId, delivery: &Delivery) {
        let Some(sender) = &self.sender else { return };
        let Some(share) = self.data.shares.get(&id).filter(|share| share.kind().is_backend) else { return };
        if share.online.is_empty() || !share.backlog.items().is_empty() {
            self.data.input.insert((id, delivery.order()), &sender.payer, delivery.size);
        }
    }

    /// Refuses a message whose routing headers its sender's account has no room for.
    pub(super) fn check_routing_headers(&mut self, headers: &Headers) -> Result<(), Refusal> {
        let Some(Sender { payer, .. }) = &self.sender else { return Ok(()) };
        if self.index.can_afford(self.data, payer.key, &Cost::of_headers(headers)) {
            return Ok(());
        }
        self.out.refuse(HolderKind::User, &payer.userid, DiscardCause::AccountFull);
        Err(Refusal::StoreFull)
    }

    /// Keeps them until the message has left every queue.
    pub(super) fn keep_routing_headers(&mut self, payload: PayloadId, routing: RoutingHeaders) {
        self.forget_routing_headers(payload);
        self.index.accounts.add(routing.payer.as_ref(), &Cost::of_headers(&routing.headers));
        self.data.routing_headers.insert(payload, routing);
    }

    pub(super) fn forget_routing_headers(&mut self, payload: PayloadId) {
        if let Some(RoutingHeaders { payer, headers }) = self.data.routing_headers.remove(&payload) {
            self.index.accounts.remove(payer.as_ref(), &Cost::of_headers(&headers));
        }
    }
}
