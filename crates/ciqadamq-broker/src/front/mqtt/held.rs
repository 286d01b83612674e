//! The packets of a client whose PUBLISH waits for its user's turn, or for the end of a memory alarm.
//!
//! The connection keeps reading and sending meanwhile. Acknowledgements and PINGREQ pass, and the other packets keep
//! their order behind that PUBLISH.

use std::collections::VecDeque;
use std::num::NonZeroU16;

use ciqadamq_protocol::Event;
use tokio::time::Instant;

use crate::base::close::Close;

/// Reading pauses at either limit.
const PACKETS_MAX: usize = 256;
const BYTES_MAX: usize = 256 * 1024;

/// What a PUBLISH waits for.
pub(super) enum Wait {
    /// The end of the memory alarm. The packet then asks for its turn.
    Memory,
    Turn(Instant),
}

#[derive(Default)]
pub(super) struct Held {
    packets: VecDeque<Event>,
    bytes: usize,
    /// When the first packet may go on. `None` if it has not asked for a turn yet.
    pub(super) turn: Option<Instant>,
    /// Whether the first packet waits for the end of a memory alarm.
    awaits_memory: bool,
    /// Why the input has ended. The connection closes after the last packet.
    pub(super) end: Option<Box<Close>>,
}

impl Held {
    /// Whether the connection may read further packets.
    pub(super) fn has_room(&self) -> bool {
        self.end.is_none() && self.packets.len() < PACKETS_MAX && self.bytes < BYTES_MAX
    }

    pub(super) fn is_empty(&self) -> bool {
        self.packets.is_empty()
    }

    pub(super) fn awaits_memory(&self) -> bool {
        self.awaits_memory
    }

    /// The size of the held PUBLISH packets. A packet of another type can only be the last one, because it pauses
    /// reading.
    pub(super) fn message_bytes(&self) -> usize {
        let other = self.packets.back().filter(|event| !matches!(event, Event::Publish(_)));
        self.bytes - other.map_or(0, weight)
    }

    /// Whether the first packet need not wait for its turn any longer.
    pub(super) fn is_due(&self) -> bool {
        self.turn.is_none_or(|turn| turn <= Instant::now())
    }

    /// Holds a packet, or returns it if it need not wait.
    pub(super) fn offer(&mut self, event: Event) -> Option<Event> {
        match &event {
            // Drop the duplicate, because the response to the held first copy serves both.
            Event::DuplicatePublish(packet_id) if self.has_publish(*packet_id) => {}
            Event::Release { packet_id, .. } if self.has_publish(*packet_id) => self.push_back(event),
            // A consumer must be able to subscribe during a memory alarm.
            Event::Subscribe { .. } | Event::Unsubscribe { .. } if self.awaits_memory => return Some(event),
            Event::Publish(_) | Event::Subscribe { .. } | Event::Unsubscribe { .. } | Event::Disconnect { .. } => {
                self.push_back(event);
            }
            _ => return Some(event),
        }
        None
    }

    /// Holds a PUBLISH ahead of all other packets.
    pub(super) fn hold(&mut self, event: Event, wait: Wait) {
        self.bytes += weight(&event);
        self.packets.push_front(event);
        match wait {
            Wait::Memory => self.awaits_memory = true,
            Wait::Turn(turn) => self.turn = Some(turn),
        }
    }

    /// Returns the first packet, and whether it has had its turn.
    pub(super) fn pop(&mut self) -> Option<(Event, bool)> {
        let event = self.packets.pop_front()?;
        self.bytes -= weight(&event);
        self.awaits_memory = false;
        Some((event, self.turn.take().is_some()))
    }

    fn push_back(&mut self, event: Event) {
        self.bytes += weight(&event);
        self.packets.push_back(event);
    }

    fn has_publish(&self, packet_id: NonZeroU16) -> bool {
        self.packets.iter().any(|event| matches!(event, Event::Publish(packet) if packet.packet_id == Some(packet_id)))
    }
}

/// The bytes that a packet counts as. Only the size of a PUBLISH is known, so any other packet counts as [`BYTES_MAX`]
/// and pauses reading.
fn weight(event: &Event) -> usize {
    let Event::Publish(packet) = event else { return BYTES_MAX };
    let properties = packet.properties.iter().map(|all| {
        let user: usize = all.user_properties.iter().map(|(name, value)| name.len() + value.len()).sum();
        let texts = [&all.content_type, &all.response_topic].into_iter().flatten().map(|text| text.len());
        user + texts.sum::<usize>() + all.correlation_data.as_ref().map_or(0, |data| data.len())
    });
    packet.topic.len() + packet.payload.len() + properties.sum::<usize>()
}
