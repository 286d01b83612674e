//! Discards the messages that no client will get or that a full store needs the room of, and traces every discard.

use std::collections::BTreeSet;

use super::delivery::refill;
use super::groups::holds_up_to;
use super::lifecycle::{check_deadlines, close};
use super::queue_ref::QueueRef;
use super::replay::cancel_replays;
use super::share::Share;
use super::work;
use crate::apply::Apply;
use crate::queue::Class;
use crate::scheduler::Attempt;
use crate::store::Room;
use crate::streams::next_in;
use crate::{
    Blob, CloseReason, Delivery, DiscardCause, DropReason, HolderKind, LossReason, PayloadId, QoS, SessionId, ShareId,
    amqp, events, gaps, store, streams,
};

/// Discards messages that have left a group or a queue, or that it has not taken. Takes over their references.
pub(crate) fn discard_shared(
    cx: &mut Apply<'_>,
    id: ShareId,
    all: impl IntoIterator<Item = Delivery>,
    cause: DiscardCause,
) {
    let reason = match cause {
        DiscardCause::Expired | DiscardCause::DeclaredAge => DropReason::Expired,
        DiscardCause::Ended | DiscardCause::GroupEnded | DiscardCause::DeliveryLimit => DropReason::Ended,
        _ => DropReason::QueueFull,
    };
    let mut count = 0;
    for delivery in all {
        count += 1;
        store::forget_input(cx, id, &delivery);
        work::forget(cx, id, &delivery);
        cx.out.discard(None, [delivery], reason);
    }
    trace_shared(cx, id, cause, count);
}

pub(crate) fn trace_shared(cx: &mut Apply<'_>, id: ShareId, cause: DiscardCause, count: usize) {
    if count > 0
        && let Some(queue) = cx.data.queue_ref(id)
    {
        let (holder, name) = queue.label();
        cx.out.trace(holder, &name, cause, count as u64);
    }
}

/// Traces a message that one of the backend's queues has not taken, although the broker has.
pub(crate) fn trace_missed(cx: &mut Apply<'_>, id: ShareId, cause: DiscardCause, qos: QoS) {
    trace_shared(cx, id, cause, 1);
    if let Some(session) = cx.data.queue_ref(id).and_then(QueueRef::session).filter(|_| qos != QoS::AtMostOnce) {
        gaps::note(cx, session.id);
    }
}

/// Traces the messages that have expired in a member's or a consumer's session. One whose source has set its expiry
/// counts as the source's.
pub(crate) fn trace_expired_shared(cx: &mut Apply<'_>) {
    for (id, client_id) in std::mem::take(&mut cx.out.expired_shared) {
        match cx.data.shares.get(&id).filter(|source| source.has_own_expiry()).map(Share::expiry_cause) {
            Some(cause) => trace_shared(cx, id, cause, 1),
            None => cx.out.trace(HolderKind::Session, &client_id, DiscardCause::Expired, 1),
        }
    }
}

pub(crate) fn trace_session(cx: &mut Apply<'_>, id: SessionId, cause: DiscardCause, count: u64) {
    if let Some(session) = cx.data.sessions.get(&id).filter(|_| count > 0) {
        cx.out.trace(HolderKind::Session, &session.client_id, cause, count);
    }
}

/// Empties a group or a queue, and returns the number of messages that waited. No hook is fired for them.
pub(crate) fn purge_share(cx: &mut Apply<'_>, id: ShareId, cause: DiscardCause) -> usize {
    amqp::purge_held(cx, id, cause);
    let Some(share) = cx.data.shares.edit().get_mut(&id) else { return 0 };
    let purged = std::mem::take(&mut share.backlog);
    share.work.iter_mut().for_each(|work| work.scheduler.clear());
    let count = purged.items().len();
    trace_shared(cx, id, cause, count);
    cx.changed_shares.insert(id);
    if !cx.data.rules.budgets_purges {
        cx.out.unused.extend(purged.items().iter().map(|delivery| delivery.payload));
    } else if count > 0 {
        store::release_later(cx, purged);
        store::release_purged(cx);
    }
    count
}

/// Discards a session's waiting messages, and returns their number. An offline session also loses its unacknowledged
/// QoS 1 messages. A QoS 2 exchange stays, because it must be completed.
pub(crate) fn purge(cx: &mut Apply<'_>, id: SessionId) -> usize {
    let was_replaying = cancel_replays(cx, id);
    streams::unstream(cx, id, &Room::Unlimited);
    // A purged message causes no push event.
    events::leave_watches(cx, id);
    let Some(session) = cx.data.sessions.edit().get_mut(&id) else { return 0 };
    let mut purged = session.backlog.truncate(0);
    if session.link.is_none() {
        let sent = session.window.extract(|slot| slot.delivery.qos != QoS::ExactlyOnce);
        purged.extend(sent.into_iter().map(|slot| slot.delivery));
    }
    // Messages that bypass the log may wait behind the purged ones.
    cx.out.wake(session);
    cx.out.unused.extend(purged.iter().map(|delivery| delivery.payload));
    if purged.iter().any(|delivery| delivery.leaves_gap(cx.now)) {
        gaps::note(cx, id);
    }
    trace_session(cx, id, DiscardCause::Purged, purged.len() as u64);
    if was_replaying {
        // The session's groups may have messages that have waited for the replay.
        refill(cx, id);
    }
    purged.len()
}

pub(crate) fn drop_unreadable_shared(cx: &mut Apply<'_>, id: ShareId, lost: &BTreeSet<PayloadId>) {
    let Some(share) = cx.data.shares.edit().get_mut(&id) else { return };
    for dropped in share.backlog.extract(|delivery| lost.contains(&delivery.payload)) {
        cx.out.unused.push(dropped.payload);
        store::forget_input(cx, id, &dropped);
        work::forget(cx, id, &dropped);
    }
    cx.changed_shares.insert(id);
}

/// Visits all sessions, which is acceptable because it happens only after damage to a disk.
pub(crate) fn drop_unreadable_of_sessions(cx: &mut Apply<'_>, lost: &BTreeSet<PayloadId>) {
    let is_lost = |delivery: &Delivery| lost.contains(&delivery.payload);
    let affected = cx.data.sessions.values().filter(|session| {
        session.in_flight().any(|(_, delivery)| is_lost(delivery))
            || session.backlog.items().iter().any(|delivery| is_lost(&delivery))
            || session.will.as_ref().is_some_and(|will| lost.contains(&will.payload))
    });
    for id in affected.map(|session| session.id).collect::<Vec<_>>() {
        drop_from_session(cx, id, lost);
    }
}

fn drop_from_session(cx: &mut Apply<'_>, id: SessionId, lost: &BTreeSet<PayloadId>) {
    let Some(session) = cx.data.sessions.edit().get_mut(&id) else { return };
    let is_lost = |delivery: &Delivery| lost.contains(&delivery.payload);
    let will = session.will.take_if(|will| lost.contains(&will.payload));
    let queued = session.backlog.extract(is_lost);
    let sent = session.window.extract(|slot| is_lost(&slot.delivery) && slot.delivery.qos != QoS::ExactlyOnce);
    cx.out.unused.extend(will.map(|will| will.payload));
    cx.out.unused.extend(queued.iter().map(|delivery| delivery.payload));

    // The client may hold the Packet Identifier of a QoS 2 message, so that exchange still needs its PUBREL.
    let exchanges = session.window.slots().iter().filter(|slot| is_lost(&slot.delivery));
    let exchanges: Vec<u64> = exchanges.map(|slot| slot.position).collect();
    for slot in sent {
        let left = work::finish(cx, id, slot.delivery, Attempt::Discarded);
        cx.out.unused.extend(left.map(|delivery| delivery.payload));
    }
    gaps::note(cx, id);
    for &position in &exchanges {
        let empty = store::store(cx, &Blob::default(), 0);
        let window = cx.data.sessions.edit().get_mut(&id).map(|session| &mut session.window);
        cx.out.unused.extend(window.and_then(|window| window.skip_to_release(position, empty)));
    }
    if !exchanges.is_empty() {
        // A connection sends such a PUBREL only when it resumes the session.
        close(cx, id, CloseReason::Snapshot);
    }
    refill(cx, id);
    check_deadlines(cx, id);
}

impl Share {
    /// The kind and the name that the operator sees.
    pub(crate) fn label(&self) -> (HolderKind, String) {
        match &self.key.share {
            Some(name) => (HolderKind::Group, format!("{name}/{}", self.key.filter)),
            None => (HolderKind::Queue, self.key.filter.to_string()),
        }
    }
}

/// The message that a full store takes from a queue.
#[derive(Clone, Copy)]
pub(crate) enum Victim {
    /// The oldest one of the lowest class.
    LowestClass,
    /// The oldest one of any class.
    Oldest,
}

/// Takes one message from a session for a full store. Returns whether that dropped a message that the client had not
/// received.
pub(crate) fn evict_from_session(cx: &mut Apply<'_>, id: SessionId, victim: Victim) -> bool {
    let Some(session) = cx.data.sessions.edit().get_mut(&id) else { return false };
    // Messages in the window are older than the waiting ones of their class.
    let sent = session.window.oldest_message().filter(|_| session.may_drop_sent());
    let sent = sent.map(|slot| (slot.position, slot.delivery.class()));
    let class_max = match sent {
        None => Class::Private,
        Some((_, Class::Private)) => Class::Fanout,
        Some(_) => Class::AtMostOnce,
    };
    let dropped = match victim {
        Victim::LowestClass => session.backlog.drop_one(class_max),
        Victim::Oldest if sent.is_some() => None,
        Victim::Oldest => session.backlog.pop(),
    };
    if let Some(dropped) = dropped {
        // Messages that bypass the log may wait behind the dropped one.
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

pub(crate) fn evict_from_share(cx: &mut Apply<'_>, id: ShareId, victim: Victim) {
    let Some(share) = cx.data.shares.edit().get_mut(&id) else { return };
    let dropped = match victim {
        Victim::LowestClass => share.backlog.drop_one(Class::Private),
        Victim::Oldest => share.backlog.pop(),
    };
    discard_shared(cx, id, dropped, DiscardCause::StoreFull);
}

pub(crate) fn drop_events(cx: &mut Apply<'_>, id: ShareId, position: usize, count: usize, cause: DiscardCause) {
    let Some(share) = cx.data.shares.edit().get_mut(&id) else { return };
    let dropped: Vec<_> = (0..count).filter_map(|_| share.backlog.remove(position)).collect();
    discard_shared(cx, id, dropped, cause);
}

/// Drops a session's oldest waiting message, without `Rules::has_one_admission`.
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
