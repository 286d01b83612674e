//! The direct messages of one connection: those that wait, and those in flight. No I/O and no clock.

mod cursors;

use std::cell::LazyCell;
use std::collections::{BTreeMap, VecDeque};
use std::num::NonZeroU16;
use std::sync::Arc;
use std::time::Duration;

use ciqadamq_session_state::{Millis, PACKET_IDS};
use rmqtt::types::{HashMap, QoS};

use self::cursors::Cursors;
use crate::base::mailbox::retained::Cursor;
use crate::base::message::{Delivery, Message};

/// The number of messages that a loop over a whole queue handles before it lets other tasks run.
pub(crate) const BATCH: usize = 32;
/// An empty collection keeps its memory if its capacity is at most this.
const IDLE_CAPACITY: usize = 8;
/// The number of messages that are sampled to estimate a queue's memory.
const SAMPLES: usize = 16;
/// The number of Packet Identifiers for direct messages. They lie above the range that the log uses.
const DIRECT_IDS: u16 = u16::MAX - PACKET_IDS;

/// A queue is full when it has reached both limits.
#[derive(Clone, Copy)]
pub(crate) struct Limit {
    pub(crate) messages: usize,
    pub(crate) bytes: usize,
}

/// A QoS 1 or 2 message that was sent and whose exchange is not complete.
pub(crate) struct InFlight {
    /// A direct message is never sent again, so it is kept only for the hooks. The box keeps the table small.
    pub(crate) delivery: Option<Box<Delivery>>,
    size: u32,
    qos: QoS,
    /// The client has sent PUBREC.
    pub(crate) is_received: bool,
}

/// A PUBLISH to write.
pub(crate) struct Outbound {
    pub(crate) delivery: Delivery,
    pub(crate) packet_id: Option<NonZeroU16>,
    pub(crate) dup: bool,
}

/// Limits on what the connection can send now.
#[derive(Clone, Copy)]
pub(crate) struct Window {
    /// How many more QoS 1 and 2 messages may be in flight.
    pub(crate) quota: usize,
    /// No new message is sent while more bytes than this are in flight.
    pub(crate) bytes_max: usize,
    /// Whether to keep the messages in flight, because a hook needs them.
    pub(crate) keeps_sent: bool,
}

/// The end of the queue at an earlier moment.
#[derive(Clone, Copy)]
pub(crate) struct Mark(u64);

#[derive(Default)]
pub(crate) struct Queue {
    waiting: VecDeque<Delivery>,
    waiting_bytes: usize,
    /// How many messages at the front are known not to be QoS 0 (first) and not to be broadcasts (second). The search
    /// for a message to drop resumes there.
    searched: [usize; 2],
    in_flight: HashMap<NonZeroU16, InFlight>,
    in_flight_bytes: usize,
    /// The part of `in_flight_bytes` whose messages are kept in memory.
    kept_bytes: usize,
    /// `None` while there is no cursor, which saves memory for most connections.
    cursors: Option<Box<Cursors>>,
    pushed: u64,
    /// The offset of the next Packet Identifier. It wraps at [`DIRECT_IDS`].
    next_id: u16,
}

impl Queue {
    pub(crate) fn front(&self) -> Option<&Delivery> {
        self.waiting.front()
    }

    /// Whether a message or a cursor waits.
    pub(crate) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty() || self.has_cursor()
    }

    pub(crate) fn has_cursor(&self) -> bool {
        self.cursors.is_some()
    }

    /// The number of messages that wait, and the number in flight.
    pub(crate) fn counts(&self) -> (usize, usize) {
        (self.waiting.len(), self.in_flight.len())
    }

    /// The size of the messages and cursors that the queue holds.
    pub(crate) fn bytes(&self) -> usize {
        self.waiting_bytes + self.kept_bytes + self.cursor_bytes()
    }

    /// Estimates the queue's memory. The size of a message is divided among the queues that hold it.
    pub(crate) fn memory_bytes(&self) -> usize {
        let waiting = self.waiting.iter().step_by(self.waiting.len() / SAMPLES + 1);
        let in_flight = self.in_flight.values().take(SAMPLES).filter_map(|sent| sent.delivery.as_deref());
        let entries = (self.waiting.len() + self.in_flight.len()) * size_of::<Delivery>();
        entries + own_share(self.waiting_bytes, waiting) + own_share(self.kept_bytes, in_flight) + self.cursor_bytes()
    }

    pub(crate) fn is_full(&self, limit: Limit) -> bool {
        self.waiting.len() >= limit.messages && self.waiting_bytes >= limit.bytes
    }

    /// Appends a message, and returns what was dropped, which may include that message.
    ///
    /// A full queue refuses QoS 0. Otherwise it drops QoS 0 first, then messages under the fan-out prefixes, and then its
    /// oldest. A queue can be over its limit, because the limit varies. It then keeps its size and does not grow.
    pub(crate) fn push(&mut self, delivery: Delivery, limit: Limit, is_fanout: impl Fn(&str) -> bool) -> Vec<Delivery> {
        let mut dropped = Vec::new();
        let mut freed = 0;
        while freed < delivery.size && self.is_full(limit) && !self.waiting.is_empty() {
            let Some(older) = self.victim_for(&delivery, &is_fanout).and_then(|at| self.remove_waiting(at)) else {
                dropped.push(delivery);
                return dropped;
            };
            freed = freed.saturating_add(older.size);
            dropped.push(older);
        }
        self.append(delivery);
        dropped
    }

    /// The position of the message to drop in favour of `new`. `None` if `new` itself must be dropped.
    fn victim_for(&mut self, new: &Delivery, is_fanout: impl Fn(&str) -> bool) -> Option<usize> {
        if new.qos == QoS::AtMostOnce {
            return None;
        }
        let is_broadcast = |delivery: &Delivery| is_fanout(&delivery.message.publish.topic);
        let [at_most_once, fanout] = &mut self.searched;
        *at_most_once += self.waiting.range(*at_most_once..).take_while(|queued| queued.qos != QoS::AtMostOnce).count();
        if *at_most_once < self.waiting.len() {
            return Some(*at_most_once);
        }
        *fanout += self.waiting.range(*fanout..).take_while(|queued| !is_broadcast(queued)).count();
        if *fanout < self.waiting.len() { Some(*fanout) } else { (!is_broadcast(new)).then_some(0) }
    }

    /// Appends a message regardless of the limit.
    pub(crate) fn append(&mut self, delivery: Delivery) {
        self.pushed += 1;
        self.waiting_bytes += delivery.size as usize;
        self.waiting.push_back(delivery);
    }

    pub(crate) fn newest_first(&self) -> impl DoubleEndedIterator<Item = &Delivery> {
        self.waiting.iter().rev()
    }

    pub(crate) fn mark(&self) -> Mark {
        Mark(self.pushed)
    }

    /// Inserts messages ahead of all that were appended since `mark`, regardless of the limit, and moves the mark past
    /// the inserted messages.
    ///
    /// If a Retained Message is also among the appended messages, it is inserted after that copy instead. Older values
    /// of its topic may precede that copy, and the client must not get them after the latest value.
    pub(crate) fn insert(&mut self, mark: &mut Mark, deliveries: Vec<Delivery>) {
        let later = self.waiting.split_off(self.position(*mark));
        self.searched = [0; 2];
        let live = later.iter().enumerate().filter_map(|(at, delivery)| Some((retained_value(delivery)?, at)));
        let live: HashMap<_, _> = live.collect();
        let mut following: BTreeMap<usize, Vec<Delivery>> = BTreeMap::new();
        for delivery in deliveries {
            match retained_value(&delivery).and_then(|value| live.get(&value).copied()) {
                Some(at) => following.entry(at).or_default().push(delivery),
                None => {
                    mark.0 += 1;
                    self.append(delivery);
                }
            }
        }
        for (at, delivery) in later.into_iter().enumerate() {
            self.waiting.push_back(delivery);
            following.remove(&at).into_iter().flatten().for_each(|delivery| self.append(delivery));
        }
    }

    /// Inserts a cursor where [`insert`](Self::insert) would put its messages. Returns `false` if the cursors alone
    /// have reached the limit.
    pub(crate) fn insert_cursor(&mut self, mark: Mark, mut cursor: Cursor, limit: Limit) -> bool {
        if self.cursors.as_ref().is_some_and(|all| all.len() >= limit.messages && all.bytes() >= limit.bytes) {
            return false;
        }
        let at = self.position(mark);
        cursor.skip_topics(self.waiting.range(at..).filter_map(retained_value).map(|(topic, _)| topic));
        self.cursors.get_or_insert_default().push(at, cursor);
        true
    }

    /// Whether [`take_cursor`](Self::take_cursor) would return a cursor.
    pub(crate) fn can_read_cursor(&self, window: Window) -> bool {
        self.due_cursor().is_some_and(|cursor| self.fits(window, cursor.qos()))
    }

    /// Removes the cursor whose messages are next. Call [`put_page`](Self::put_page) before the next `pop`.
    pub(crate) fn take_cursor(&mut self, window: Window) -> Option<Cursor> {
        let cursor = self.can_read_cursor(window).then(|| self.cursors.as_mut()?.pop())?;
        self.cursors.take_if(|all| all.len() == 0);
        cursor
    }

    /// Puts a cursor's messages at the front, followed by the cursor if it has more.
    pub(crate) fn put_page(&mut self, page: Vec<Delivery>, rest: Option<Cursor>) {
        if let Some(cursor) = rest {
            self.cursors.get_or_insert_default().push_front(cursor);
        }
        if let Some(cursors) = &mut self.cursors {
            cursors.note_prepended(page.len());
        }
        self.searched = [0; 2];
        for delivery in page.into_iter().rev() {
            self.waiting_bytes += delivery.size as usize;
            self.waiting.push_front(delivery);
        }
    }

    /// Whether [`pop`](Self::pop) has work to do.
    pub(crate) fn can_pop(&self, window: Window) -> bool {
        self.waiting.front().is_some_and(|next| self.fits(window, next.qos)) && self.due_cursor().is_none()
    }

    /// The next message to write. At QoS 1 and 2 it is in flight from now on.
    pub(crate) fn pop(&mut self, window: Window) -> Option<Outbound> {
        let delivery = self.can_pop(window).then(|| self.remove_waiting(0))??;
        Some(self.begin(delivery, |delivery| window.keeps_sent.then(|| delivery.clone())))
    }

    /// Puts a message in flight for which the window has room. `keep` returns what the hooks will need of it.
    pub(crate) fn begin(&mut self, delivery: Delivery, keep: impl FnOnce(&Delivery) -> Option<Delivery>) -> Outbound {
        let packet_id = (delivery.qos != QoS::AtMostOnce).then(|| self.free_id());
        if let Some(id) = packet_id {
            self.in_flight_bytes += delivery.size as usize;
            let kept = keep(&delivery).map(Box::new);
            let sent = InFlight { delivery: kept, size: delivery.size, qos: delivery.qos, is_received: false };
            self.kept_bytes += sent.kept_bytes();
            self.in_flight.insert(id, sent);
        }
        Outbound { delivery, packet_id, dup: false }
    }

    pub(crate) fn get_mut(&mut self, id: NonZeroU16) -> Option<&mut InFlight> {
        self.in_flight.get_mut(&id)
    }

    /// Removes a message in flight, because its QoS 1 or 2 exchange has ended.
    pub(crate) fn settle(&mut self, id: NonZeroU16) -> Option<InFlight> {
        let sent = self.in_flight.remove(&id)?;
        self.in_flight_bytes -= sent.size as usize;
        self.kept_bytes -= sent.kept_bytes();
        if self.in_flight.is_empty() && self.in_flight.capacity() > IDLE_CAPACITY {
            self.in_flight.shrink_to_fit();
        }
        Some(sent)
    }

    /// Removes the waiting messages that have expired.
    pub(crate) fn expire(&mut self, now: Millis) -> Vec<Delivery> {
        let is_expired = |delivery: &Delivery| delivery.expires_at <= now;
        if !self.waiting.iter().any(is_expired) {
            return Vec::new();
        }
        if let Some(cursors) = &mut self.cursors {
            let positions = self.waiting.iter().enumerate().rev().filter(|(_, delivery)| is_expired(delivery));
            positions.for_each(|(at, _)| cursors.note_removed(at));
        }
        let (expired, rest): (Vec<_>, Vec<_>) = self.waiting.drain(..).partition(is_expired);
        self.waiting = rest.into();
        self.searched = [0; 2];
        self.waiting_bytes -= expired.iter().map(|delivery| delivery.size as usize).sum::<usize>();
        expired
    }

    /// Removes all waiting messages and cursors.
    pub(crate) fn purge(&mut self) -> Vec<Delivery> {
        self.cursors = None;
        self.expire(Millis::MAX)
    }

    /// Removes everything. A message in flight that was not kept is returned as an empty message.
    pub(crate) fn drain(&mut self) -> Vec<Delivery> {
        (self.waiting_bytes, self.in_flight_bytes, self.kept_bytes) = (0, 0, 0);
        self.searched = [0; 2];
        self.cursors = None;
        let empty = LazyCell::new(|| Arc::new(Message::placeholder()).delivery(Duration::ZERO));
        let stand_in = |qos| Delivery { qos, ..Delivery::clone(&empty) };
        let sent =
            self.in_flight.drain().map(|(_, sent)| sent.delivery.map_or_else(|| stand_in(sent.qos), |kept| *kept));
        sent.chain(self.waiting.drain(..)).collect()
    }

    /// The number of waiting messages that precede whatever is inserted at a mark.
    fn position(&self, mark: Mark) -> usize {
        let before_mark = self.waiting.len().saturating_sub((self.pushed - mark.0) as usize);
        before_mark.max(self.cursors.as_ref().map_or(0, |cursors| cursors.last_position()))
    }

    fn due_cursor(&self) -> Option<&Cursor> {
        self.cursors.as_ref()?.due()
    }

    fn cursor_bytes(&self) -> usize {
        self.cursors.as_ref().map_or(0, |cursors| cursors.bytes())
    }

    fn fits(&self, window: Window, qos: QoS) -> bool {
        let has_room =
            self.in_flight.len() < DIRECT_IDS.into() && window.quota > 0 && self.in_flight_bytes <= window.bytes_max;
        qos == QoS::AtMostOnce || has_room
    }

    fn remove_waiting(&mut self, at: usize) -> Option<Delivery> {
        let delivery = self.waiting.remove(at)?;
        if let Some(cursors) = &mut self.cursors {
            cursors.note_removed(at);
        }
        self.searched = self.searched.map(|searched| searched - usize::from(at < searched));
        self.waiting_bytes -= delivery.size as usize;
        if self.waiting.is_empty() && self.waiting.capacity() > IDLE_CAPACITY {
            self.waiting = VecDeque::new();
        }
        Some(delivery)
    }

    /// Finds an unused Packet Identifier. The loop ends because [`can_pop`](Self::can_pop) has checked that there is
    /// one.
    fn free_id(&mut self) -> NonZeroU16 {
        loop {
            let id = NonZeroU16::MIN.saturating_add(PACKET_IDS + self.next_id);
            self.next_id = (self.next_id + 1) % DIRECT_IDS;
            if !self.in_flight.contains_key(&id) {
                return id;
            }
        }
    }
}

impl InFlight {
    fn kept_bytes(&self) -> usize {
        self.delivery.as_ref().map_or(0, |kept| kept.size as usize)
    }
}

/// Estimates one queue's share of `bytes`, assuming that its messages are shared as widely as these samples.
fn own_share<'a>(bytes: usize, samples: impl Iterator<Item = &'a Delivery>) -> usize {
    let mut sampled: f64 = 0.0;
    let mut own: f64 = 0.0;
    for delivery in samples {
        sampled += f64::from(delivery.size);
        let of_message = (delivery.size as usize).saturating_sub(delivery.message.bytes_of_other_copies());
        own += of_message as f64 / Arc::strong_count(&delivery.message) as f64;
    }
    (bytes as f64 * own / sampled.max(1.0)) as usize
}

/// The topic and payload of a message that was published with the RETAIN flag.
fn retained_value(delivery: &Delivery) -> Option<(&str, &[u8])> {
    let publish = &delivery.message.publish;
    publish.retain.then(|| (&*publish.topic, &*publish.payload))
}

#[cfg(test)]
mod tests;
