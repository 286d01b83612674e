//! Open QoS 1 and QoS 2 exchanges in both directions (§4.3, §4.9).
//!
//! A collection is freed when it becomes empty, so that an idle connection holds no memory.

use std::collections::{BTreeSet, VecDeque};
use std::num::NonZeroU16;

use crate::wire::Version;
use crate::{Event, Publish, QoS, Violation, code};

/// Exchanges that the client started.
#[derive(Default)]
pub(crate) struct Inbound {
    /// QoS 1 messages without a PUBACK.
    unacknowledged: usize,
    /// QoS 2 messages without a PUBREL.
    unreleased: BTreeSet<NonZeroU16>,
}

impl Inbound {
    pub(crate) fn admit(
        &mut self,
        message: Box<Publish>,
        version: Version,
        max: NonZeroU16,
    ) -> Result<Event, Violation> {
        let Some(packet_id) = message.packet_id else { return Ok(Event::Publish(message)) };
        let exactly_once = message.qos == QoS::ExactlyOnce;
        if exactly_once && self.unreleased.contains(&packet_id) {
            return Ok(Event::DuplicatePublish(packet_id));
        }
        // An MQTT 3 client is not told the limit, so for MQTT 3 it applies only to QoS 2, whose identifiers must be
        // stored.
        let open = match version {
            Version::V5 => self.unacknowledged + self.unreleased.len(),
            _ if exactly_once => self.unreleased.len(),
            _ => 0,
        };
        if open >= usize::from(max.get()) {
            return Err(Violation::new(code::RECEIVE_MAXIMUM_EXCEEDED, "too many messages in flight"));
        }
        if exactly_once {
            self.unreleased.insert(packet_id);
        } else {
            self.unacknowledged += 1;
        }
        Ok(Event::Publish(message))
    }

    /// Ends one QoS 1 exchange.
    pub fn acknowledge(&mut self) {
        self.unacknowledged = self.unacknowledged.saturating_sub(1);
    }

    /// Ends a QoS 2 exchange and returns whether it was open.
    pub fn release(&mut self, packet_id: NonZeroU16) -> bool {
        let known = self.unreleased.remove(&packet_id);
        if self.unreleased.is_empty() {
            self.unreleased.clear();
        }
        known
    }
}

/// The next packet of an outbound exchange.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Awaiting {
    Puback,
    Pubrec,
    Pubrel,
    Pubcomp,
}

/// Exchanges that the server started, in the cyclic order of their identifiers. They mostly begin and end in that order.
#[derive(Default)]
pub struct Outbound(VecDeque<(NonZeroU16, Awaiting)>);

const WRONG_ACK: Violation = Violation::protocol("acknowledgement does not match the open exchange");

impl Outbound {
    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn set(&mut self, packet_id: NonZeroU16, next: Awaiting) {
        match self.position(packet_id) {
            Ok(at) => self.0[at].1 = next,
            Err(at) => self.0.insert(at, (packet_id, next)),
        }
    }

    /// Records a successful PUBREC. MQTT 3 clients may repeat it while they wait for PUBREL.
    pub fn received(&mut self, packet_id: NonZeroU16) -> Result<(), Violation> {
        match self.get_mut(packet_id) {
            Some(Awaiting::Puback) => return Err(WRONG_ACK),
            Some(next @ Awaiting::Pubrec) => *next = Awaiting::Pubrel,
            Some(Awaiting::Pubrel | Awaiting::Pubcomp) | None => {}
        }
        Ok(())
    }

    /// Records a PUBREL for an exchange that awaits one.
    pub(crate) fn released(&mut self, packet_id: NonZeroU16) {
        if let Some(next @ Awaiting::Pubrel) = self.get_mut(packet_id) {
            *next = Awaiting::Pubcomp;
        }
    }

    pub(crate) fn awaits_pubcomp(&self, packet_id: NonZeroU16) -> bool {
        self.position(packet_id).is_ok_and(|at| self.0[at].1 == Awaiting::Pubcomp)
    }

    /// Ends an exchange with `packet`.
    pub fn finish(&mut self, packet_id: NonZeroU16, packet: Awaiting) -> Result<(), Violation> {
        let Ok(at) = self.position(packet_id) else { return Ok(()) };
        if self.0[at].1 != packet {
            return Err(WRONG_ACK);
        }
        self.0.remove(at);
        if self.0.is_empty() {
            self.0 = VecDeque::new();
        }
        Ok(())
    }

    fn position(&self, packet_id: NonZeroU16) -> Result<usize, usize> {
        let Some(((first, _), (last, _))) = self.0.front().zip(self.0.back()) else { return Err(0) };
        let distance = |id: NonZeroU16| id.get().wrapping_sub(first.get());
        let wanted = distance(packet_id);
        if wanted > distance(*last) {
            Err(self.0.len())
        } else if self.0.get(wanted.into()).is_some_and(|(id, _)| *id == packet_id) {
            Ok(wanted.into())
        } else {
            self.0.binary_search_by_key(&wanted, |(id, _)| distance(*id))
        }
    }

    fn get_mut(&mut self, packet_id: NonZeroU16) -> Option<&mut Awaiting> {
        self.position(packet_id).ok().map(|at| &mut self.0[at].1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exchanges_are_found_in_any_order_and_across_the_wrap_of_the_identifiers() {
        let ids: Vec<_> = [65_534, 65_535, 1, 2, 3, 40_000, 40_001].into_iter().filter_map(NonZeroU16::new).collect();
        let (mut outbound, mut open) = (Outbound::default(), BTreeSet::new());
        for step in 0..5000_usize {
            let id = ids[step * step % 1009 % ids.len()];
            if open.insert(id) {
                outbound.set(id, Awaiting::Puback);
            } else {
                assert!(open.remove(&id) && outbound.finish(id, Awaiting::Puback).is_ok());
            }
            assert!(ids.iter().all(|id| outbound.position(*id).is_ok() == open.contains(id)));
        }
    }
}
