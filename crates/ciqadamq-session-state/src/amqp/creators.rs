//! Records who has created each queue, exchange and binding, and charges users for these and for routing headers.

use ciqadamq_core::Headers;

use crate::apply::Apply;
use crate::sessions::Role;
use crate::store::{Cost, Creation, Resource, Sender};
use crate::{DiscardCause, HolderKind, PayloadId, Refusal, RoutingHeaders, Session};

impl Apply<'_> {
    /// Refuses a resource that its creator's account has no room for.
    pub(crate) fn check_account(&mut self, cost: &Cost) -> Result<(), Refusal> {
        let payer = self.creator().and_then(Session::payer);
        let Some(payer) = payer.filter(|payer| !self.index.can_afford(self.data, payer.key, cost)) else {
            return Ok(());
        };
        self.out.refuse(HolderKind::User, &payer.userid, DiscardCause::AccountFull);
        Err(Refusal::TooManySubscribers)
    }

    /// Records that the current request has created a resource.
    pub(crate) fn record_creation(&mut self, resource: Resource, cost: Cost) {
        let Some(creator) = self.creator() else { return };
        let creation = Creation { username: creator.owner.username.clone(), payer: creator.payer(), cost };
        if creation.payer.is_some() || !matches!(resource, Resource::Binding(..)) {
            self.add_creation(resource, creation);
        }
    }

    /// A creator that declares its resource again gives it the trust that it has now.
    pub(crate) fn renew_creation(&mut self, resource: Resource) {
        let Some((creator, known)) = self.creator().zip(self.data.creations.get(&resource)) else { return };
        if creator.owner.username == known.username && creator.payer() != known.payer {
            self.record_creation(resource, known.cost);
        }
    }

    pub(crate) fn add_creation(&mut self, resource: Resource, creation: Creation) {
        self.forget_creation(&resource);
        self.index.accounts.add(creation.payer.as_ref(), &creation.cost);
        if let Resource::Queue(name) = &resource
            && let Some(queue) = self.index.queues.get(name).and_then(|id| self.data.queue_mut(*id))
        {
            queue.user = creation.payer.as_ref().map(|payer| payer.key);
        }
        self.data.creations.insert(resource, creation);
    }

    pub(crate) fn forget_creation(&mut self, resource: &Resource) {
        if let Some(Creation { payer, cost, .. }) = self.data.creations.remove(resource) {
            self.index.accounts.remove(payer.as_ref(), &cost);
        }
    }

    /// `None` for an administrator, and for a login whose role is unknown.
    pub(crate) fn creator(&self) -> Option<&Session> {
        let session = self.data.sessions.get(&self.requester.filter(|_| self.data.rules.records_creators)?)?;
        (session.standing.role != Role::Unknown).then_some(session)
    }

    /// Refuses a message whose routing headers its sender's account has no room for.
    pub(crate) fn check_routing_headers(&mut self, headers: &Headers) -> Result<(), Refusal> {
        let Some(Sender { payer, .. }) = &self.sender else { return Ok(()) };
        if self.index.can_afford(self.data, payer.key, &Cost::of_headers(headers)) {
            return Ok(());
        }
        self.out.refuse(HolderKind::User, &payer.userid, DiscardCause::AccountFull);
        Err(Refusal::StoreFull)
    }

    /// Keeps them until the message has left every queue.
    pub(crate) fn keep_routing_headers(&mut self, payload: PayloadId, routing: RoutingHeaders) {
        self.forget_routing_headers(payload);
        self.index.accounts.add(routing.payer.as_ref(), &Cost::of_headers(&routing.headers));
        self.data.routing_headers.insert(payload, routing);
    }

    pub(crate) fn forget_routing_headers(&mut self, payload: PayloadId) {
        if let Some(RoutingHeaders { payer, headers }) = self.data.routing_headers.remove(&payload) {
            self.index.accounts.remove(payer.as_ref(), &Cost::of_headers(&headers));
        }
    }
}
