//! The messages of named queues: their limits, their expiry, and what connections do with them.
//!
//! `sessions::dispatch` hands them to consumers, as it does for a group.

use ciqadamq_core::{Address, AllowedEvents, DeathReason, ExchangeName, Headers, QUEUE_NAME_BYTES_MAX, QueueTraffic};

use super::commands::delete_queue;
use super::creators::keep_routing_headers;
use super::dead_letters::{cause_of_death, give_up, has_many_dead_letters};
use super::held_letters::{awaits_dead_letters, retry_held};
use super::legacy::publish_legacy_dead_letters;
use super::route::{Reach, Via, address_of};
use super::trail::{Marks, Trail};
use crate::apply::Apply;
use crate::model::Settle;
use crate::sessions::Share;
use crate::store::Room;
use crate::types::after_millis;
use crate::{Delivery, Flow, Millis, QoS, RoutingHeaders, SessionId, ShareId, publish, sessions};

/// How a message enters its queues.
#[derive(Clone, Copy)]
pub(crate) struct Entering<'a> {
    pub(crate) expiry_millis: Option<u64>,
    /// Whether the publisher learns of a refusal. Otherwise a queue that rejects the message drops only its own copy.
    pub(crate) is_refusable: bool,
    /// Whether the message goes to MQTT subscribers too.
    pub(crate) reaches_sessions: bool,
    /// See [`crate::Publication::has_direct_recipients`]. Other commands lack that field, so they count as `true`.
    pub(crate) may_have_direct_recipients: bool,
    /// See [`crate::Publication::reaches_clean_backend`].
    pub(crate) reaches_clean_backend: bool,
    /// `None` for a message from MQTT, and before version 4.
    pub(crate) route: Option<&'a ExchangeRoute<'a>>,
    /// The events that its copies in sessions may cause.
    pub(crate) events: AllowedEvents,
}

impl Entering<'_> {
    /// A message from MQTT that has no publisher who could try again, and no expiry of its own.
    pub(crate) const PLAIN: Self = Self {
        expiry_millis: None,
        is_refusable: false,
        reaches_sessions: true,
        may_have_direct_recipients: true,
        reaches_clean_backend: false,
        route: None,
        events: AllowedEvents::ALL,
    };
}

/// The route of a message through the exchanges.
pub(crate) struct ExchangeRoute<'a> {
    pub(crate) address: &'a Address,
    pub(crate) reach: &'a Reach,
    pub(crate) body_bytes: Option<u32>,
    pub(crate) priority: u8,
}

/// Gives a new message to its queues.
pub(crate) fn enqueue_all(
    cx: &mut Apply<'_>,
    queues: &[ShareId],
    delivery: &Delivery,
    topic: &str,
    entering: Entering<'_>,
    room: &Room,
) {
    if entering.route.is_none() && needs_mqtt_route(cx, queues) {
        let mut address = address_of(topic);
        let reach = cx.index.reach(&address, true);
        address.key = address.key[..address.key.floor_char_boundary(QUEUE_NAME_BYTES_MAX)].into();
        let route = ExchangeRoute { address: &address, reach: &reach, body_bytes: None, priority: 0 };
        return enqueue_all(cx, queues, delivery, topic, Entering { route: Some(&route), ..entering }, room);
    }
    if let Some(headers) = routing_headers_to_keep(cx, queues, entering) {
        let payer = cx.sender.as_ref().map(|sender| sender.payer.clone());
        keep_routing_headers(cx, delivery.payload, RoutingHeaders { payer, headers: headers.clone() });
    }
    for id in queues {
        match entering.route.and_then(|route| first_trail(cx, *id, route)) {
            Some(trail) => enqueue_named(cx, *id, &delivery.clone().with_trail(trail), entering.expiry_millis, room),
            None => enqueue_named(cx, *id, delivery, entering.expiry_millis, room),
        }
    }
}

/// The headers that a dead letter of this message would be routed by, if there are any.
pub(crate) fn routing_headers_to_keep<'e>(
    cx: &Apply<'_>,
    queues: &[ShareId],
    entering: Entering<'e>,
) -> Option<&'e Headers> {
    let headers = &entering.route.filter(|_| cx.data.rules.shares_routing_headers)?.address.headers;
    (!headers.is_empty() && queues.iter().any(|id| has_dead_lettering(cx, *id))).then_some(headers)
}

/// Whether a copy of a message from MQTT may need a trail.
fn needs_mqtt_route(cx: &Apply<'_>, queues: &[ShareId]) -> bool {
    queues.iter().any(|id| cx.index.exchanges.of_mqtt().is_some() || has_dead_lettering(cx, *id))
}

/// The trail of a new message in one queue. `None` if that copy needs none.
fn first_trail(cx: &Apply<'_>, id: ShareId, route: &ExchangeRoute<'_>) -> Option<Trail> {
    let queue = cx.data.queue(id)?;
    // If the route does not list this queue, assume `Via::Relay`, for which the driver checks the consumer most
    // strictly.
    let via = route.reach.queues.get(&id).copied().unwrap_or(Via::Relay);
    let address = queue.dead_lettering.as_ref().map(|_| match cx.data.rules.shares_routing_headers {
        true => Address::new(route.address.exchange.clone(), &route.address.key),
        false => route.address.clone(),
    });
    let counts_bodies = queue.settings.bytes_max.is_some() && route.body_bytes.is_some();
    // Version 3 cannot read the content of a message for a named exchange. With a trail, a backup of the message needs
    // version 4, so an older broker does not restore it.
    let names_exchange = matches!(route.address.exchange, ExchangeName::Named(_));
    let level = route.priority.min(queue.extension.options.priority_max);
    let marks = Marks { priority: route.priority, level, ..Marks::default() };
    let is_needed = via == Via::Relay || address.is_some() || counts_bodies || names_exchange || marks.level > 0;
    is_needed.then(|| Trail { via, body_bytes: route.body_bytes, address, marks, ..Trail::default() })
}

fn has_dead_lettering(cx: &Apply<'_>, id: ShareId) -> bool {
    cx.data.queue(id).is_some_and(|queue| queue.dead_lettering.is_some())
}

/// A queue keeps a message until it is settled, whatever its QoS.
pub(super) fn enqueue_named(
    cx: &mut Apply<'_>,
    id: ShareId,
    delivery: &Delivery,
    expiry_millis: Option<u64>,
    room: &Room,
) {
    let Some(share) = cx.data.shares.get(&id) else { return };
    let ttl = share.queue.as_ref().and_then(|queue| queue.settings.message_ttl_millis);
    // With a lifetime of 0, a consumer that has credit now still gets the message.
    let lifetime_min = u64::from(!cx.data.rules.expires_unconsumed_at_once || !share.online.is_empty());
    let lifetime = ttl.into_iter().chain(expiry_millis).min().map(|millis| millis.max(lifetime_min));
    let copy = Delivery { expires_at: after_millis(cx.now, lifetime), ..delivery.with(QoS::AtLeastOnce, false, &[]) };
    let copy = copy.with_level_up_to(share.queue.as_ref().map_or(0, |queue| queue.extension.options.priority_max));
    cx.index.payloads.hold(copy.payload, copy.size);
    if let Some(cause) = publish::obstacle(cx, id, &copy, room) {
        return sessions::discard_shared(cx, id, [copy], cause);
    }
    // `sessions::dispatch` applies the queue's own length limits later.
    sessions::append_shared(cx, id, copy, room);
    count_traffic(cx, id, |traffic| traffic.published += 1);
    cx.changed_shares.insert(id);
}

/// Gives a session the next message that has not expired.
pub(super) fn assign_next(cx: &mut Apply<'_>, id: ShareId, session: SessionId) {
    if has_dead_lettering(cx, id) {
        expire_messages(cx, id);
    }
    let Some(end) = cx.data.sessions.get(&session).filter(|to| sessions::may_consume(cx, to)).map(|to| to.window.end())
    else {
        return;
    };
    if cx.data.shares.get(&id).is_none_or(|share| share.awaits_expiry(cx.now)) {
        return;
    }
    while cx.data.sessions.get(&session).is_some_and(|to| to.window.end() == end)
        && cx.data.shares.get(&id).is_some_and(|share| !share.backlog.items().is_empty())
    {
        sessions::offer_first(cx, id, session);
    }
}

/// Gives the first message of a queue to the next consumer, from version 4 on. Returns whether it did.
pub(crate) fn dispatch_by_rank(cx: &mut Apply<'_>, id: ShareId) -> bool {
    let Some(share) = cx.data.shares.get(&id).filter(|share| !share.awaits_expiry(cx.now)) else {
        return false;
    };
    let Some(queue) = &*share.queue else { return false };
    let is_ready = |session: SessionId| {
        queue.has_credit(session) && cx.data.sessions.get(&session).is_some_and(|to| sessions::may_consume(cx, to))
    };
    let Some((next, served)) = queue.next_consumer(share, is_ready) else { return false };
    sessions::offer_first(cx, id, next);
    if let Some(queue) = cx.data.queue_mut(id) {
        queue.turns.served = served;
    }
    true
}

/// Gives up the oldest messages of a queue that is over its own limits.
pub(crate) fn trim_queue(cx: &mut Apply<'_>, id: ShareId) {
    while give_up_overflow(cx, id) {}
}

/// Gives up one such message. Returns whether there was one.
pub(super) fn give_up_overflow(cx: &mut Apply<'_>, id: ShareId) -> bool {
    if !cx.data.shares.get(&id).is_some_and(Share::must_drop_head) {
        return false;
    }
    let Some(first) = sessions::pop_shared(cx, id) else { return false };
    give_up(cx, id, first, DeathReason::Overflowed);
    true
}

pub(crate) fn settle(cx: &mut Apply<'_>, session: SessionId, flow: &Settle<'_>) {
    apply_flow(cx, session, flow.basic);
    for (position, reason) in flow.given_up {
        let Some(delivery) = take_assigned(cx, session, *position) else { continue };
        match delivery.source() {
            Some(source) if has_dead_lettering(cx, source.share) => give_up(cx, source.share, delivery, *reason),
            source => {
                source.inspect(|source| sessions::trace_shared(cx, source.share, cause_of_death(*reason), 1));
                // The driver has fired the hook for an expiry already.
                cx.out.unused.push(delivery.payload);
            }
        }
    }
    for (id, rank) in flow.ranks.into_iter().flatten() {
        let is_consuming = cx.data.shares.get(id).is_some_and(|share| share.online.contains(&session));
        if let Some(queue) = cx.data.queue_mut(*id).filter(|_| is_consuming) {
            queue.turns.ranks.insert(session, *rank);
        }
    }
}

fn apply_flow(cx: &mut Apply<'_>, session: SessionId, flow: &Flow) {
    if cx.data.sessions.get(&session).is_some_and(|session| !sessions::may_consume(cx, session)) {
        // The session's window was at its limit, so its queues have waited for these settlements.
        let memberships = cx.index.memberships.range((session, ShareId(0))..=(session, ShareId(u64::MAX)));
        cx.changed_shares.extend(memberships.map(|(_, queue)| queue));
    }
    for position in &flow.removed {
        let removed = take_assigned(cx, session, *position);
        if let Some(source) = removed.as_ref().and_then(Delivery::source) {
            count_traffic(cx, source.share, |traffic| traffic.acknowledged += 1);
        }
        cx.out.unused.extend(removed.map(|delivery| delivery.payload));
    }
    for (position, was_sent) in &flow.returned {
        if let Some(delivery) = take_assigned(cx, session, *position) {
            sessions::give_back(cx, delivery, *was_sent);
        }
    }
    for (id, limit) in &flow.limits {
        let member = cx.data.queue_mut(*id).and_then(|queue| queue.members.get_mut(&session));
        if let Some(member) = member.filter(|member| member.consumers > 0) {
            member.limit = *limit;
            cx.changed_shares.insert(*id);
        }
    }
    // A plugin may have sent the session other messages.
    sessions::refill(cx, session);
}

/// Removes expired messages within the budget, and an unused queue. No consumer gets an expired message.
pub(crate) fn expire_queue(cx: &mut Apply<'_>, id: ShareId) {
    retry_held(cx, id);
    expire_messages(cx, id);
    expire_behind_front(cx, id);
    cx.changed_shares.insert(id);
    let Some(share) = cx.data.shares.get(&id).filter(|share| share.ends_at <= cx.now) else { return };
    let is_starting = cx.data.member(cx.leader).is_none();
    if cx.data.rules.renews_queues_at_start && is_starting || awaits_dead_letters(cx, id) {
        sessions::renew_queue(cx, id);
    } else if !cx.data.rules.expires_messages_before_queue || !share.awaits_expiry(cx.now) {
        delete_queue(cx, id);
    }
}

fn expire_messages(cx: &mut Apply<'_>, id: ShareId) {
    while cx.budget > 0
        && !has_many_dead_letters(cx, id)
        && let Some(share) = cx.data.shares.get(&id)
        && share.backlog.items().front().is_some_and(|first| first.expires_at <= cx.now)
        && let Some(expired) = sessions::pop_shared(cx, id)
    {
        cx.budget -= 1;
        give_up(cx, id, expired, DeathReason::Expired);
        publish_legacy_dead_letters(cx);
    }
}

fn expire_behind_front(cx: &mut Apply<'_>, id: ShareId) {
    if cx.data.queue(id).is_some_and(super::NamedQueue::expires_behind_front) {
        for expired in sessions::take_expired(cx, id) {
            crate::store::forget_input(cx, id, &expired);
            give_up(cx, id, expired, DeathReason::Expired);
        }
    }
}

/// Adapts the existing queues to `Rules::expires_behind_front`.
pub(crate) fn begin_expiring_behind_front(cx: &mut Apply<'_>) {
    for id in cx.index.queues.values().copied().collect::<Vec<_>>() {
        if let Some(queue) = cx.data.queue_mut(id) {
            queue.has_expiry_rule = true;
        }
    }
}

pub(crate) fn restore_traffic(cx: &mut Apply<'_>, name: &str, saved: QueueTraffic) {
    // The queue may have expired meanwhile.
    if let Some(id) = cx.index.queues.get(name).copied() {
        count_traffic(cx, id, |traffic| *traffic = saved);
    }
}

fn count_traffic(cx: &mut Apply<'_>, id: ShareId, count: impl FnOnce(&mut QueueTraffic)) {
    if cx.data.rules.counts_traffic
        && let Some(queue) = cx.data.queue_mut(id)
    {
        count(&mut queue.extension.traffic);
    }
}

fn take_assigned(cx: &mut Apply<'_>, session: SessionId, position: u64) -> Option<Delivery> {
    let delivery = sessions::take_from_window(cx, session, position)?;
    let queue = delivery.source().and_then(|source| cx.data.queue_mut(source.share));
    if let Some(member) = queue.and_then(|queue| queue.members.get_mut(&session)) {
        member.unsettled = member.unsettled.saturating_sub(1);
    }
    Some(delivery)
}

impl Share {
    pub(crate) fn must_drop_head(&self) -> bool {
        let drops_head = self.queue.as_ref().filter(|queue| !queue.settings.rejects_publish);
        drops_head.is_some_and(|queue| queue.overflows(&self.backlog, 0, 0))
    }

    /// Whether the first message has expired, and must be dead-lettered before another is assigned. The queue's timer
    /// is then due.
    fn awaits_expiry(&self, now: Millis) -> bool {
        let has_dead_lettering = self.queue.as_ref().is_some_and(|queue| queue.dead_lettering.is_some());
        has_dead_lettering && self.backlog.items().front().is_some_and(|first| first.expires_at <= now)
    }
}
