//! Declares, binds and deletes named queues, and adds and removes their consumers.

use ciqadamq_core::{
    Binding, Destination, ExchangeKind, QUEUE_NAME_BYTES_MAX, QueueDeclaration, QueueRequest, QueueSettings,
};

use super::creators::{adopt_queue, check_account, forget_creation, record_creation, renew_creation};
use super::exchange::{add_binding, exchange_command, remove_binding, remove_bindings_to};
use super::held_letters::purge_retried;
use super::messages::assign_next;
use super::policies::{govern_queue, start_review};
use super::queue::{Consumption, NamedQueue, QueuePart};
use crate::apply::{Apply, Outcome};
use crate::model::{Manage, Target};
use crate::store::{Cost, Object, Resource};
use crate::{Creator, DiscardCause, Millis, QueueCommand, Refusal, Reply, SessionId, ShareId, sessions};

pub(crate) fn manage(cx: &mut Apply<'_>, manage: &Manage<'_>) -> Outcome {
    cx.author = manage.author.cloned();
    let outcome = match manage.target {
        Target::Queue(command) => queue_command(cx, command, manage.username, manage.retired_creator),
        Target::Exchange(command) => exchange_command(cx, command),
    };
    cx.author = None;
    outcome
}

/// `user` is the one for whom an administrator acts. See also [`crate::Management::retired_creator`].
fn queue_command(
    cx: &mut Apply<'_>,
    QueueCommand { session, name, request }: &QueueCommand,
    user: Option<&str>,
    retired_creator: Option<&str>,
) -> Outcome {
    let session = session.map(|handle| handle.session);
    if cx.data.is_restoring() {
        return Err(Refusal::Restoring);
    }
    let id = match (cx.index.queues.get(name), request) {
        (Some(id), _) => *id,
        (None, request) => match request.declaration() {
            Some(declaration) => declare_queue(cx, name, &declaration, session)?,
            None => return Ok(Reply::NotFound),
        },
    };
    let share = cx.data.shares.get(&id).ok_or(Refusal::Stale)?;
    let queue = share.queue.as_ref().ok_or(Refusal::Stale)?;
    if queue.owner.zip(session).is_some_and(|(owner, session)| owner != session) {
        return Err(Refusal::QueueLocked);
    }
    let is_in_use = !share.online.is_empty();
    let is_empty = share.backlog.items().is_empty();
    if let Some(wanted) = request.declaration() {
        compare_declaration(cx, queue, wanted.clone())?;
        let creator = rights_of(cx, user);
        complete_declaration(cx, id, &wanted, creator.clone());
        adopt_queue(cx, id, name, creator, retired_creator);
        renew_creation(cx, Resource::Queue(name.clone()));
    }
    match (request, session) {
        (QueueRequest::Declare(_) | QueueRequest::DeclareWith(_) | QueueRequest::DeclareFully(..), _) => {
            sessions::renew_queue(cx, id)
        }
        (QueueRequest::Inspect, Some(_)) if cx.data.rules.inspection_renews_queue => sessions::renew_queue(cx, id),
        (QueueRequest::Inspect, _) => {}
        (QueueRequest::Bind(key), _) => bind_queue(cx, id, key)?,
        (QueueRequest::Unbind(key), _) => unbind_queue(cx, id, name, key),
        (QueueRequest::BindTo(binding), _) if binding.is_plain() => bind_queue(cx, id, &binding.key)?,
        (QueueRequest::BindTo(binding), _) => add_binding(cx, &Destination::Queue(name.clone()), binding)?,
        (QueueRequest::UnbindFrom(binding), _) if binding.is_plain() => unbind_queue(cx, id, name, &binding.key),
        (QueueRequest::UnbindFrom(binding), _) => remove_binding(cx, &Destination::Queue(name.clone()), binding),
        (QueueRequest::Purge, _) => {
            purge_retried(cx, id);
            return Ok(Reply::Discarded(sessions::purge_share(cx, id, DiscardCause::Purged)));
        }
        (QueueRequest::Delete { if_unused: true, .. }, _) if is_in_use => return Err(Refusal::InUse),
        (QueueRequest::Delete { if_empty: true, .. }, _) if !is_empty => return Err(Refusal::QueueNotEmpty),
        (QueueRequest::Delete { .. }, _) => return Ok(Reply::Discarded(delete_queue(cx, id))),
        (QueueRequest::Consume { is_exclusive }, Some(session)) => add_consumer(cx, id, session, *is_exclusive)?,
        (QueueRequest::Cancel, Some(session)) => remove_consumers(cx, id, session, 1),
        (QueueRequest::Get, Some(session)) => {
            join_queue(cx, id, session);
            sessions::renew_queue(cx, id);
            sessions::note_poll(cx, id);
            assign_next(cx, id, session);
        }
        _ => return Err(Refusal::Invalid),
    }
    Ok(Reply::Done)
}

/// The creator whose rights apply to the dead letters of a queue that the current request declares.
fn rights_of(cx: &Apply<'_>, user: Option<&str>) -> Creator {
    match cx.requester.and_then(|session| cx.data.sessions.get(&session)) {
        Some(session) => Creator::of(&session.owner),
        None => user.map_or(Creator::Administrator, |name| Creator::User(name.into())),
    }
}

/// Records the creator of a new queue. A queue from an earlier version also gets the options that it lacks.
fn complete_declaration(cx: &mut Apply<'_>, id: ShareId, wanted: &QueueDeclaration, creator: Creator) {
    if !cx.data.rules.refers_dead_letters {
        return;
    }
    let Some(queue) = cx.data.queue_mut(id) else { return };
    if queue.extension.creator == Creator::Unknown {
        queue.extension.creator = creator;
    }
    let mut declared = queue.declaration();
    let known = declared.options;
    declared.options.complete_from(&wanted.options);
    if declared.options != known && !govern_queue(cx, id, declared) {
        start_review(cx);
    }
}

fn compare_declaration(cx: &Apply<'_>, queue: &NamedQueue, mut wanted: QueueDeclaration) -> Result<(), Refusal> {
    if cx.data.rules.checks_exclusive_flag {
        if wanted.settings.is_exclusive != queue.settings.is_exclusive {
            return Err(Refusal::QueueLocked);
        }
        // An exclusive queue ends with its connection, whatever this flag says.
        if queue.settings.is_exclusive {
            wanted.settings.is_durable = queue.settings.is_durable;
        }
    }
    if queue.declaration().difference(&wanted).is_none() { Ok(()) } else { Err(Refusal::DeclaredDifferently) }
}

pub(crate) fn declare_queue(
    cx: &mut Apply<'_>,
    name: &str,
    declaration: &QueueDeclaration,
    session: Option<SessionId>,
) -> Result<ShareId, Refusal> {
    let cost = Cost::of_queue(name, declaration);
    check_account(cx, &cost)?;
    let id = create_queue(cx, name, &declaration.settings, session)?;
    record_creation(cx, Resource::Queue(name.into()), cost);
    govern_queue(cx, id, declaration.clone());
    Ok(id)
}

pub(crate) fn create_queue(
    cx: &mut Apply<'_>,
    name: &str,
    settings: &QueueSettings,
    session: Option<SessionId>,
) -> Result<ShareId, Refusal> {
    let owner = session.filter(|_| settings.is_exclusive);
    if !(1..=QUEUE_NAME_BYTES_MAX).contains(&name.len()) || (settings.is_exclusive && owner.is_none()) {
        return Err(Refusal::Invalid);
    }
    if cx.index.queues.len() >= Object::Queue.cluster_max() {
        return Err(Refusal::TooManyObjects);
    }
    let mut queue = QueuePart::default();
    let has_expiry_rule = cx.data.rules.expires_behind_front;
    *queue.edit() =
        Some(Box::new(NamedQueue { settings: settings.clone(), owner, has_expiry_rule, ..NamedQueue::default() }));
    let id = sessions::add_named(cx, name, queue);
    cx.index.queues.edit().insert(name.into(), id);
    if let Some(owner) = owner {
        join_queue(cx, id, owner);
    }
    sessions::renew_queue(cx, id);
    Ok(id)
}

pub(crate) fn bind_queue(cx: &mut Apply<'_>, id: ShareId, key: &str) -> Result<(), Refusal> {
    let is_new = cx.data.queue(id).is_some_and(|queue| !queue.bindings.contains(key));
    let Some(share) = cx.data.shares.get(&id).filter(|_| is_new) else { return Ok(()) };
    if key.len() > QUEUE_NAME_BYTES_MAX {
        return Err(Refusal::Invalid);
    }
    if cx.index.bindings.len() + cx.index.exchanges.bindings >= Object::Binding.cluster_max() {
        return Err(Refusal::TooManyObjects);
    }
    let destination = Destination::Queue(share.key.filter.clone());
    let binding = Binding::to_mqtt(key);
    let cost = Cost::of_binding(ExchangeKind::Topic, &destination, &binding);
    check_account(cx, &cost)?;
    record_creation(cx, Resource::Binding(destination, binding), cost);
    if let Some(queue) = cx.data.queue_mut(id) {
        queue.bindings.insert(key.into());
    }
    cx.index.bindings.edit().insert(key, id);
    Ok(())
}

/// Returns the number of messages that waited. Messages in a session's window stay there until they are settled.
pub(super) fn delete_queue(cx: &mut Apply<'_>, id: ShareId) -> usize {
    let count = sessions::purge_share(cx, id, DiscardCause::Ended);
    let Some(mut share) = sessions::remove_named(cx, id) else { return count };
    cx.index.queues.edit().remove(&share.key.filter);
    let name = share.key.filter;
    remove_bindings_to(cx, &Destination::Queue(name.clone()));
    let queue = share.queue.edit().take().unwrap_or_default();
    queue.bindings.iter().for_each(|key| forget_plain_binding(cx, id, &name, key));
    forget_creation(cx, &Resource::Queue(name));
    for member in queue.members.into_keys() {
        cx.index.memberships.edit().remove(&(member, id));
        cx.data.sessions.get(&member).inspect(|session| cx.out.wake(session));
    }
    count
}

/// Ends the consumers and the exclusive queues of a session that has lost its connection.
pub(crate) fn leave_queues(cx: &mut Apply<'_>, session: SessionId) {
    let memberships = (session, ShareId(0))..=(session, ShareId(u64::MAX));
    let ids: Vec<ShareId> = cx.index.memberships.edit().extract_if(memberships, |_| true).map(|(_, id)| id).collect();
    for id in ids {
        remove_consumers(cx, id, session, u32::MAX);
        let Some(queue) = cx.data.queue_mut(id) else { continue };
        queue.members.remove(&session);
        if queue.owner == Some(session) {
            delete_queue(cx, id);
        }
    }
}

/// No client could use the queues while the cluster was down, so the time until an unused queue expires starts again.
pub(crate) fn renew_queues_after_start(cx: &mut Apply<'_>) {
    if cx.data.rules.renews_queues_at_start {
        let expiring = cx.data.shares.iter().filter(|(_, share)| share.queue.is_some() && share.ends_at < Millis::MAX);
        let ids: Vec<_> = expiring.map(|(id, _)| *id).collect();
        ids.into_iter().for_each(|id| sessions::renew_queue(cx, id));
    }
}

fn unbind_queue(cx: &mut Apply<'_>, id: ShareId, name: &str, key: &str) {
    if cx.data.queue_mut(id).is_some_and(|queue| queue.bindings.remove(key)) {
        forget_plain_binding(cx, id, name, key);
    }
}

fn forget_plain_binding(cx: &mut Apply<'_>, id: ShareId, name: &str, key: &str) {
    cx.index.bindings.edit().remove(key, id);
    forget_creation(cx, &Resource::Binding(Destination::Queue(name.into()), Binding::to_mqtt(key)));
}

fn join_queue<'a>(cx: &'a mut Apply<'_>, id: ShareId, session: SessionId) -> Option<&'a mut Consumption> {
    let queue = cx.data.queue_mut(id)?;
    cx.index.memberships.edit().insert((session, id));
    Some(queue.members.entry(session).or_default())
}

fn add_consumer(cx: &mut Apply<'_>, id: ShareId, session: SessionId, is_exclusive: bool) -> Result<(), Refusal> {
    let is_in_use = has_consumers(cx, id);
    let queue = cx.data.queue_mut(id).ok_or(Refusal::Stale)?;
    if is_in_use && (is_exclusive || queue.has_exclusive_consumer) {
        return Err(Refusal::InUse);
    }
    queue.has_exclusive_consumer = is_exclusive;
    sessions::set_consuming(cx, id, session, true);
    if let Some(member) = join_queue(cx, id, session) {
        member.consumers = member.consumers.saturating_add(1);
    }
    sessions::renew_queue(cx, id);
    Ok(())
}

fn remove_consumers(cx: &mut Apply<'_>, id: ShareId, session: SessionId, count: u32) {
    let Some(queue) = cx.data.queue_mut(id) else { return };
    let is_auto_delete = queue.settings.is_auto_delete;
    let Some(member) = queue.members.get_mut(&session).filter(|member| member.consumers > 0) else { return };
    member.consumers = member.consumers.saturating_sub(count);
    if member.consumers == 0 {
        member.limit = 0;
        queue.turns.ranks.remove(&session);
        sessions::set_consuming(cx, id, session, false);
    }
    if is_auto_delete && !has_consumers(cx, id) {
        delete_queue(cx, id);
    } else {
        sessions::renew_queue(cx, id);
    }
}

fn has_consumers(cx: &Apply<'_>, id: ShareId) -> bool {
    cx.data.shares.get(&id).is_some_and(|share| !share.online.is_empty())
}
