//! The messages of groups and named queues: their way to a member, and back.

use std::ops::Bound::{Excluded, Unbounded};

use ciqadamq_core::DeathReason;

use super::delivery::{enqueue, is_behind};
use super::discards::{discard_shared, purge_share};
use super::group_limits::trim_group;
use super::named::{offer_first, pop_shared};
use super::session::{Link, Role};
use super::share::Share;
use super::work;
use crate::apply::{Apply, Outcome};
use crate::queue::{Slot, Source};
use crate::scheduler::Attempt;
use crate::store::{QueueKind, Quota, Room, window_max};
use crate::types::mix;
use crate::{
    Affinity, Delivery, DiscardCause, Effect, Message, Notice, PayloadId, QoS, Recipient, Reply, Session, SessionId,
    ShareId, SubscriptionKey, amqp, publish, store,
};

/// A message as it enters groups.
pub(crate) fn with_affinity(cx: &Apply<'_>, delivery: &Delivery, message: &Message) -> Delivery {
    // An event has no publisher, and its topic names its user.
    let has_publisher = !message.publisher.is_empty();
    let is_by_publisher = cx.data.settings.affinity == Some(Affinity::Publisher) && has_publisher;
    with_affinity_to(cx, delivery, if is_by_publisher { &message.publisher } else { &message.topic })
}

pub(crate) fn with_affinity_to(cx: &Apply<'_>, delivery: &Delivery, key: &str) -> Delivery {
    match cx.data.settings.affinity {
        Some(_) => delivery.clone().with_affinity(crc32fast::hash(key.as_bytes())),
        None => delivery.clone(),
    }
}

/// Queues a group's message for the member that the publisher's node chose, or for the one that still has older
/// messages with its key. Returns `false` if that member is offline, or if older messages of the group must go first.
pub(crate) fn assign(cx: &mut Apply<'_>, id: ShareId, chosen: SessionId, delivery: &Delivery, room: &Room) -> bool {
    let Some(share) = cx.data.shares.get(&id).filter(|share| share.backlog.items().is_empty() && share.work.is_none())
    else {
        return false;
    };
    let pinned = delivery.affinity().and_then(|key| pinned_member(cx, share, key, room));
    let member = pinned.unwrap_or(chosen);
    let Some(options) = share.members.get(&member).filter(|_| share.online.contains(&member)) else { return false };
    // A group that drops nothing keeps the message itself while the member's queue is full.
    let is_full = |session: &Session| room.is_full(session.backlog.load(), session.kind());
    if room.keeps_all(share.kind()) && cx.data.sessions.get(&member).is_some_and(is_full) {
        return false;
    }
    let copy = delivery.copy_for_member(id, &Recipient::new(member, options));
    if pinned.is_some() {
        pin(cx, id, member, delivery);
    }
    enqueue(cx, member, copy, room);
    true
}

pub(crate) fn enqueue_shared(cx: &mut Apply<'_>, id: ShareId, delivery: Delivery, room: &Room) {
    let Some(share) = cx.data.shares.get(&id) else { return };
    cx.index.payloads.hold(delivery.payload, delivery.size);
    let is_work = share.work.is_some();
    let were_members_busy = !is_work && !share.backlog.items().is_empty();
    match publish::obstacle(cx, id, &delivery, room) {
        Some(cause) => discard_shared(cx, id, [delivery], cause),
        None if is_work => work::append(cx, id, delivery, None),
        // A backup may have the places of a former work queue, which mean nothing here.
        None => append_shared(cx, id, delivery.with_job(None), room),
    }
    if were_members_busy {
        trim_group(cx, id);
    } else {
        cx.changed_shares.insert(id);
    }
}

/// Takes over the message's reference.
pub(crate) fn append_shared(cx: &mut Apply<'_>, id: ShareId, delivery: Delivery, room: &Room) {
    store::charge_input(cx, id, &delivery);
    let Some(share) = cx.data.shares.edit().get_mut(&id) else { return };
    let kind = share.kind();
    let dropped = room.push(&mut share.backlog, delivery, kind);
    discard_shared(cx, id, dropped, DiscardCause::QueueFull);
}

pub(crate) fn purge_group(cx: &mut Apply<'_>, key: &SubscriptionKey) -> Outcome {
    let id = cx.index.shares.get(key).copied();
    Ok(id.map_or(Reply::NotFound, |id| Reply::Discarded(purge_share(cx, id, DiscardCause::Purged))))
}

/// Gives the backlog of a group or a queue to the connected members.
pub(crate) fn dispatch(cx: &mut Apply<'_>, id: ShareId) {
    if cx.data.shares.get(&id).is_some_and(|share| share.work.is_some()) {
        work::dispatch(cx, id);
    } else {
        while dispatch_by_affinity(cx, id) || dispatch_in_turn(cx, id) {}
    }
    amqp::trim_queue(cx, id);
    trim_group(cx, id);
}

/// Whether a named queue may give a session another message. A user's consumer has at most a fair share of the store.
pub(crate) fn may_consume(cx: &Apply<'_>, session: &Session) -> bool {
    let max = window_max(&cx.limits);
    let held = session.window.load();
    session.standing.role != Role::User || held.messages < max.messages && held.bytes < max.bytes
}

/// Gives the first message to the next member that has room. Returns whether it did.
fn dispatch_in_turn(cx: &mut Apply<'_>, id: ShareId) -> bool {
    let Some(share) = cx.data.shares.get(&id) else { return false };
    if share.backlog.items().front().is_none_or(|first| first.affinity().is_some()) {
        return false;
    }
    if share.queue.is_some() && cx.data.rules.ranks_consumers {
        return amqp::dispatch_by_rank(cx, id);
    }
    let is_ready = |session: &Session| match &*share.queue {
        Some(queue) => queue.has_credit(session.id) && may_consume(cx, session),
        None => session.has_room_for_shared() && !is_behind(&cx.data.streams, &cx.data.replays, session),
    };
    let last = share.last_served;
    let mut members = share.online.range((Excluded(last), Unbounded)).chain(share.online.range(..=last));
    let Some(&next) = members.find(|id| cx.data.sessions.get(*id).is_some_and(is_ready)) else { return false };
    offer_first(cx, id, next);
    true
}

/// Gives the first message to the member for its key, even if that is busy. Returns whether it did.
fn dispatch_by_affinity(cx: &mut Apply<'_>, id: ShareId) -> bool {
    let Some(share) = cx.data.shares.get(&id) else { return false };
    let Some(key) = share.backlog.items().front().and_then(Delivery::affinity) else { return false };
    let room = store::room(cx, Quota::Stored);
    // Rendezvous hashing: a change of members moves only the keys of those members.
    let score = |member: &SessionId| mix(mix(member.0) ^ u64::from(key));
    let member = pinned_member(cx, share, key, &room).or_else(|| share.online.iter().copied().max_by_key(score));
    let Some(member) = member else { return false };
    let Some(to) = share.members.get(&member).map(|options| Recipient::new(member, options)) else { return false };
    // The message waits in the group, which has the higher limit, until the member acknowledges.
    if cx.data.sessions.get(&member).is_none_or(|session| room.is_full(session.backlog.load(), session.kind())) {
        return false;
    }
    let Some(delivery) = pop_shared(cx, id) else { return false };
    pin(cx, id, member, &delivery);
    enqueue(cx, member, delivery.copy_for_member(id, &to), &room);
    cx.out.unused.push(delivery.payload);
    true
}

/// The member that has not finished the messages that it took for a key. A member with a full queue gives up its keys.
fn pinned_member(cx: &Apply<'_>, share: &Share, key: u32, room: &Room) -> Option<SessionId> {
    let &(member, last) = share.pins.get(&key)?;
    let session = cx.data.sessions.get(&member).filter(|_| share.online.contains(&member))?;
    (holds_up_to(session, last) && !room.is_full(session.backlog.load(), session.kind())).then_some(member)
}

fn pin(cx: &mut Apply<'_>, id: ShareId, member: SessionId, delivery: &Delivery) {
    /// From this number on, outdated pins are removed whenever their number reaches a power of two.
    const PRUNED_MIN: usize = 64;
    let Some((key, share)) = delivery.affinity().zip(cx.data.shares.edit().get_mut(&id)) else { return };
    if !share.pins.contains_key(&key) && share.pins.len() >= PRUNED_MIN && share.pins.len().is_power_of_two() {
        let sessions = &cx.data.sessions;
        let is_current = |member, last| sessions.get(&member).is_some_and(|session| holds_up_to(session, last));
        share.pins.retain(|_, (member, last)| is_current(*member, *last));
    }
    share.pins.insert(key, (member, delivery.payload));
}

/// Returns a member's message to its place in the group or queue that it came from.
pub(crate) fn give_back(cx: &mut Apply<'_>, delivery: Delivery, was_sent: bool) {
    let room = store::room(cx, Quota::Stored);
    let origin = delivery.source().and_then(|source| Some((source, cx.data.shares.edit().get_mut(&source.share)?)));
    let Some((source, share)) = origin else { return cx.out.unused.push(delivery.payload) };
    if share.work.is_some() {
        return work::take_back(cx, source.share, delivery.with(source.qos, source.retain, &[]));
    }
    let returned = match &*share.queue {
        None => delivery.with(source.qos, source.retain, &[]),
        Some(queue) => {
            let deliveries = delivery.deliveries().saturating_add(was_sent.into());
            let limit = queue.delivery_limit(cx.data.settings.quorum_delivery_limit);
            if limit.is_some_and(|limit| u64::from(deliveries) > limit) {
                return amqp::give_up(cx, source.share, delivery, DeathReason::DeliveryLimit);
            }
            delivery.with_deliveries(deliveries)
        }
    };
    let before = share.backlog.load();
    share.backlog.insert_in_order(returned);
    // The message was on its way to a client, so the limit is that of an online queue.
    let kind = QueueKind { is_online: true, ..share.kind() };
    let dropped = room.trim(&mut share.backlog, before, kind);
    discard_shared(cx, source.share, dropped, DiscardCause::QueueFull);
    cx.changed_shares.insert(source.share);
}

/// Reduces the window of a lost connection to the exchanges that the client's next connection must resume.
pub(super) fn take_back(cx: &mut Apply<'_>, id: SessionId, link: &Link, unsent: u64, is_excused: bool) {
    let Some(session) = cx.data.sessions.edit().get_mut(&id) else { return };
    let is_unsent = |slot: &Slot| slot.position >= unsent || link.must_bind(slot);
    let takes_back = |source: Source| cx.data.shares.get(&source.share).is_some_and(Share::takes_back);
    let shared = session.window.extract(|slot| {
        slot.delivery.source().is_some_and(takes_back) && (slot.delivery.qos == QoS::AtLeastOnce || is_unsent(slot))
    });
    let mut shared: Vec<_> = shared.into_iter().map(|slot| (!is_unsent(&slot), slot.delivery)).collect();
    let waiting = session.backlog.extract_shared(takes_back);
    shared.extend(waiting.into_iter().map(|delivery| (false, delivery)));
    if !shared.is_empty() {
        cx.out.tell(Effect::Notice(Notice::Returned(shared.len())));
    }
    let unsent_slots = session.window.extract(|slot| slot.position >= unsent);
    session.backlog.insert_all(0, unsent_slots.into_iter().map(|slot| slot.delivery).collect());
    let sent_once = session.window.extract(|slot| slot.delivery.qos == QoS::AtMostOnce);
    cx.out.unused.extend(sent_once.iter().map(|slot| slot.delivery.payload));
    for (was_sent, delivery) in shared.into_iter().rev() {
        let attempt = if was_sent && !is_excused { Attempt::Returned } else { Attempt::Excused };
        if let Some(delivery) = work::finish(cx, id, delivery, attempt) {
            give_back(cx, delivery, was_sent);
        }
    }
}

/// Whether a session has a message that is at most as new as this one.
pub(super) fn holds_up_to(session: &Session, last: PayloadId) -> bool {
    let oldest = session.in_flight().map(|(_, sent)| sent).chain(session.backlog.items().front()).next();
    oldest.is_some_and(|oldest| oldest.payload <= last)
}
