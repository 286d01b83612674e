//! A few deliveries as bytes. This form is never stored.
//!
//! Each delivery is a byte of flags, then variable-length numbers: its size, and how its payload and its expiry differ
//! from those of the previous one. Subscription Identifiers and a userid follow.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::amqp::Order;
use crate::collections::{Empty, Sparse, impl_empty};
use crate::queue::delivery::{Class, Extra};
use crate::{Delivery, PayloadId, QoS};

/// A change in the middle of a queue unpacks this many messages.
pub(super) const CHUNK_LEN: usize = 64;
/// The most bytes of a delivery without Subscription Identifiers.
const PLAIN_BYTES_MAX: usize = 26;

const QOS_MASK: u8 = 0b11;
const RETAIN: u8 = 1 << 2;
const FANOUT: u8 = 1 << 3;
const HAS_IDS: u8 = 1 << 4;
const HAS_EXTRA: u8 = 1 << 5;
const HAS_USERID: u8 = 1 << 6;

impl_empty!(VecDeque<Extra> = VecDeque::new());

#[derive(Clone, Default)]
pub(super) struct Chunk {
    bytes: Vec<u8>,
    /// The bytes before this belong to removed messages.
    start: u32,
    len: u8,
    /// The number of messages that were ever pushed. Like the next three fields, it includes the removed ones.
    pushed: u8,
    /// One bit for each class.
    classes: u8,
    pub(super) has_had_event: bool,
    /// An upper limit for the order of the messages.
    pub(super) newest: Order,
    before_first: Base,
    last: Base,
    /// The extras that hold more than Subscription Identifiers and a userid, in order.
    extras: Sparse<VecDeque<Extra>>,
}

/// The payload and the expiry that the next message is relative to.
#[derive(Clone, Copy, Default)]
struct Base([u64; 2]);

impl Base {
    fn of(delivery: &Delivery) -> Self {
        Self([delivery.payload.0, delivery.expires_at.cast_unsigned()])
    }
}

impl Chunk {
    /// Takes up to [`CHUNK_LEN`] messages.
    pub(super) fn of(all: impl IntoIterator<Item = Delivery>) -> Self {
        let mut all = all.into_iter().peekable();
        let base = all.peek().map(Base::of).unwrap_or_default();
        let mut chunk = Self { before_first: base, last: base, ..Self::default() };
        all.for_each(|delivery| chunk.push(delivery));
        chunk
    }

    pub(super) fn len(&self) -> usize {
        self.len.into()
    }

    pub(super) fn has_room(&self) -> bool {
        usize::from(self.pushed) < CHUNK_LEN
    }

    pub(super) fn may_have(&self, class: Class) -> bool {
        self.classes & 1 << class as u8 != 0
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = Delivery> + use<'_> {
        let mut bytes = &self.bytes[self.start as usize..];
        let mut base = self.before_first;
        let mut extras = self.extras.iter();
        std::iter::from_fn(move || read(&mut bytes, &mut base, || extras.next().cloned()))
    }

    pub(super) fn push(&mut self, delivery: Delivery) {
        if self.bytes.capacity() - self.bytes.len() < PLAIN_BYTES_MAX {
            // Doubling would waste up to half the memory of many short queues.
            self.bytes.reserve_exact(self.bytes.len() / 4 + PLAIN_BYTES_MAX);
        }
        self.len += 1;
        self.pushed += 1;
        self.classes |= 1 << delivery.class() as u8;
        self.has_had_event |= delivery.event().is_some();
        self.newest = self.newest.max(delivery.order());
        let base = Base::of(&delivery);
        self.bytes.push(flags(&delivery));
        put(&mut self.bytes, delivery.size.into());
        for (value, previous) in base.0.into_iter().zip(self.last.0) {
            put(&mut self.bytes, zigzag(value.wrapping_sub(previous)));
        }
        self.last = base;
        if let Some((ids, userid)) = delivery.extra.as_deref().and_then(Extra::packable) {
            put(&mut self.bytes, ids.len() as u64);
            ids.iter().for_each(|id| put(&mut self.bytes, (*id).into()));
            if let Some(userid) = userid {
                put(&mut self.bytes, userid.len() as u64);
                self.bytes.extend_from_slice(userid.as_bytes());
            }
        } else if let Some(extra) = delivery.extra {
            self.extras.push_back(*extra);
        }
        if !self.has_room() {
            self.bytes = self.bytes.as_slice().to_vec();
        }
    }

    pub(super) fn pop(&mut self) -> Option<Delivery> {
        let mut bytes = &self.bytes[self.start as usize..];
        let delivery = read(&mut bytes, &mut self.before_first, || self.extras.pop_front())?;
        self.start = (self.bytes.len() - bytes.len()) as u32;
        self.len -= 1;
        Some(delivery)
    }
}

fn flags(delivery: &Delivery) -> u8 {
    let retain = if delivery.retain { RETAIN } else { 0 };
    let fanout = if delivery.is_fanout { FANOUT } else { 0 };
    let extra = match delivery.extra.as_deref().map(Extra::packable) {
        None => 0,
        Some(Some((_, None))) => HAS_IDS,
        Some(Some(_)) => HAS_IDS | HAS_USERID,
        Some(None) => HAS_EXTRA,
    };
    delivery.qos as u8 | retain | fanout | extra
}

/// `None` at the end.
fn read(bytes: &mut &[u8], base: &mut Base, next_extra: impl FnOnce() -> Option<Extra>) -> Option<Delivery> {
    let flags = *bytes.split_off_first()?;
    let size = take(bytes) as u32;
    for value in &mut base.0 {
        *value = value.wrapping_add(unzigzag(take(bytes)));
    }
    let extra = match flags & (HAS_IDS | HAS_EXTRA) {
        0 => None,
        HAS_IDS => {
            let ids = (0..take(bytes)).map(|_| take(bytes) as u32).collect();
            Some(Extra::of(ids, (flags & HAS_USERID != 0).then(|| take_text(bytes))))
        }
        _ => next_extra(),
    };
    Some(Delivery {
        payload: PayloadId(base.0[0]),
        size,
        expires_at: base.0[1].cast_signed(),
        qos: match flags & QOS_MASK {
            0 => QoS::AtMostOnce,
            1 => QoS::AtLeastOnce,
            _ => QoS::ExactlyOnce,
        },
        retain: flags & RETAIN != 0,
        is_fanout: flags & FANOUT != 0,
        extra: extra.map(Box::new),
    })
}

/// Appends a variable-length number: seven bits in each byte, the lowest first.
fn put(bytes: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        bytes.push(value as u8 | 0x80);
        value >>= 7;
    }
    bytes.push(value as u8);
}

fn take(bytes: &mut &[u8]) -> u64 {
    let mut value = 0;
    let mut shift = 0;
    while let Some(byte) = bytes.split_off_first() {
        value |= u64::from(byte & 0x7F) << shift;
        shift += 7;
        if *byte < 0x80 {
            break;
        }
    }
    value
}

fn take_text(bytes: &mut &[u8]) -> Arc<str> {
    let len = take(bytes) as usize;
    String::from_utf8_lossy(bytes.split_off(..len).unwrap_or_default()).into()
}

/// Moves the sign to the lowest bit, so that a small negative difference is a small number too.
fn zigzag(difference: u64) -> u64 {
    difference << 1 ^ (difference.cast_signed() >> 63).cast_unsigned()
}

fn unzigzag(value: u64) -> u64 {
    value >> 1 ^ (value & 1).wrapping_neg()
}
