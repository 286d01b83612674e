//! Records who has created each queue, exchange and binding, and charges users for these and for routing headers.

use ciqadamq_core::{Destination, Headers};

use crate::apply::Apply;
use crate::sessions::Role;
use crate::state::{Data, Index};
use crate::store::{Cost, Creation, Resource, Sender};
use crate::{Creator, DiscardCause, HolderKind, PayloadId, Refusal, RoutingHeaders, Session, ShareId};

/// Refuses a resource that its creator's account has no room for.
pub(super) fn check_account(cx: &mut Apply<'_>, cost: &Cost) -> Result<(), Refusal> {
    let payer = creator(cx).and_then(Session::payer);
    let Some(payer) = payer.filter(|payer| !cx.index.can_afford(cx.data, payer.key, cost)) else {
        return Ok(());
    };
    cx.out.refuse(HolderKind::User, &payer.userid, DiscardCause::AccountFull);
    Err(Refusal::TooManySubscribers)
}

/// Records that the current request has created a resource.
pub(super) fn record_creation(cx: &mut Apply<'_>, resource: Resource, cost: Cost) {
    let Some(creator) = creator(cx) else { return };
    let creation = Creation { username: creator.owner.username.clone(), payer: creator.payer(), cost };
    if creation.payer.is_some() || !matches!(resource, Resource::Binding(..)) {
        add_creation(cx, resource, creation);
    }
}

/// A creator that declares its resource again gives it the trust that it has now.
pub(super) fn renew_creation(cx: &mut Apply<'_>, resource: Resource) {
    let Some((creator, known)) = creator(cx).zip(cx.data.creations.get(&resource)) else { return };
    if creator.owner.username == known.username && creator.payer() != known.payer {
        record_creation(cx, resource, known.cost);
    }
}

pub(crate) fn add_creation(cx: &mut Apply<'_>, resource: Resource, creation: Creation) {
    forget_creation(cx, &resource);
    cx.index.accounts.add(creation.payer.as_ref(), &creation.cost);
    if let Resource::Queue(name) = &resource
        && let Some(queue) = cx.index.queues.get(name).and_then(|id| cx.data.queue_mut(*id))
    {
        queue.user = creation.payer.as_ref().map(|payer| payer.key);
    }
    cx.data.creations.edit().insert(resource, creation);
}

pub(super) fn forget_creation(cx: &mut Apply<'_>, resource: &Resource) {
    if let Some(Creation { payer, cost, .. }) = cx.data.creations.edit().remove(resource) {
        cx.index.accounts.remove(payer.as_ref(), &cost);
    }
}

pub(crate) fn set_creator(cx: &mut Apply<'_>, id: ShareId, creator: Creator) {
    if let Some(queue) = cx.data.queue_mut(id) {
        queue.extension.creator = creator;
    }
}

/// `None` for an administrator, and for a login whose role is unknown.
fn creator<'a>(cx: &'a Apply<'_>) -> Option<&'a Session> {
    let session = cx.data.sessions.get(&cx.requester.filter(|_| cx.data.rules.records_creators)?)?;
    (session.standing.role != Role::Unknown).then_some(session)
}

/// Refuses a message whose routing headers its sender's account has no room for.
pub(crate) fn check_routing_headers(cx: &mut Apply<'_>, headers: &Headers) -> Result<(), Refusal> {
    let Some(Sender { payer, .. }) = &cx.sender else { return Ok(()) };
    if cx.index.can_afford(cx.data, payer.key, &Cost::of_headers(headers)) {
        return Ok(());
    }
    cx.out.refuse(HolderKind::User, &payer.userid, DiscardCause::AccountFull);
    Err(Refusal::StoreFull)
}

/// Keeps them until the message has left every queue.
pub(crate) fn keep_routing_headers(cx: &mut Apply<'_>, payload: PayloadId, routing: RoutingHeaders) {
    forget_routing_headers(cx, payload);
    cx.index.accounts.add(routing.payer.as_ref(), &Cost::of_headers(&routing.headers));
    cx.data.routing_headers.edit().insert(payload, routing);
}

pub(crate) fn forget_routing_headers(cx: &mut Apply<'_>, payload: PayloadId) {
    if let Some(RoutingHeaders { payer, headers }) = cx.data.routing_headers.edit().remove(&payload) {
        cx.index.accounts.remove(payer.as_ref(), &Cost::of_headers(&headers));
    }
}

impl Index {
    pub(crate) fn has_resource(&self, data: &Data, resource: &Resource) -> bool {
        match resource {
            Resource::Queue(name) => self.queues.contains_key(name),
            Resource::Exchange(name) => data.exchanges.declared.contains_key(name),
            Resource::Binding(Destination::Queue(name), binding) if binding.is_plain() => {
                let queue = self.queues.get(name).and_then(|id| data.queue(*id));
                queue.is_some_and(|queue| queue.bindings.contains(&binding.key))
            }
            Resource::Binding(destination, binding) => {
                data.exchanges.bindings.get(destination).is_some_and(|all| all.contains(binding))
            }
        }
    }
}
