//! A delivery as a few numbers and a template.
//!
//! The numbers are the fields that change from one message to the next. The template has all the others, such as the
//! userid and the routing key. The messages of one user have equal templates, and share one.

use std::sync::Arc;

use crate::amqp::Order;
use crate::collections::Interned;
use crate::queue::delivery::{Class, Extra};
use crate::{Delivery, Millis, PayloadId, QoS};

// The positions of the numbers and the flags are part of the snapshot format. The first seven numbers change most often,
// and take one byte of a row's mask.
const SIZE: usize = 0;
const PAYLOAD: usize = 1;
const EXPIRES_AT: usize = 2;
/// The template's position in its chunk or its encoded queue, counted from 1. Only those set and read it.
pub(super) const TEMPLATE: usize = 3;
const EVENT_AT: usize = 4;
const EVENT_EXPIRES_AT: usize = 5;
const FLAGS: usize = 6;
const BODY_BYTES: usize = 7;
const DIED_AT: usize = 8;
/// No message has both a trail and a job.
const JOB_SERIAL: usize = DIED_AT;
const ANCHOR: usize = 9;
const OFFSET: usize = 10;
const NUMBERS: usize = 11;

const QOS_MASK: u64 = 0b11;
const RETAIN: u64 = 1 << 2;
const FANOUT: u64 = 1 << 3;
const IS_EVENT: u64 = 1 << 4;
const HAS_PLACE: u64 = 1 << 5;
/// The flags have the message's priority level from this bit on.
const LEVEL_SHIFT: u32 = 6;
const HAS_OWN_EXPIRY: u64 = 1 << (LEVEL_SHIFT + u8::BITS);

/// Everything that a search needs to know about a delivery.
#[derive(Clone, Copy, Default)]
pub(super) struct Numbers(pub(super) [u64; NUMBERS]);

pub(super) struct Row {
    pub(super) numbers: Numbers,
    /// A [`Delivery`] whose numbers are zero. `None` for a delivery that has only numbers.
    pub(super) template: Option<Interned>,
}

impl Numbers {
    pub(super) fn payload(&self) -> PayloadId {
        PayloadId(self.0[PAYLOAD])
    }

    pub(super) fn size(&self) -> u32 {
        self.0[SIZE] as u32
    }

    pub(super) fn expires_at(&self) -> Millis {
        self.0[EXPIRES_AT].cast_signed()
    }

    pub(super) fn is_event(&self) -> bool {
        self.has(IS_EVENT)
    }

    pub(super) fn class(&self) -> Class {
        Class::of(self.qos(), self.has(FANOUT))
    }

    pub(super) fn order(&self) -> Order {
        let place = self.has(HAS_PLACE).then_some((PayloadId(self.0[ANCHOR]), self.0[OFFSET] as u32));
        Order::new((self.0[FLAGS] >> LEVEL_SHIFT) as u8, place.unwrap_or((self.payload(), 0)))
    }

    /// The numbers that a search reads. [`Row::from`] adds the others.
    pub(super) fn of(delivery: &Delivery) -> Self {
        let flag = |is_set: bool, bit: u64| if is_set { bit } else { 0 };
        let place = delivery.own_place();
        let mut numbers = [0; NUMBERS];
        numbers[SIZE] = delivery.size.into();
        numbers[PAYLOAD] = delivery.payload.0;
        numbers[EXPIRES_AT] = delivery.expires_at.cast_unsigned();
        numbers[FLAGS] = delivery.qos as u64
            | flag(delivery.retain, RETAIN)
            | flag(delivery.is_fanout, FANOUT)
            | flag(delivery.event().is_some(), IS_EVENT)
            | flag(place.is_some(), HAS_PLACE)
            | flag(delivery.has_own_expiry, HAS_OWN_EXPIRY)
            | u64::from(delivery.level()) << LEVEL_SHIFT;
        Self(numbers).with_place(place.unwrap_or_default())
    }

    pub(super) fn to_delivery(mut self, template: Option<&Interned>) -> Delivery {
        let mut delivery = Delivery {
            payload: self.payload(),
            size: self.size(),
            expires_at: self.expires_at(),
            qos: self.qos(),
            retain: self.has(RETAIN),
            is_fanout: self.has(FANOUT),
            has_own_expiry: self.has(HAS_OWN_EXPIRY),
            extra: template.and_then(|template| template.decode::<Delivery>().extra),
        };
        if let Some(extra) = &mut delivery.extra {
            self.swap_with(extra);
        }
        delivery
    }

    pub(super) fn with_expiry(mut self, at: Millis) -> Self {
        self.0[EXPIRES_AT] = at.cast_unsigned();
        self
    }

    fn with_place(mut self, (anchor, offset): (PayloadId, u32)) -> Self {
        self.0[ANCHOR] = anchor.0;
        self.0[OFFSET] = offset.into();
        self
    }

    /// Exchanges the numbers of an event, a job and a trail with these. A second call undoes the first.
    fn swap_with(&mut self, extra: &mut Extra) {
        let mut swap = |at: usize, value: u64| std::mem::replace(&mut self.0[at], value);
        if let Some(event) = extra.event.as_mut().map(Arc::make_mut) {
            event.at = swap(EVENT_AT, event.at.cast_unsigned()).cast_signed();
            event.expires_at = swap(EVENT_EXPIRES_AT, event.expires_at.cast_unsigned()).cast_signed();
        }
        if let Some(job) = &mut extra.job {
            job.place = swap(ANCHOR, job.place);
            job.id.serial = swap(JOB_SERIAL, job.id.serial);
        }
        let Some(trail) = extra.trail.as_mut().map(Arc::make_mut) else { return };
        if let Some(bytes) = &mut trail.body_bytes {
            *bytes = swap(BODY_BYTES, (*bytes).into()) as u32;
        }
        if let Some(death) = trail.deaths.first_mut() {
            death.at = swap(DIED_AT, death.at.cast_unsigned()).cast_signed();
        }
        if let Some((anchor, offset)) = &mut trail.place {
            anchor.0 = swap(ANCHOR, anchor.0);
            *offset = swap(OFFSET, (*offset).into()) as u32;
        }
    }

    fn qos(&self) -> QoS {
        match self.0[FLAGS] & QOS_MASK {
            0 => QoS::AtMostOnce,
            1 => QoS::AtLeastOnce,
            _ => QoS::ExactlyOnce,
        }
    }

    fn has(&self, flag: u64) -> bool {
        self.0[FLAGS] & flag != 0
    }
}

impl Row {
    pub(super) fn to_delivery(&self) -> Delivery {
        self.numbers.to_delivery(self.template.as_ref())
    }
}

impl From<Delivery> for Row {
    fn from(delivery: Delivery) -> Self {
        // The swap must leave zeros in the template.
        let mut numbers = Numbers::of(&delivery).with_place(Default::default());
        let template = delivery.extra.map(|mut extra| {
            numbers.swap_with(&mut extra);
            Interned::new(&Delivery { extra: Some(extra), ..Delivery::default() })
        });
        Self { numbers, template }
    }
}
