//! Records who has created each queue, exchange and binding, and charges users for these and for routing headers.

use ciqadamq_core::{Destination, Headers};

use crate::apply::Apply;
use crate::sessions::Role;
use crate::state::{Data, Index};
use crate::store::{Cost, Creation, Payer, Resource, Sender, user_key};
use crate::{
    Author, Creator, DiscardCause, HolderKind, PayloadId, Refusal, RoutingHeaders, Session, SessionId, ShareId,
};

/// Refuses a resource that its creator's account has no room for.
pub(super) fn check_account(cx: &mut Apply<'_>, cost: &Cost) -> Result<(), Refusal> {
    let payer = requesting_user(cx).and_then(|(_, payer)| payer);
    let Some(payer) = payer.filter(|payer| !cx.index.can_afford(cx.data, payer.key, cost)) else {
        return Ok(());
    };
    cx.out.refuse(HolderKind::User, &payer.userid, DiscardCause::AccountFull);
    Err(Refusal::TooManyObjects)
}

/// Records that the current request has created a resource.
pub(super) fn record_creation(cx: &mut Apply<'_>, resource: Resource, cost: Cost) {
    let Some((username, payer)) = requesting_user(cx) else { return };
    let creation = Creation { username: username.into(), payer, cost };
    if creation.payer.is_some() || !matches!(resource, Resource::Binding(..)) {
        add_creation(cx, resource, creation);
    }
}

/// A creator that declares its resource again gives it the trust that it has now.
pub(super) fn renew_creation(cx: &mut Apply<'_>, resource: Resource) {
    let Some(((username, payer), known)) = requesting_user(cx).zip(cx.data.creations.get(&resource)) else { return };
    if *username == *known.username && payer != known.payer {
        record_creation(cx, resource, known.cost);
    }
}

/// Makes a trusted declarer or an administrator the creator of a queue whose creator is untrusted or `retired`.
///
/// `creator` stands for the declarer's rights. An exclusive queue stays with its connection.
pub(super) fn adopt_queue(cx: &mut Apply<'_>, id: ShareId, name: &str, creator: Creator, retired: Option<&str>) {
    let is_trusted = requesting_user(cx).map_or(creator == Creator::Administrator, |(_, payer)| payer.is_none());
    let Some(queue) = cx.data.queue(id).filter(|queue| is_trusted && queue.owner.is_none()) else { return };
    let is_retired = matches!(&queue.extension.creator, Creator::User(user) if Some(&**user) == retired);
    if cx.data.rules.adopts_queues && (queue.user.is_some() || is_retired) {
        let cost = Cost::of_queue(name, &queue.declaration());
        // An administrator's queue has no record.
        forget_creation(cx, &Resource::Queue(name.into()));
        cx.data.queue_mut(id).into_iter().for_each(|queue| queue.user = None);
        record_creation(cx, Resource::Queue(name.into()), cost);
        set_creator(cx, id, creator);
    }
}

/// Protects the queues that a trusted login has declared while it was not trusted. The login need not declare them
/// again.
pub(crate) fn trust_own_queues(cx: &mut Apply<'_>, id: SessionId) {
    let session = cx.data.sessions.get(&id).filter(|session| session.standing.role == Role::Superuser);
    let has_queues = |session: &&Session| cx.index.accounts.has_queues(session.user_key);
    let Some(session) = session.filter(|_| cx.data.rules.adopts_queues).filter(has_queues) else { return };
    let queues = cx.data.creations.iter().take_while(|(resource, _)| matches!(resource, Resource::Queue(_)));
    let own = queues.filter(|(_, creation)| creation.payer.is_some() && creation.username == session.owner.username);
    for (queue, creation) in own.map(|(queue, creation)| (queue.clone(), creation.clone())).collect::<Vec<_>>() {
        add_creation(cx, queue, Creation { payer: None, ..creation });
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

/// The name and the account of the user behind the current request. `None` for an administrator, and for a login whose
/// role is unknown.
fn requesting_user<'a>(cx: &'a Apply<'_>) -> Option<(&'a str, Option<Payer>)> {
    if let Some(Author { username, account }) = &cx.author {
        return Some((username, account.clone().map(|userid| Payer { key: user_key(&userid), userid })));
    }
    let session = cx.data.sessions.get(&cx.requester.filter(|_| cx.data.rules.records_creators)?)?;
    (session.standing.role != Role::Unknown).then(|| (&*session.owner.username, session.payer()))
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

/// Keeps a message's routing headers until the message has left every queue.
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
