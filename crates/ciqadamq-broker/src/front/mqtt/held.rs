//! The packets of a client whose PUBLISH waits: for the end of a memory alarm, for its user's turn, or for room in the
//! memory pool.
//!
//! The connection keeps reading and sending meanwhile. Acknowledgements and PINGREQ pass, and the other packets keep
//! their order behind that PUBLISH.

use std::collections::VecDeque;
use std::num::NonZeroU16;
use std::sync::Arc;
use std::task::{Context, Poll};

use ciqadamq_memory_pool::{MemoryPool, Permit, Reservation};
use ciqadamq_protocol::Event;
use futures::FutureExt as _;
use tokio::time::Instant;

use crate::base::close::Close;
use crate::base::message::size_of_publish;

/// Reading pauses at either limit.
const PACKETS_MAX: usize = 256;
const BYTES_MAX: usize = 256 * 1024;

/// What a PUBLISH waits for. It passes these waits in their order, so it holds no permit while it waits for anything else.
pub(super) enum Wait {
    Alarm,
    Turn(Instant),
    Pool(Reservation),
    /// The wait for the pool has ended, and the packet goes on at the task's next step.
    Granted(Permit),
}

#[derive(Default)]
pub(super) struct Held {
    packets: VecDeque<Event>,
    bytes: usize,
    /// What the first packet waits for. `None` if it has not been looked at yet.
    pub(super) wait: Option<Wait>,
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

    /// Whether the first packet waits for the end of an alarm, or for the pool.
    pub(super) fn awaits_memory(&self) -> bool {
        matches!(self.wait, Some(Wait::Alarm | Wait::Pool(_)))
    }

    /// When the first packet has its user's turn, if it waits for that.
    pub(super) fn turn(&self) -> Option<Instant> {
        if let Some(Wait::Turn(turn)) = self.wait { Some(turn) } else { None }
    }

    /// Takes the permit that the first packet waits for, if the pool has granted it.
    pub(super) fn poll_permit(&mut self, cx: &mut Context<'_>) {
        if let Some(Wait::Pool(reservation)) = &mut self.wait
            && let Poll::Ready(permit) = reservation.poll_unpin(cx)
        {
            self.wait = Some(Wait::Granted(permit));
        }
    }

    /// Lets the first packet go on at once if it waits for the pool. A connection that is being taken over has no time to
    /// wait, and its message is in memory already.
    pub(super) fn overdraw(&mut self, pool: &Arc<MemoryPool>) {
        if let Some(Wait::Pool(reservation)) = &self.wait
            && pool.admits(reservation.claim())
        {
            self.wait = Some(Wait::Granted(pool.overdraw(reservation.claim())));
        }
    }

    /// The size of the held PUBLISH packets. A packet of another type can only be the last one, because it pauses
    /// reading.
    pub(super) fn message_bytes(&self) -> usize {
        let other = self.packets.back().filter(|event| !matches!(event, Event::Publish(_)));
        self.bytes - other.map_or(0, weight)
    }

    /// Holds a packet, or returns it if it need not wait.
    pub(super) fn offer(&mut self, event: Event, has_alarm: bool) -> Option<Event> {
        match &event {
            // Drop the duplicate, because the response to the held first copy serves both.
            Event::DuplicatePublish(packet_id) if self.has_publish(*packet_id) => {}
            Event::Release { packet_id, .. } if self.has_publish(*packet_id) => self.push_back(event),
            // A consumer must be able to subscribe during a memory alarm.
            Event::Subscribe { .. } | Event::Unsubscribe { .. } if has_alarm && self.awaits_memory() => {
                return Some(event);
            }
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
        self.wait = Some(wait);
    }

    /// Returns the first packet, and what it has waited for.
    pub(super) fn pop(&mut self) -> Option<(Event, Option<Wait>)> {
        let event = self.packets.pop_front()?;
        self.bytes -= weight(&event);
        Some((event, self.wait.take()))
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
    if let Event::Publish(packet) = event { size_of_publish(packet) } else { BYTES_MAX }
}
