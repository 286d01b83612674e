//! The messages of named queues: their limits, their expiry, and what connections do with them.
//!
//! [`Apply::dispatch`] hands them out, as it does a group's.

use std::sync::Arc;

use ciqadamq_core::{Address, DeathReason, ExchangeName, Headers, QUEUE_NAME_BYTES_MAX, QueueTraffic};

use super::dead_letters::cause_of_death;
use super::route::{Reach, Via, address_of};
use super::trail::{Marks, Trail};
use crate::apply::Apply;
use crate::sessions::Share;
use crate::store::Room;
use crate::types::after_millis;
use crate::{Delivery, Flow, Millis, QoS, QueueFlow, RoutingHeaders, SessionId, ShareId};

/// How a message enters its queues.
#[derive(Clone, Copy)]
pub(crate) struct Entering<'a> {
    pub(crate) expiry_millis: Option<u64>,
    /// Its publisher learns of a refusal. Otherwise a queue that rejects it drops its own copy.
    pub(crate) is_refusable: bool,
    /// It goes to MQTT subscribers too, of whom the state does not know the clean ones.
    pub(crate) reaches_sessions: bool,
    /// `None` for a message from MQTT, and before version 4.
    pub(crate) route: Option<&'a ExchangeRoute<'a>>,
}

/// The way of a message through the exchanges.
pub(crate) struct ExchangeRoute<'a> {
    pub(crate) address: &'a Address,
    pub(crate) reach: &'a Reach,
    pub(crate) body_bytes: Option<u32>,
    pub(crate) priority: u8,
}

impl Apply<'_> {
    /// Gives a new message to its queues.
    pub(crate) fn enqueue_all(
        &mut self,
        queues: &[ShareId],
        delivery: &Delivery,
        topic: &str,
        entering: Entering<'_>,
        room: &Room,
    ) {
        if entering.route.is_none() && self.needs_mqtt_route(queues) {
            let mut address = address_of(topic);
            let reach = self.index.reach(&address, true);
            address.key = address.key[..address.key.floor_char_boundary(QUEUE_NAME_BYTES_MAX)].into();
            let route = ExchangeRoute { address: &address, reach: &reach, body_bytes: None, priority: 0 };
            return self.enqueue_all(queues, delivery, topic, Entering { route: Some(&route), ..entering }, room);
        }
        if let Some(headers) = self.routing_headers_to_keep(queues, entering) {
            let payer = self.sender.as_ref().map(|sender| sender.payer.clone());
            self.keep_routing_headers(delivery.payload, RoutingHeaders { payer, headers: headers.clone() });
        }
        for id in queues {
            match entering.route.and_then(|route| self.first_trail(*id, route)) {
                Some(trail) => {
                    let traced = delivery.clone().with_trail(Some(Arc::new(trail)));
                    self.enqueue_named(*id, &traced, entering.expiry_millis, room);
                }
                None => self.enqueue_named(*id, delivery, entering.expiry_millis, room),
            }
        }
    }

    /// The headers that a dead letter of this message would be routed by, if there are any.
    pub(crate) fn routing_headers_to_keep<'e>(
        &self,
        queues: &[ShareId],
        entering: Entering<'e>,
    ) -> Option<&'e Headers> {
        let headers = &entering.route.filter(|_| self.data.rules.shares_routing_headers)?.address.headers;
        (!headers.is_empty() && queues.iter().any(|id| self.has_dead_lettering(*id))).then_some(headers)
    }

    /// Whether a copy of a message from MQTT may need a trail.
    pub(crate) fn needs_mqtt_route(&self, queues: &[ShareId]) -> bool {
        queues.iter().any(|id| self.index.exchanges.of_mqtt().is_some() || self.has_dead_lettering(*id))
    }

    /// `None` if the copy has nothing to remember.
    pub(crate) fn first_trail(&self, id: ShareId, route: &ExchangeRoute<'_>) -> Option<Trail> {
        let queue = self.data.queue(id)?;
        // A queue that the route does not know gets the way with the strictest check.
        let via = route.reach.queues.get(&id).copied().unwrap_or(Via::Relay);
        let address = queue.dead_lettering.as_ref().map(|_| match self.data.rules.shares_routing_headers {
            true => Address::new(route.address.exchange.clone(), &route.address.key),
            false => route.address.clone(),
        });
        let counts_bodies = queue.settings.bytes_max.is_some() && route.body_bytes.is_some();
        // Version 3 cannot read the content of such a message. The trail keeps its backup from older brokers.
        let names_exchange = matches!(route.address.exchange, ExchangeName::Named(_));
        let level: u8 = route.priority.min(queue.extension.options.priority_max);
        let marks = Marks { priority: route.priority, level, ..Marks::default() };
        let is_needed = via == Via::Relay || address.is_some() || counts_bodies || names_exchange || marks.level > 0;
        is_needed.then(|| Trail { via, body_bytes: route.body_bytes, address, marks, ..Trail::default() })
    }

    pub(crate) fn has_dead_lettering(&self, id: ShareId) -> bool {
        self.data.queue(id).is_some_and(|queue| queue.dead_lettering.is_some())
    }

    /// A queue keeps a message until it is settled, whatever its QoS.
    pub(crate) fn enqueue_named(&mut self, id: ShareId, delivery: &Delivery, expiry_millis: Option<u64>, room: &Room) {
        let Some(share) = self.data.shares.get(&id) else { return };
        let ttl = share.queue.as_ref().and_then(|queue| queue.settings.message_ttl_millis);
        // With a limit of 0, a consumer that has credit now still gets it.
        let lifetime_min = u64::from(!self.data.rules.expires_unconsumed_at_once || !share.online.is_empty());
        let lifetime = ttl.into_iter().chain(expiry_millis).min().map(|millis| millis.max(lifetime_min));
        let copy =
            Delivery { expires_at: after_millis(self.now, lifetime), ..delivery.with(QoS::AtLeastOnce, false, &[]) };
        let copy = copy.with_level_up_to(share.queue.as_ref().map_or(0, |queue| queue.extension.options.priority_max));
        self.index.payloads.hold(copy.payload, copy.size);
        if let Some(cause) = self.obstacle(share, &copy, room) {
            return self.discard_shared(id, [copy], cause);
        }
        // `dispatch` applies the length limits of its own settings.
        self.append_shared(id, copy, room);
        self.count_traffic(id, |traffic| traffic.published += 1);
        self.changed_shares.insert(id);
    }

    /// Gives a session the next message that has not expired.
    pub(crate) fn assign_next(&mut self, id: ShareId, session: SessionId) {
        if self.has_dead_lettering(id) {
            self.expire_messages(id);
        }
        if self.data.sessions.get(&session).is_none_or(|session| !self.may_consume(session)) {
            return;
        }
        let Some(share) = self.data.shares.get_mut(&id).filter(|share| !share.awaits_expiry(self.now)) else { return };
        let Some(session) = self.data.sessions.get_mut(&session) else { return };
        let end = session.window.end();
        while session.window.end() == end && !share.backlog.items().is_empty() {
            self.out.offer_shared(session, id, share, self.now);
        }
    }

    /// Gives the first message of a queue to the next consumer, from version 4 on. Returns whether it did.
    pub(crate) fn dispatch_by_rank(&mut self, id: ShareId) -> bool {
        let Some(share) = self.data.shares.get(&id).filter(|share| !share.awaits_expiry(self.now)) else {
            return false;
        };
        let Some(queue) = &share.queue else { return false };
        let is_ready = |session: SessionId| {
            queue.has_credit(session) && self.data.sessions.get(&session).is_some_and(|to| self.may_consume(to))
        };
        let Some((next, served)) = queue.next_consumer(share, is_ready) else { return false };
        let Some((session, share)) = self.data.sessions.get_mut(&next).zip(self.data.shares.get_mut(&id)) else {
            return false;
        };
        self.out.offer_shared(session, id, share, self.now);
        if let Some(queue) = &mut share.queue {
            queue.turns.served = served;
        }
        true
    }

    /// Gives up the oldest messages of a queue that is over its own limits.
    pub(crate) fn trim_queue(&mut self, id: ShareId) {
        while self.give_up_overflow(id) {}
    }

    /// Gives up one such message. Returns whether there was one.
    pub(crate) fn give_up_overflow(&mut self, id: ShareId) -> bool {
        if !self.data.shares.get(&id).is_some_and(Share::must_drop_head) {
            return false;
        }
        let Some(first) = self.data.shares.get_mut(&id).and_then(|share| share.backlog.pop()) else { return false };
        self.give_up(id, first, DeathReason::Overflowed);
        true
    }

    pub(crate) fn apply_queue_flow(&mut self, session: SessionId, flow: &QueueFlow) {
        self.apply_flow(session, &flow.basic);
        for (position, reason) in &flow.given_up {
            let Some(delivery) = self.take_assigned(session, *position) else { continue };
            match delivery.source() {
                Some(source) if self.has_dead_lettering(source.share) => self.give_up(source.share, delivery, *reason),
                source => {
                    source.inspect(|source| self.trace_shared(source.share, cause_of_death(*reason), 1));
                    // The driver has fired the hook for an expiry already.
                    self.out.unused.push(delivery.payload);
                }
            }
        }
        for (id, rank) in &flow.ranks {
            let is_consuming = self.data.shares.get(id).is_some_and(|share| share.online.contains(&session));
            if let Some(queue) = self.data.queue_mut(*id).filter(|_| is_consuming) {
                queue.turns.ranks.insert(session, *rank);
            }
        }
    }

    pub(crate) fn apply_flow(&mut self, session: SessionId, flow: &Flow) {
        if self.data.sessions.get(&session).is_some_and(|session| !self.may_consume(session)) {
            // Its queues have waited for these settlements.
            let memberships = self.index.memberships.range((session, ShareId(0))..=(session, ShareId(u64::MAX)));
            self.changed_shares.extend(memberships.map(|(_, queue)| queue));
        }
        for position in &flow.removed {
            let removed = self.take_assigned(session, *position);
            if let Some(source) = removed.as_ref().and_then(Delivery::source) {
                self.count_traffic(source.share, |traffic| traffic.acknowledged += 1);
            }
            self.out.unused.extend(removed.map(|delivery| delivery.payload));
        }
        for (position, was_sent) in &flow.returned {
            if let Some(delivery) = self.take_assigned(session, *position) {
                self.give_back(delivery, *was_sent);
            }
        }
        for (id, limit) in &flow.limits {
            let member = self.data.queue_mut(*id).and_then(|queue| queue.members.get_mut(&session));
            if let Some(member) = member.filter(|member| member.consumers > 0) {
                member.limit = *limit;
                self.changed_shares.insert(*id);
            }
        }
        // A plugin may have sent the session other messages.
        self.refill(session);
    }

    /// Only the oldest messages expire, so the cost does not depend on the length. No consumer gets an expired one.
    pub(crate) fn expire_queue(&mut self, id: ShareId) {
        self.retry_held(id);
        self.expire_messages(id);
        self.changed_shares.insert(id);
        let Some(share) = self.data.shares.get(&id).filter(|share| share.ends_at <= self.now) else { return };
        let is_starting = self.data.member(self.leader).is_none();
        if self.data.rules.renews_queues_at_start && is_starting || self.awaits_dead_letters(id) {
            self.renew_queue(id);
        } else if !self.data.rules.expires_messages_before_queue || !share.awaits_expiry(self.now) {
            self.delete_queue(id);
        }
    }

    pub(crate) fn expire_messages(&mut self, id: ShareId) {
        while self.budget > 0
            && !self.has_many_dead_letters(id)
            && let Some(share) = self.data.shares.get_mut(&id)
            && share.backlog.items().front().is_some_and(|first| first.expires_at <= self.now)
            && let Some(expired) = share.backlog.pop()
        {
            self.budget -= 1;
            self.give_up(id, expired, DeathReason::Expired);
            self.publish_legacy_dead_letters();
        }
    }

    pub(crate) fn count_traffic(&mut self, id: ShareId, count: impl FnOnce(&mut QueueTraffic)) {
        if self.data.rules.counts_traffic
            && let Some(queue) = self.data.queue_mut(id)
        {
            count(&mut queue.extension.traffic);
        }
    }

    pub(crate) fn take_assigned(&mut self, session: SessionId, position: u64) -> Option<Delivery> {
        let delivery = self.data.sessions.get_mut(&session)?.window.settle(position)?;
        let queue = delivery.source().and_then(|source| self.data.queue_mut(source.share));
        if let Some(member) = queue.and_then(|queue| queue.members.get_mut(&session)) {
            member.unsettled = member.unsettled.saturating_sub(1);
        }
        Some(delivery)
    }
}

impl Share {
    pub(crate) fn must_drop_head(&self) -> bool {
        let drops_head = self.queue.as_ref().filter(|queue| !queue.settings.rejects_publish);
        drops_head.is_some_and(|queue| queue.overflows(&self.backlog, 0, 0))
    }

    /// Whether its first message must go to the dead-letter exchange before another is assigned. Its timer is then due.
    fn awaits_expiry(&self, now: Millis) -> bool {
        let has_dead_lettering = self.queue.as_ref().is_some_and(|queue| queue.dead_lettering.is_some());
        has_dead_lettering && self.backlog.items().front().is_some_and(|first| first.expires_at <= now)
    }
}
