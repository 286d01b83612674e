//! The sums over a queue to which ordinary messages add nothing.

use super::row::Numbers;
use crate::{Delivery, Usage};

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Sums {
    /// See [`Delivery::envelope_bytes`].
    pub(crate) envelope_bytes: u64,
    /// See [`Delivery::history_bytes`].
    pub(crate) history_bytes: u64,
    /// The push events and receipts.
    pub(crate) events: Usage,
    pub(crate) repeats: Repeats,
    /// The number of messages that a session has got from groups or named queues.
    pub(crate) shared: u64,
}

/// The part of a queue's load that takes no room in the store.
///
/// A queue with a wildcard gets a list's message, or its push event, once for each user and in a row. The store holds the
/// payload once, and charges [`Usage::of_copies`] for each further copy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Repeats {
    pub(crate) all: Usage,
    /// The part of `all` that is in [`Sums::events`].
    pub(crate) events: Usage,
}

/// The messages before and behind a position.
pub(super) type Neighbours = [Option<Numbers>; 2];

impl Sums {
    /// The part of a delivery between two neighbours.
    pub(super) fn of(delivery: &Delivery, [before, behind]: Neighbours) -> Self {
        let own = Some(Numbers::of(delivery));
        let mut sums = Self::of_neighbours([before, own]);
        sums.add(&Self::of_neighbours([own, behind]));
        sums.envelope_bytes = delivery.envelope_bytes();
        sums.history_bytes = delivery.history_bytes();
        sums.events = if delivery.event().is_some() { Usage::of(delivery.size) } else { Usage::default() };
        sums.shared = delivery.is_shared().into();
        sums
    }

    /// The part of two messages that has its cause in their being neighbours.
    pub(super) fn of_neighbours(neighbours: Neighbours) -> Self {
        let [Some(first), Some(second)] = neighbours else { return Self::default() };
        if first.payload() != second.payload() || first.is_event() != second.is_event() {
            return Self::default();
        }
        let all = Usage::of(second.size()).zip(Usage::of_copies(1), u64::saturating_sub);
        let events = if second.is_event() { all } else { Usage::default() };
        Self { repeats: Repeats { all, events }, ..Self::default() }
    }

    pub(super) fn add(&mut self, other: &Self) {
        self.envelope_bytes += other.envelope_bytes;
        self.history_bytes += other.history_bytes;
        self.events += other.events;
        self.shared += other.shared;
        self.repeats.all += other.repeats.all;
        self.repeats.events += other.repeats.events;
    }

    pub(super) fn subtract(&mut self, other: &Self) {
        self.envelope_bytes -= other.envelope_bytes;
        self.history_bytes -= other.history_bytes;
        self.events -= other.events;
        self.shared -= other.shared;
        self.repeats.all -= other.repeats.all;
        self.repeats.events -= other.repeats.events;
    }
}
