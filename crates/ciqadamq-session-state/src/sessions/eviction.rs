//! Takes messages from sessions and groups for a full store.

use super::discards::discard_shared;
use super::groups::holds_up_to;
use super::lifecycle::{check_deadlines, close};
use crate::apply::Apply;
use crate::queue::Class;
use crate::streams::next_in;
use crate::{
    Blob, CloseReason, Delivery, DiscardCause, DropReason, LossReason, PayloadId, QoS, SessionId, ShareId, store,
};

/// Returns whether it has dropped a message that the client had not received.
pub(crate) fn evict_from_session(cx: &mut Apply<'_>, id: SessionId) -> bool {
    let Some(session) = cx.data.sessions.edit().get_mut(&id) else { return false };
    // Messages in the window are older than the waiting ones of their class.
    let sent = session.window.oldest_message().filter(|_| session.may_drop_sent());
    let sent = sent.map(|slot| (slot.position, slot.delivery.class()));
    let class_max = match sent {
        None => Class::Private,
        Some((_, Class::Private)) => Class::Fanout,
        Some(_) => Class::AtMostOnce,
    };
    if let Some(dropped) = session.backlog.drop_one(class_max) {
        // Direct messages may wait behind it.
        cx.out.wake(session);
        cx.out.unused.push(dropped.payload);
        cx.out.report_dropped(Some(&session.client_id), dropped, DropReason::QueueFull, Some(LossReason::StoreFull));
        true
    } else if let Some((position, _)) = sent {
        evict_sent(cx, id, position)
    } else {
        // The connections of one user hold more than a fair share, and only their end frees their windows.
        close(cx, id, CloseReason::Snapshot);
        check_deadlines(cx, id);
        false
    }
}

fn evict_sent(cx: &mut Apply<'_>, id: SessionId, position: u64) -> bool {
    let slot = cx.data.sessions.get(&id).and_then(|session| session.window.get(position));
    let Some(slot) = slot.cloned() else { return false };
    // The client may hold the Packet Identifier of a QoS 2 message, so that exchange still needs its PUBREL.
    let empty = (slot.delivery.qos == QoS::ExactlyOnce).then(|| store::store(cx, &Blob::default(), 0));
    let Some(session) = cx.data.sessions.edit().get_mut(&id) else { return false };
    match empty {
        Some(empty) => drop(session.window.skip_to_release(position, empty)),
        None => drop(session.window.settle(position)),
    }
    cx.out.unused.push(slot.delivery.payload);
    if !slot.is_received {
        let loss = Some(LossReason::StoreFull);
        cx.out.report_dropped(Some(&session.client_id), slot.delivery, DropReason::QueueFull, loss);
    }
    !slot.is_received
}

pub(crate) fn evict_from_share(cx: &mut Apply<'_>, id: ShareId) {
    let Some(share) = cx.data.shares.edit().get_mut(&id) else { return };
    let dropped = share.backlog.drop_one(Class::Private);
    discard_shared(cx, id, dropped, DiscardCause::StoreFull);
}

pub(crate) fn drop_events(cx: &mut Apply<'_>, id: ShareId, position: usize, count: usize, cause: DiscardCause) {
    let Some(share) = cx.data.shares.edit().get_mut(&id) else { return };
    let dropped: Vec<_> = (0..count).filter_map(|_| share.backlog.remove(position)).collect();
    discard_shared(cx, id, dropped, cause);
}

/// Without `Rules::has_one_admission`.
pub(crate) fn drop_oldest(cx: &mut Apply<'_>, id: SessionId) {
    let Some(session) = cx.data.sessions.edit().get_mut(&id) else { return };
    cx.out.discard(Some(&session.client_id), session.backlog.pop(), DropReason::QueueFull);
}

pub(crate) fn set_event_cursor(cx: &mut Apply<'_>, id: ShareId, position: usize) {
    if let Some(share) = cx.data.shares.edit().get_mut(&id) {
        share.event_cursor = position;
    }
}

/// Whether a session of a user, one of its streams or one of its groups has a message that is as old as this one.
pub(crate) fn may_hold(cx: &Apply<'_>, userid: &str, payload: PayloadId) -> bool {
    let is_as_old = |first: Option<&Delivery>| first.is_some_and(|first| first.payload <= payload);
    cx.index.sessions_with_userid(cx.data, userid).any(|session| {
        let unread = next_in(&cx.data.streams.unread_lanes(session), session.cursor);
        let mut groups = session.shares.iter().filter_map(|id| cx.data.shares.get(id));
        holds_up_to(session, payload)
            || is_as_old(unread.map(|broadcast| &broadcast.delivery))
            || groups.any(|group| is_as_old(group.backlog.items().front()))
    })
}
