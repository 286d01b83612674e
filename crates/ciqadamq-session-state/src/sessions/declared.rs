//! Declared groups. They exist without members, admit only trusted logins, and end when somebody deletes them.

use ciqadamq_core::is_valid_filter;

use super::ended::{forget_filter, forget_group};
use super::group_limits::renew_waiting;
use super::groups::{enqueue_shared, give_back};
use super::index::{list_group, unlist_group};
use super::input_queues::set_group_protection;
use super::lifecycle::{check_deadlines, close};
use super::subscribe::{find_or_create_group, remove_group, unsubscribe};
use super::work;
use crate::apply::{Apply, Outcome};
use crate::state::Data;
use crate::store::Room;
use crate::{
    CloseReason, Delivery, Effect, GroupChange, GroupDeclaration, Millis, Notice, QoS, Refusal, Reply, Session,
    SessionId, ShareId, Subscription, SubscriptionKey,
};

pub(crate) fn change_group(cx: &mut Apply<'_>, key: &SubscriptionKey, change: &GroupChange) -> Outcome {
    if cx.data.is_restoring() {
        return Err(Refusal::Restoring);
    }
    match (change, cx.index.shares.get(key).copied()) {
        (GroupChange::Declare(declaration), id) => declare(cx, key, id, *declaration),
        (GroupChange::DeclareWork(declaration, settings), id) => {
            let reply = declare(cx, key, id, *declaration)?;
            let id = find_or_create_group(cx, key);
            work::configure(cx, id, *settings);
            Ok(reply)
        }
        (GroupChange::HandleFailed(state, action, places), id) => {
            Ok(id.map_or(Reply::NotFound, |id| work::handle_failed(cx, id, *state, *action, places)))
        }
        (GroupChange::Adopt(origins), id) => Ok(id.map_or(Reply::NotFound, |id| work::adopt(cx, id, origins))),
        (GroupChange::ResumeLanes(lanes), id) => Ok(id.map_or(Reply::NotFound, |id| work::resume_lanes(cx, id, lanes))),
        (GroupChange::EmptyLane(lane, places), id) => {
            Ok(id.map_or(Reply::NotFound, |id| work::empty_lane(cx, id, *lane, places)))
        }
        (GroupChange::Delete, Some(id)) => Ok(Reply::Discarded(delete(cx, id))),
        (GroupChange::Delete, None) if forget_group(cx, key) => Ok(Reply::Discarded(0)),
        (GroupChange::Delete, None) => Ok(Reply::NotFound),
    }
}

/// Declares the group of a backup, and appends some of its messages.
pub(crate) fn restore_declared(
    cx: &mut Apply<'_>,
    key: &SubscriptionKey,
    declaration: GroupDeclaration,
    messages: Vec<Delivery>,
) {
    let id = set_declaration(cx, key, declaration);
    messages.into_iter().for_each(|delivery| enqueue_shared(cx, id, delivery, &Room::Unlimited));
}

/// Whether a session may have this subscription, as far as declarations go.
pub(super) fn may_join(cx: &Apply<'_>, id: SessionId, Subscription { key, options }: &Subscription) -> bool {
    let is_declared = cx.index.shares.get(key).is_some_and(|group| is_declared(cx.data, *group));
    let would_lose = cx.data.rules.refuses_members_at_qos_0 && options.qos == QoS::AtMostOnce;
    !is_declared || !would_lose && cx.data.sessions.get(&id).is_some_and(Session::may_join_declared)
}

/// Takes the members at QoS 0 out of a declared group, because a message that is sent to one cannot return.
///
/// Their connections are closed, so that they subscribe again and learn of the refusal.
pub(crate) fn remove_members_at_qos_0(cx: &mut Apply<'_>, id: ShareId) {
    let group = cx.data.shares.get(&id).filter(|group| group.declaration.is_some());
    let Some(group) = group.filter(|_| cx.data.rules.refuses_members_at_qos_0) else { return };
    let members = group.members.iter().filter(|(_, options)| options.qos == QoS::AtMostOnce);
    let (key, members) = (group.key.clone(), Vec::from_iter(members.map(|(member, _)| *member)));
    for member in members {
        unsubscribe(cx, member, &key);
        close(cx, member, CloseReason::Administrative);
        check_deadlines(cx, member);
    }
}

/// Takes a session whose login is not trusted out of all declared groups.
pub(super) fn leave_declared(cx: &mut Apply<'_>, id: SessionId) {
    let Some(session) = cx.data.sessions.get(&id) else { return };
    let groups = session.shares.iter().filter_map(|group| cx.data.shares.get(group));
    let keys: Vec<_> = groups.filter(|group| group.declaration.is_some()).map(|group| group.key.clone()).collect();
    for key in keys {
        unsubscribe(cx, id, &key);
    }
}

/// Returns the messages that wait in the queue of a member that leaves a lasting group.
pub(super) fn return_waiting(cx: &mut Apply<'_>, id: SessionId, group: ShareId) {
    let Some(session) = cx.data.sessions.edit().get_mut(&id) else { return };
    let waiting = session.backlog.extract_shared(|source| source.share == group);
    if !waiting.is_empty() {
        // Messages that bypass the log may wait behind these.
        cx.out.wake(session);
    }
    return_all(cx, waiting);
}

/// Returns the messages of lasting groups that an ending session's client has not confirmed.
///
/// These are QoS 2 messages that it may have got. MQTT-4.8.2-5 would discard them, but such a group repeats a
/// message rather than lose it.
pub(super) fn return_unconfirmed(cx: &mut Apply<'_>, id: SessionId) {
    let Data { sessions, shares, .. } = &mut *cx.data;
    let Some(session) = sessions.edit().get_mut(&id).filter(|session| session.window.shared() > 0) else { return };
    let unconfirmed = session.window.extract(|slot| {
        let group = slot.delivery.source().and_then(|source| shares.get(&source.share));
        !slot.is_received && group.is_some_and(|group| group.is_lasting())
    });
    return_all(cx, unconfirmed.into_iter().map(|slot| slot.delivery).collect());
}

fn return_all(cx: &mut Apply<'_>, deliveries: Vec<Delivery>) {
    if !deliveries.is_empty() {
        cx.out.tell(Effect::Notice(Notice::Returned(deliveries.len())));
    }
    deliveries.into_iter().rev().for_each(|delivery| give_back(cx, delivery, false));
}

fn declare(cx: &mut Apply<'_>, key: &SubscriptionKey, id: Option<ShareId>, declaration: GroupDeclaration) -> Outcome {
    if key.share.is_none() || is_valid_filter(&key.filter).is_err() {
        return Err(Refusal::Invalid);
    }
    if id.is_some_and(|id| members(cx, id).any(|member| !member.may_join_declared())) {
        return Err(Refusal::UntrustedMember);
    }
    let was_declared = id.is_some_and(|id| is_declared(cx.data, id));
    set_declaration(cx, key, declaration);
    Ok(Reply::Existed(was_declared))
}

pub(super) fn set_declaration(cx: &mut Apply<'_>, key: &SubscriptionKey, declaration: GroupDeclaration) -> ShareId {
    forget_filter(cx, &key.filter);
    let id = find_or_create_group(cx, key);
    // The messages of an input queue have only their own expiry, as those of a durable group have.
    let as_input_queue = cx.data.input_queues.contains(id).then(GroupDeclaration::default);
    as_input_queue.inspect(|_| set_group_protection(cx, id, false));
    let Some(group) = cx.data.shares.edit().get_mut(&id) else { return id };
    unlist_group(cx.index, id, group);
    let earlier = group.declaration.replace(declaration).or(as_input_queue);
    group.ends_at = Millis::MAX;
    list_group(cx.index, id, group);
    renew_waiting(cx, id, earlier, declaration);
    remove_members_at_qos_0(cx, id);
    cx.changed_shares.insert(id);
    id
}

/// MQTT cannot tell a client that it has lost a subscription, so the connected members are closed.
fn delete(cx: &mut Apply<'_>, id: ShareId) -> usize {
    // Members return all their messages to a declared group. Those then count as deleted, and not as lost with a session.
    if let Some(group) = cx.data.shares.edit().get_mut(&id) {
        unlist_group(cx.index, id, group);
        group.declaration.get_or_insert_default();
        list_group(cx.index, id, group);
    }
    for member in cx.data.shares.get(&id).map(|group| group.online.clone()).unwrap_or_default() {
        close(cx, member, CloseReason::Administrative);
        check_deadlines(cx, member);
    }
    remove_group(cx, id)
}

fn is_declared(data: &Data, id: ShareId) -> bool {
    data.shares.get(&id).is_some_and(|group| group.declaration.is_some())
}

fn members<'a>(cx: &'a Apply<'_>, id: ShareId) -> impl Iterator<Item = &'a Session> {
    let ids = cx.data.shares.get(&id).into_iter().flat_map(|group| group.members.keys());
    ids.filter_map(|member| cx.data.sessions.get(member))
}
