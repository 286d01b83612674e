//! The messages of one session: those that wait, and those in flight. No I/O and no clock.

use std::collections::VecDeque;
use std::num::NonZeroU16;

use ciqadamq_session_store::{Millis, PACKET_IDS, packet_id};
use rmqtt::types::{HashMap, QoS};

use crate::message::Delivery;

/// Entries for which an empty collection keeps its memory.
const IDLE_CAPACITY: usize = 8;
/// Well below the number of the store's Packet Identifiers, so that none is reused before the end of its last exchange
/// has been written.
pub(crate) const STORED_IN_FLIGHT_MAX: usize = 32_768;

/// A queue is full when it has reached both limits.
#[derive(Clone, Copy)]
pub(crate) struct Limit {
    pub(crate) messages: usize,
    pub(crate) bytes: usize,
}

/// A QoS 1 or 2 message that was sent and whose exchange is not complete.
pub(crate) struct InFlight {
    pub(crate) delivery: Delivery,
    /// The client has sent PUBREC.
    pub(crate) is_received: bool,
    order: u64,
}

/// A PUBLISH to write.
pub(crate) struct Outbound {
    pub(crate) delivery: Delivery,
    pub(crate) packet_id: Option<NonZeroU16>,
    pub(crate) dup: bool,
}

/// What the connection can take.
#[derive(Clone, Copy)]
pub(crate) struct Window {
    /// Further QoS 1 and 2 messages.
    pub(crate) quota: usize,
    /// No new message is sent while more bytes than this are in flight.
    pub(crate) bytes_max: usize,
}

/// The end of the queue at an earlier moment.
#[derive(Clone, Copy)]
pub(crate) struct Mark(u64);

#[derive(Default)]
pub(crate) struct Queue {
    waiting: VecDeque<Delivery>,
    waiting_bytes: usize,
    in_flight: HashMap<NonZeroU16, InFlight>,
    in_flight_bytes: usize,
    /// Messages in flight that the current connection has yet to send again, oldest first.
    resend: VecDeque<NonZeroU16>,
    pushed: u64,
    sent: u64,
    /// Packet Identifiers up to this one belong to the store.
    reserved_ids: u16,
    last_id: u16,
}

impl Queue {
    pub(crate) fn new(is_stored: bool) -> Self {
        let reserved_ids = if is_stored { PACKET_IDS as u16 } else { 0 };
        Self { reserved_ids, last_id: reserved_ids, ..Self::default() }
    }

    /// The number of messages that wait, and the number in flight.
    pub(crate) fn counts(&self) -> (usize, usize) {
        (self.waiting.len(), self.in_flight.len())
    }

    pub(crate) fn is_full(&self, limit: Limit) -> bool {
        self.waiting.len() >= limit.messages && self.waiting_bytes >= limit.bytes
    }

    /// Appends a message, and returns what was dropped: a full queue refuses QoS 0, and otherwise drops its oldest.
    ///
    /// A queue can be over its limit, because the limit varies. It then keeps its size and does not grow.
    pub(crate) fn push(&mut self, delivery: Delivery, limit: Limit) -> Vec<Delivery> {
        if self.is_full(limit) && delivery.qos == QoS::AtMostOnce {
            return vec![delivery];
        }
        let (mut dropped, mut freed) = (Vec::new(), 0);
        while freed < delivery.size
            && self.is_full(limit)
            && let Some(oldest) = self.pop_waiting()
        {
            freed = freed.saturating_add(oldest.size);
            dropped.push(oldest);
        }
        self.append(delivery);
        dropped
    }

    /// Appends a message regardless of the limit.
    pub(crate) fn append(&mut self, delivery: Delivery) {
        self.pushed += 1;
        self.waiting_bytes += delivery.size as usize;
        self.waiting.push_back(delivery);
    }

    pub(crate) fn newest_first(&self) -> impl Iterator<Item = &Delivery> {
        self.waiting.iter().rev()
    }

    pub(crate) fn mark(&self) -> Mark {
        Mark(self.pushed)
    }

    /// Inserts messages ahead of all that were appended since `mark`, regardless of the limit.
    pub(crate) fn insert(&mut self, mark: Mark, deliveries: Vec<Delivery>) {
        let at = self.waiting.len().saturating_sub((self.pushed - mark.0) as usize);
        let mut later = self.waiting.split_off(at);
        deliveries.into_iter().for_each(|delivery| self.append(delivery));
        self.waiting.append(&mut later);
    }

    /// Whether [`pop`](Self::pop) has work to do.
    pub(crate) fn can_pop(&self, window: Window) -> bool {
        if !self.resend.is_empty() {
            return window.quota > 0;
        }
        self.waiting.front().is_some_and(|next| {
            let has_id = match next.seq {
                Some(seq) => {
                    self.in_flight.len() < STORED_IN_FLIGHT_MAX && !self.in_flight.contains_key(&stored_id(seq))
                }
                None => self.in_flight.len() < usize::from(u16::MAX - self.reserved_ids),
            };
            next.qos == QoS::AtMostOnce || has_id && window.quota > 0 && self.in_flight_bytes <= window.bytes_max
        })
    }

    /// The next message to write. At QoS 1 and 2 it is in flight from now on.
    pub(crate) fn pop(&mut self, window: Window) -> Option<Outbound> {
        while self.can_pop(window) {
            let Some(id) = self.resend.pop_front() else { return self.send_next() };
            // The client may have acknowledged it before it was sent again.
            if let Some(sent) = self.in_flight.get(&id).filter(|sent| !sent.is_received) {
                return Some(Outbound { delivery: sent.delivery.clone(), packet_id: Some(id), dup: true });
            }
        }
        None
    }

    /// Records a message as in flight.
    pub(crate) fn track(&mut self, id: NonZeroU16, delivery: Delivery, is_received: bool) {
        self.sent += 1;
        self.in_flight_bytes += delivery.size as usize;
        self.in_flight.insert(id, InFlight { delivery, is_received, order: self.sent });
    }

    pub(crate) fn get_mut(&mut self, id: NonZeroU16) -> Option<&mut InFlight> {
        self.in_flight.get_mut(&id)
    }

    /// Ends an exchange.
    pub(crate) fn settle(&mut self, id: NonZeroU16) -> Option<Delivery> {
        let InFlight { delivery, .. } = self.in_flight.remove(&id)?;
        self.in_flight_bytes -= delivery.size as usize;
        if self.in_flight.is_empty() && self.in_flight.capacity() > IDLE_CAPACITY {
            self.in_flight.shrink_to_fit();
        }
        Some(delivery)
    }

    /// The messages in flight, in the order in which they were first sent.
    pub(crate) fn in_flight(&self) -> Vec<(NonZeroU16, &InFlight)> {
        let mut all: Vec<_> = self.in_flight.iter().map(|(id, sent)| (*id, sent)).collect();
        all.sort_unstable_by_key(|(_, sent)| sent.order);
        all
    }

    /// Prepares for a new connection (MQTT-4.4.0-1). Returns the exchanges that need a PUBREL.
    pub(crate) fn resume(&mut self) -> Vec<NonZeroU16> {
        let all = self.in_flight();
        let ids = |is_received: bool| -> Vec<NonZeroU16> {
            all.iter().filter(|(_, sent)| sent.is_received == is_received).map(|(id, _)| *id).collect()
        };
        let releases = ids(true);
        self.resend = ids(false).into();
        releases
    }

    /// Removes the oldest waiting messages until `len` are left.
    pub(crate) fn truncate(&mut self, len: usize) -> Vec<Delivery> {
        (len..self.waiting.len()).filter_map(|_| self.pop_waiting()).collect()
    }

    /// Removes the waiting messages that have expired.
    pub(crate) fn expire(&mut self, now: Millis) -> Vec<Delivery> {
        let is_expired = |delivery: &Delivery| delivery.expires_at <= now;
        if !self.waiting.iter().any(is_expired) {
            return Vec::new();
        }
        let (expired, rest): (Vec<_>, Vec<_>) = self.waiting.drain(..).partition(is_expired);
        self.waiting = rest.into();
        self.waiting_bytes -= expired.iter().map(|delivery| delivery.size as usize).sum::<usize>();
        expired
    }

    /// Removes everything, oldest first. A QoS 2 message that was sent leaves its group (MQTT-4.8.2-5).
    pub(crate) fn drain(&mut self) -> Vec<Delivery> {
        let ids: Vec<NonZeroU16> = self.in_flight().into_iter().map(|(id, _)| id).collect();
        let mut all: Vec<Delivery> = ids.into_iter().filter_map(|id| self.settle(id)).collect();
        all.iter_mut().filter(|sent| sent.qos == QoS::ExactlyOnce).for_each(|sent| sent.share = None);
        all.extend(self.truncate(0));
        all
    }

    fn send_next(&mut self) -> Option<Outbound> {
        let delivery = self.pop_waiting()?;
        let packet_id =
            (delivery.qos != QoS::AtMostOnce).then(|| delivery.seq.map_or_else(|| self.free_id(), stored_id));
        if let Some(id) = packet_id {
            self.track(id, delivery.clone(), false);
        }
        Some(Outbound { delivery, packet_id, dup: false })
    }

    fn pop_waiting(&mut self) -> Option<Delivery> {
        let delivery = self.waiting.pop_front()?;
        self.waiting_bytes -= delivery.size as usize;
        if self.waiting.is_empty() && self.waiting.capacity() > IDLE_CAPACITY {
            self.waiting = VecDeque::new();
        }
        Some(delivery)
    }

    /// [`can_pop`](Self::can_pop) has checked that there is one.
    fn free_id(&mut self) -> NonZeroU16 {
        loop {
            self.last_id = self.last_id.checked_add(1).unwrap_or(self.reserved_ids + 1);
            if let Some(id) = NonZeroU16::new(self.last_id).filter(|id| !self.in_flight.contains_key(id)) {
                return id;
            }
        }
    }
}

/// The Packet Identifier of a stored message.
pub(crate) fn stored_id(seq: u64) -> NonZeroU16 {
    // The store counts from 1.
    NonZeroU16::new(packet_id(seq)).unwrap_or(NonZeroU16::MIN)
}

#[cfg(test)]
mod tests;
