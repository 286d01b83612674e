//! Limits the QoS 1 and 2 bytes on their way to the client to what it receives in about a second. No I/O and no clock.
//!
//! A response such as PUBACK waits behind all of those bytes, even if they are in a proxy's buffer, where the socket
//! cannot see them. Only the client's acknowledgements show how fast they arrive.
//!
//! The limit is the number of bytes that were acknowledged in one *round*: a second, plus 1.5 times the time that an
//! acknowledgement takes on an empty link. It doubles with each round trip while the link keeps up, as TCP's window
//! does. A client may also hold its acknowledgements back, so the limit is raised if none arrives.

use std::collections::{BTreeSet, VecDeque};
use std::num::NonZeroU16;

use ciqadamq_protocol::Millis;

/// The time that bytes may spend in queues.
const QUEUE_TIME: Millis = 1000;
/// Added to the measured bytes, so that the limit can grow.
const HEADROOM: usize = 8 * 1024;
const FIRST_ESTIMATE: usize = 16 * 1024;
const LATENCY_MAX: Millis = 30_000;
/// After this many rounds at the limit, sending pauses until the link is empty, to measure its latency again.
const ROUNDS_BETWEEN_PROBES: u8 = 8;
/// The time without an acknowledgement after which the limit is raised, and the time between further raises.
const PATIENCE: Millis = 1000;
/// The first such wait for a client that has acknowledged before. It is longer, because that client's silence is more
/// likely an outage of the link.
const PATIENCE_WITH_HISTORY: Millis = 4000;
/// The wait is extended by the time that the oldest message needs at this rate, in bytes per millisecond, but by at
/// most [`TRANSFER_MAX`].
const SLOW_RATE: Millis = 8;
const TRANSFER_MAX: Millis = 10_000;
/// The capacity that the queue keeps when it is empty.
const IDLE_CAPACITY: usize = 8;

#[derive(Default)]
pub(super) struct Pacer {
    /// The messages that are not known to have arrived, oldest first, with their sizes.
    in_transit: VecDeque<(NonZeroU16, u32)>,
    bytes_in_transit: usize,
    /// Unacknowledged messages that have arrived, because a later one is acknowledged.
    overtaken: BTreeSet<NonZeroU16>,
    round: Round,
    /// The bytes that arrive in a round. `None` before the first acknowledgement.
    estimate: Option<usize>,
    /// The bytes that [`Self::widen`] has allowed beyond the limit, until the next acknowledgement.
    extra: usize,
    latency: Millis,
    /// Whether the oldest message was sent on an empty link, at `silent_since`, so that it measures the latency.
    is_probing: bool,
    rounds_at_limit: u8,
    silent_since: Millis,
    widened_at: Option<Millis>,
}

#[derive(Default)]
struct Round {
    start: Millis,
    bytes: usize,
    was_at_limit: bool,
    was_empty: bool,
}

impl Pacer {
    /// The bytes that may be sent now. The last message may exceed them.
    pub(super) fn room(&self) -> usize {
        if self.is_draining() {
            0
        } else {
            self.limit().saturating_add(self.extra).saturating_sub(self.bytes_in_transit)
        }
    }

    /// The oldest message that is not known to have arrived, with its size.
    pub(super) fn oldest(&self) -> Option<(NonZeroU16, u32)> {
        self.in_transit.front().copied()
    }

    pub(super) fn sent(&mut self, packet_id: NonZeroU16, bytes: usize, now: Millis) {
        if self.in_transit.is_empty() {
            self.is_probing = true;
            self.silent_since = now;
            self.round.was_empty = true;
        }
        self.in_transit.push_back((packet_id, bytes as u32));
        self.bytes_in_transit += bytes;
    }

    /// Records the first acknowledgement of a message: PUBACK or PUBREC.
    pub(super) fn acknowledged(&mut self, packet_id: NonZeroU16, now: Millis) {
        if self.overtaken.remove(&packet_id) {
            return;
        }
        let Some(position) = self.in_transit.iter().position(|(id, _)| *id == packet_id) else { return };
        if std::mem::take(&mut self.is_probing) {
            self.latency = now.saturating_sub(self.silent_since).min(LATENCY_MAX);
        }
        self.round.was_at_limit |= self.room() == 0;
        if self.estimate.is_none() || now >= self.round.start + self.round_length() {
            self.begin_round(now);
        }
        for (id, bytes) in self.in_transit.drain(..=position) {
            self.bytes_in_transit -= bytes as usize;
            self.round.bytes = self.round.bytes.saturating_add(bytes as usize);
            if id != packet_id {
                self.overtaken.insert(id);
            }
        }
        self.extra = 0;
        self.widened_at = None;
        self.silent_since = now;
        if self.in_transit.is_empty() {
            self.rounds_at_limit = 0;
            self.in_transit.shrink_to(IDLE_CAPACITY);
        }
    }

    /// When to call [`Self::widen`] unless an acknowledgement comes first. `None` while there is room.
    pub(super) fn deadline(&self) -> Option<Millis> {
        let (_, oldest_bytes) = self.in_transit.front().filter(|_| self.room() == 0)?;
        if let Some(widened_at) = self.widened_at {
            return Some(widened_at + PATIENCE);
        }
        let patience = if self.estimate.is_some() { PATIENCE_WITH_HISTORY } else { PATIENCE };
        Some(self.silent_since + patience + (Millis::from(*oldest_bytes) / SLOW_RATE).min(TRANSFER_MAX))
    }

    /// Makes room for a client that waits for more messages before it acknowledges any.
    pub(super) fn widen(&mut self, now: Millis) {
        let step = self.limit().max(self.bytes_in_transit.saturating_sub(self.extra));
        self.extra = self.extra.saturating_mul(4).saturating_add(step);
        self.widened_at = Some(now);
        self.rounds_at_limit = 0;
    }

    fn limit(&self) -> usize {
        HEADROOM.saturating_add(self.estimate.unwrap_or(FIRST_ESTIMATE).max(self.round.bytes))
    }

    fn round_length(&self) -> Millis {
        // The extra half lets the limit grow quickly where the latency is far above a second.
        QUEUE_TIME + self.latency * 3 / 2
    }

    fn is_draining(&self) -> bool {
        self.rounds_at_limit >= ROUNDS_BETWEEN_PROBES
    }

    fn begin_round(&mut self, now: Millis) {
        let ended = std::mem::replace(&mut self.round, Round { start: now, ..Round::default() });
        // Only a round in which the link was always busy shows that it can carry no more.
        if ended.was_at_limit && !ended.was_empty {
            self.estimate = Some(ended.bytes);
            self.rounds_at_limit = self.rounds_at_limit.saturating_add(1);
        } else {
            self.estimate = Some(self.estimate.unwrap_or(FIRST_ESTIMATE).max(ended.bytes));
        }
    }
}

#[cfg(test)]
mod tests;
