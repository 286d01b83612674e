//! The functions with which `amqp` changes the groups that named queues are built on.

use super::delivery::offer_shared;
use super::service::service_clock;
use super::share::Share;
use crate::amqp::QueuePart;
use crate::apply::Apply;
use crate::types::after_millis;
use crate::{Delivery, SessionId, ShareId, SubscriptionKey};

pub(crate) fn add_named(cx: &mut Apply<'_>, name: &str, queue: QueuePart) -> ShareId {
    let id = ShareId(cx.data.next_id());
    let mut share = Share::new(SubscriptionKey { filter: name.into(), share: None }, service_clock(cx));
    queue.as_ref().and_then(|queue| cx.data.sessions.get(&queue.owner?)).inspect(|owner| share.note_role(owner));
    share.queue = queue;
    cx.data.shares.edit().insert(id, share);
    id
}

/// The queue's backlog must be empty.
pub(crate) fn remove_named(cx: &mut Apply<'_>, id: ShareId) -> Option<Share> {
    cx.data.shares.edit().remove(&id).inspect(|share| debug_assert!(share.backlog.items().is_empty()))
}

pub(crate) fn set_consuming(cx: &mut Apply<'_>, id: ShareId, session: SessionId, is_consuming: bool) {
    let clock = service_clock(cx);
    match cx.data.shares.edit().get_mut(&id) {
        Some(share) if is_consuming => drop(share.online.insert(session)),
        Some(share) => share.remove_online(session, clock),
        None => {}
    }
}

/// Restarts the time after which a queue without consumers ends.
pub(crate) fn renew_queue(cx: &mut Apply<'_>, id: ShareId) {
    let Some(share) = cx.data.shares.edit().get_mut(&id) else { return };
    let lifetime = share.queue.as_ref().and_then(|queue| queue.settings.expires_millis);
    share.ends_at = after_millis(cx.now, lifetime.filter(|_| share.online.is_empty()));
    cx.changed_shares.insert(id);
}

/// The caller takes over the message's reference.
pub(crate) fn pop_shared(cx: &mut Apply<'_>, id: ShareId) -> Option<Delivery> {
    cx.data.shares.edit().get_mut(&id)?.backlog.pop()
}

/// Removes expired messages from anywhere in a queue, within the budget.
pub(crate) fn take_expired(cx: &mut Apply<'_>, id: ShareId) -> Vec<Delivery> {
    /// Finding a message's place passes this many others for one unit of work.
    const MESSAGES_PER_STEP: usize = 4096;
    let Some(share) = cx.data.shares.edit().get_mut(&id) else { return Vec::new() };
    let cost = 1 + share.backlog.items().len() / MESSAGES_PER_STEP;
    let expired = share.backlog.expire_some(cx.now, cx.budget.div_ceil(cost));
    cx.budget = cx.budget.saturating_sub(cost * expired.len());
    expired
}

/// Gives the first message to a session, or discards it if it has expired.
pub(crate) fn offer_first(cx: &mut Apply<'_>, id: ShareId, session: SessionId) {
    if let Some((session, share)) = cx.data.sessions.edit().get_mut(&session).zip(cx.data.shares.edit().get_mut(&id)) {
        offer_shared(&mut cx.out, session, (id, share), cx.now);
    }
}

pub(crate) fn restore_queued(cx: &mut Apply<'_>, id: ShareId, messages: Vec<Delivery>) {
    let Some(share) = cx.data.shares.edit().get_mut(&id) else { return };
    for mut delivery in messages {
        cx.index.payloads.hold(delivery.payload, delivery.size);
        if delivery.trail().is_some_and(|trail| trail.place.is_some()) {
            // The dead letter's old place is an identifier of the backup, so it gets a new one behind the last message.
            let last = share.backlog.items().back().filter(|last| last.level() == delivery.level());
            let (anchor, offset) = last.map(|last| last.place()).unwrap_or_default();
            delivery = delivery.with_changed_trail(|trail| trail.place = Some((anchor, offset + 1)));
        }
        share.backlog.append_in_order(delivery, cx.data.rules);
    }
    cx.changed_shares.insert(id);
}
