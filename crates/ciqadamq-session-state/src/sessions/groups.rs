//! The messages of groups and named queues: their way to a member, and back.

use std::ops::Bound::{Excluded, Unbounded};

use ciqadamq_core::DeathReason;

use super::delivery::is_behind;
use super::session::{Link, Role};
use super::share::Share;
use crate::apply::{Apply, Outcome};
use crate::queue::{Slot, Source};
use crate::store::{QueueKind, Quota, Room, window_max};
use crate::{
    Affinity, Delivery, DiscardCause, Effect, Message, Notice, PayloadId, QoS, Recipient, Reply, Session, SessionId,
    ShareId, SubscriptionKey, amqp, store,
};

impl Apply<'_> {
    /// A message as it enters groups.
    pub(crate) fn with_affinity(&self, delivery: &Delivery, message: &Message) -> Delivery {
        // An event has no publisher, and its topic names its user.
        let has_publisher = !message.publisher.is_empty();
        let is_by_publisher = self.data.delivery_policy.affinity == Some(Affinity::Publisher) && has_publisher;
        self.with_affinity_to(delivery, if is_by_publisher { &message.publisher } else { &message.topic })
    }

    pub(crate) fn with_affinity_to(&self, delivery: &Delivery, key: &str) -> Delivery {
        match self.data.delivery_policy.affinity {
            Some(_) => delivery.clone().with_affinity(crc32fast::hash(key.as_bytes())),
            None => delivery.clone(),
        }
    }

    /// Queues a group's message for the member that the publisher's node chose, or for the one that still has older
    /// messages with its key. Returns `false` if that member is offline, or if older messages of the group must go first.
    pub(crate) fn assign(&mut self, id: ShareId, chosen: SessionId, delivery: &Delivery, room: &Room) -> bool {
        let Some(share) = self.data.shares.get(&id).filter(|share| share.backlog.items().is_empty()) else {
            return false;
        };
        let pinned = delivery.affinity().and_then(|key| self.pinned_member(share, key, room));
        let member = pinned.unwrap_or(chosen);
        let Some(options) = share.members.get(&member).filter(|_| share.online.contains(&member)) else { return false };
        // The group has no limit of its own, so the message waits there.
        let is_full = |session: &Session| room.is_full(session.backlog.load(), session.kind());
        if room.keeps_all(share.kind()) && self.data.sessions.get(&member).is_some_and(is_full) {
            return false;
        }
        let copy = delivery.copy_for_member(id, &Recipient::new(member, options));
        if pinned.is_some() {
            self.pin(id, member, delivery);
        }
        self.enqueue(member, copy, room);
        true
    }

    pub(crate) fn enqueue_shared(&mut self, id: ShareId, delivery: Delivery, room: &Room) {
        let Some(share) = self.data.shares.get(&id) else { return };
        self.index.payloads.hold(delivery.payload, delivery.size);
        let were_members_busy = !share.backlog.items().is_empty();
        match self.obstacle(share, &delivery, room) {
            Some(cause) => self.discard_shared(id, [delivery], cause),
            None => self.append_shared(id, delivery, room),
        }
        if !were_members_busy {
            self.changed_shares.insert(id);
        }
    }

    /// Takes over the message's reference.
    pub(crate) fn append_shared(&mut self, id: ShareId, delivery: Delivery, room: &Room) {
        store::charge_input(self, id, &delivery);
        let Some(share) = self.data.shares.edit().get_mut(&id) else { return };
        let kind = share.kind();
        let dropped = room.push(&mut share.backlog, delivery, kind);
        self.discard_shared(id, dropped, DiscardCause::QueueFull);
    }

    pub(crate) fn purge_group(&mut self, key: &SubscriptionKey) -> Outcome {
        let id = self.index.shares.get(key).copied();
        Ok(id.map_or(Reply::Existed(false), |id| Reply::Published(self.purge_share(id, DiscardCause::Purged))))
    }

    /// Gives the backlog of a group or a queue to the connected members.
    pub(crate) fn dispatch(&mut self, id: ShareId) {
        while self.dispatch_by_affinity(id) || self.dispatch_in_turn(id) {}
        amqp::trim_queue(self, id);
    }

    /// Whether a named queue may give a session another message. A user's consumer has at most a fair share of the store.
    pub(crate) fn may_consume(&self, session: &Session) -> bool {
        let max = window_max(&self.limits);
        let held = session.window.load();
        session.standing.role != Role::User || held.messages < max.messages && held.bytes < max.bytes
    }

    /// Gives the first message to the next member that has room. Returns whether it did.
    pub(crate) fn dispatch_in_turn(&mut self, id: ShareId) -> bool {
        let Some(share) = self.data.shares.get(&id) else { return false };
        if share.backlog.items().front().is_none_or(|first| first.affinity().is_some()) {
            return false;
        }
        if share.queue.is_some() && self.data.rules.ranks_consumers {
            return amqp::dispatch_by_rank(self, id);
        }
        let is_ready = |session: &Session| match &*share.queue {
            Some(queue) => queue.has_credit(session.id) && self.may_consume(session),
            None => session.has_room_for_shared() && !is_behind(&self.data.streams, session),
        };
        let last = share.last_served;
        let mut members = share.online.range((Excluded(last), Unbounded)).chain(share.online.range(..=last));
        let Some(&next) = members.find(|id| self.data.sessions.get(*id).is_some_and(is_ready)) else { return false };
        self.offer_first(id, next);
        true
    }

    /// Gives the first message to the member for its key, even if that is busy. Returns whether it did.
    pub(crate) fn dispatch_by_affinity(&mut self, id: ShareId) -> bool {
        let Some(share) = self.data.shares.get(&id) else { return false };
        let Some(key) = share.backlog.items().front().and_then(Delivery::affinity) else { return false };
        let room = store::room(self, Quota::Stored);
        // Rendezvous hashing: a change of members moves only the keys of those members.
        let score = |member: &SessionId| mix(mix(member.0) ^ u64::from(key));
        let member = self.pinned_member(share, key, &room).or_else(|| share.online.iter().copied().max_by_key(score));
        let Some(member) = member else { return false };
        let Some(to) = share.members.get(&member).map(|options| Recipient::new(member, options)) else { return false };
        // The message waits in the group, which has the higher limit, until the member acknowledges.
        if self.data.sessions.get(&member).is_none_or(|session| room.is_full(session.backlog.load(), session.kind())) {
            return false;
        }
        let Some(delivery) = self.pop_shared(id) else { return false };
        self.pin(id, member, &delivery);
        self.enqueue(member, delivery.copy_for_member(id, &to), &room);
        self.out.unused.push(delivery.payload);
        true
    }

    /// The member that has not finished the messages that it took for a key. One with a full queue gives up its keys.
    pub(crate) fn pinned_member(&self, share: &Share, key: u32, room: &Room) -> Option<SessionId> {
        let &(member, last) = share.pins.get(&key)?;
        let session = self.data.sessions.get(&member).filter(|_| share.online.contains(&member))?;
        (holds_up_to(session, last) && !room.is_full(session.backlog.load(), session.kind())).then_some(member)
    }

    pub(crate) fn pin(&mut self, id: ShareId, member: SessionId, delivery: &Delivery) {
        /// From this number on, outdated pins are removed whenever their number reaches a power of two.
        const PRUNED_MIN: usize = 64;
        let Some((key, share)) = delivery.affinity().zip(self.data.shares.edit().get_mut(&id)) else { return };
        if !share.pins.contains_key(&key) && share.pins.len() >= PRUNED_MIN && share.pins.len().is_power_of_two() {
            let sessions = &self.data.sessions;
            let is_current = |member, last| sessions.get(&member).is_some_and(|session| holds_up_to(session, last));
            share.pins.retain(|_, (member, last)| is_current(*member, *last));
        }
        share.pins.insert(key, (member, delivery.payload));
    }

    /// Returns a member's message to its place in the group or queue that it came from.
    pub(crate) fn give_back(&mut self, delivery: Delivery, was_sent: bool) {
        let room = store::room(self, Quota::Stored);
        let origin =
            delivery.source().and_then(|source| Some((source, self.data.shares.edit().get_mut(&source.share)?)));
        let Some((source, share)) = origin else { return self.out.unused.push(delivery.payload) };
        let returned = match &*share.queue {
            None => delivery.with(source.qos, source.retain, &[]),
            Some(queue) => {
                let deliveries = delivery.deliveries().saturating_add(was_sent.into());
                let limit = queue.delivery_limit(self.data.account_policy.quorum_delivery_limit);
                if limit.is_some_and(|limit| u64::from(deliveries) > limit) {
                    return amqp::give_up(self, source.share, delivery, DeathReason::DeliveryLimit);
                }
                delivery.with_deliveries(deliveries)
            }
        };
        let before = share.backlog.load();
        share.backlog.insert_in_order(returned);
        // The message was on its way to a client, so the limit is that of an online queue.
        let kind = QueueKind { is_online: true, ..share.kind() };
        let dropped = room.trim(&mut share.backlog, before, kind);
        self.discard_shared(source.share, dropped, DiscardCause::QueueFull);
        self.changed_shares.insert(source.share);
    }

    /// Reduces the window of a lost connection to the exchanges that the client's next connection must resume.
    pub(crate) fn take_back(&mut self, id: SessionId, link: &Link, unsent: u64) {
        let Some(session) = self.data.sessions.get_mut(&id) else { return };
        let is_unsent = |slot: &Slot| slot.position >= unsent || link.must_bind(slot);
        let takes_back = |source: Source| self.data.shares.get(&source.share).is_some_and(Share::takes_back);
        let shared = session.window.extract(|slot| {
            slot.delivery.source().is_some_and(takes_back) && (slot.delivery.qos == QoS::AtLeastOnce || is_unsent(slot))
        });
        let mut shared: Vec<_> = shared.into_iter().map(|slot| (!is_unsent(&slot), slot.delivery)).collect();
        let waiting = session.backlog.extract(|delivery| delivery.source().is_some_and(takes_back));
        shared.extend(waiting.into_iter().map(|delivery| (false, delivery)));
        if !shared.is_empty() {
            self.out.tell(Effect::Notice(Notice::Returned(shared.len())));
        }
        for slot in session.window.extract(|slot| slot.position >= unsent).into_iter().rev() {
            session.backlog.insert(0, slot.delivery);
        }
        let sent_once = session.window.extract(|slot| slot.delivery.qos == QoS::AtMostOnce);
        self.out.unused.extend(sent_once.iter().map(|slot| slot.delivery.payload));
        for (was_sent, delivery) in shared.into_iter().rev() {
            self.give_back(delivery, was_sent);
        }
    }
}

/// Whether a session has a message that is at most as new as this one.
fn holds_up_to(session: &Session, last: PayloadId) -> bool {
    let oldest = session.in_flight().map(|(_, sent)| sent).chain(session.backlog.items().front()).next();
    oldest.is_some_and(|oldest| oldest.payload <= last)
}

/// Spreads the bits of a number. The result is part of the format.
fn mix(value: u64) -> u64 {
    const ODD_MULTIPLIER: u64 = 0x9E37_79B9_7F4A_7C15;
    let once = (value ^ value >> 32).wrapping_mul(ODD_MULTIPLIER);
    (once ^ once >> 29).wrapping_mul(ODD_MULTIPLIER)
}
