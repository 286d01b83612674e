//! A few deliveries as bytes in memory.

use std::sync::Arc;

use super::differences::{read, remove_first, write};
use super::row::{Numbers, Row, TEMPLATE};
use super::sums::Neighbours;
use crate::amqp::Order;
use crate::collections::Interned;
use crate::queue::delivery::Class;
use crate::{Delivery, Millis};

/// A change in the middle of a queue unpacks this many messages.
pub(super) const CHUNK_LEN: usize = 64;
/// The bytes that a delivery takes at most, unless it is unusual.
const USUAL_BYTES_MAX: usize = 24;

/// The fields other than the body let a search pass the chunk without reading it. Only `len` leaves out the messages
/// that were popped.
#[derive(Clone)]
pub(super) struct Chunk {
    body: Arc<Body>,
    len: u8,
    /// One bit for each class.
    classes: u8,
    pub(super) has_had_event: bool,
    /// The highest order of the messages.
    pub(super) newest: Order,
    pub(super) earliest_expiry: Millis,
}

/// A snapshot shares the bodies that have not changed since it was taken.
#[derive(Clone, Default)]
struct Body {
    bytes: Vec<u8>,
    templates: Vec<Interned>,
    /// The numbers of the last message, while messages are being appended.
    last: Option<Box<Numbers>>,
}

impl Chunk {
    /// Takes up to [`CHUNK_LEN`] messages.
    pub(super) fn of(rows: impl IntoIterator<Item = Row>) -> Self {
        let mut chunk = Self {
            body: Arc::default(),
            len: 0,
            classes: 0,
            has_had_event: false,
            newest: Order::FIRST,
            earliest_expiry: Millis::MAX,
        };
        rows.into_iter().for_each(|row| chunk.push(row));
        chunk.shrink();
        chunk
    }

    pub(super) fn len(&self) -> usize {
        self.len.into()
    }

    pub(super) fn has_room(&self) -> bool {
        self.len().max(self.body.templates.len()) < CHUNK_LEN
    }

    pub(super) fn may_have(&self, class: Class) -> bool {
        self.classes & 1 << class as u8 != 0
    }

    pub(super) fn numbers(&self) -> impl Iterator<Item = Numbers> + use<'_> {
        let mut bytes = self.body.bytes.as_slice();
        let mut numbers = Numbers::default();
        std::iter::from_fn(move || read(&mut bytes, &mut numbers).map(|()| numbers))
    }

    pub(super) fn last(&self) -> Option<Numbers> {
        self.body.last.as_deref().copied().or_else(|| self.numbers().last())
    }

    pub(super) fn rows(&self) -> impl Iterator<Item = Row> + use<'_> {
        self.numbers().map(|numbers| Row { template: self.template(&numbers).cloned(), numbers })
    }

    /// The numbers must be from this chunk.
    pub(super) fn delivery(&self, numbers: Numbers) -> Delivery {
        numbers.to_delivery(self.template(&numbers))
    }

    pub(super) fn push(&mut self, Row { mut numbers, template }: Row) {
        let previous = self.last().unwrap_or_default();
        self.len += 1;
        self.classes |= 1 << numbers.class() as u8;
        self.has_had_event |= numbers.is_event();
        self.newest = self.newest.max(numbers.order());
        self.earliest_expiry = self.earliest_expiry.min(numbers.expires_at());
        let body = Arc::make_mut(&mut self.body);
        numbers.0[TEMPLATE] = template.map_or(0, |template| body.add_template(template) as u64 + 1);
        reserve(&mut body.bytes, USUAL_BYTES_MAX);
        write(&mut body.bytes, &previous, &numbers);
        **body.last.get_or_insert_default() = numbers;
        if !self.has_room() {
            self.shrink();
        }
    }

    pub(super) fn pop(&mut self) -> Option<Delivery> {
        let body = Arc::make_mut(&mut self.body);
        let first = remove_first(&mut body.bytes)?;
        if body.bytes.is_empty() {
            body.last = None;
        }
        self.len -= 1;
        Some(self.delivery(first))
    }

    /// Removes the message with this order from a sorted chunk. Also returns its neighbours within the chunk.
    pub(super) fn take(&mut self, order: Order) -> Option<(Delivery, Neighbours)> {
        let body = Arc::make_mut(&mut self.body);
        let mut rest = body.bytes.as_slice();
        let (mut before, mut start, mut taken) = (None, 0, Numbers::default());
        read(&mut rest, &mut taken)?;
        while taken.order() != order {
            before = Some(taken);
            start = body.bytes.len() - rest.len();
            read(&mut rest, &mut taken)?;
        }
        let mut next = taken;
        let behind = read(&mut rest, &mut next).map(|()| next);
        let end = body.bytes.len() - rest.len();
        let mut joint = Vec::with_capacity(2 * USUAL_BYTES_MAX);
        match &behind {
            Some(behind) => write(&mut joint, &before.unwrap_or_default(), behind),
            None => {
                body.last = None;
                self.newest = before.map_or(Order::FIRST, |before| before.order());
            }
        }
        body.bytes.splice(start..end, joint);
        self.len -= 1;
        if taken.expires_at() == self.earliest_expiry && self.earliest_expiry < Millis::MAX {
            self.earliest_expiry = self.numbers().map(|left| left.expires_at()).min().unwrap_or(Millis::MAX);
        }
        Some((self.delivery(taken), [before, behind]))
    }

    /// Frees the memory that only appending needs.
    fn shrink(&mut self) {
        let body = Arc::make_mut(&mut self.body);
        // An allocator may keep the whole block of a vector that shrinks in place.
        *body = Body { bytes: body.bytes.clone(), templates: body.templates.drain(..).collect(), last: None };
    }

    fn template(&self, numbers: &Numbers) -> Option<&Interned> {
        self.body.templates.get((numbers.0[TEMPLATE] as usize).checked_sub(1)?)
    }
}

impl Body {
    /// Returns its position.
    fn add_template(&mut self, template: Interned) -> usize {
        self.templates.iter().position(|known| known.is_same(&template)).unwrap_or_else(|| {
            reserve(&mut self.templates, 1);
            self.templates.push(template);
            self.templates.len() - 1
        })
    }
}

/// Grows a vector by a quarter. Doubling would waste up to half the memory of many short queues.
fn reserve<T>(all: &mut Vec<T>, additional: usize) {
    if all.capacity() - all.len() < additional {
        all.reserve_exact(all.len() / 4 + additional);
    }
}
