//! The order in which the steps of handshakes run.
//!
//! A handshake that has begun goes first, because its signature is paid for. The others get one turn for each address in
//! a round. The order of a round does not depend on arrival: under lasting overload, the oldest client is always about to
//! give up, so serving it first would complete no handshake. For that reason, too, an address alternates between its
//! oldest and its newest handshake.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::ops::Bound;

use ciqadamq_core::host_key;

/// A handshake usually has two steps. A client that drips its bytes needs another turn after this many.
pub(super) const STEPS_PER_TURN: u64 = 8;

/// Identifies a queued step.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Ticket {
    /// The position of its address in a round. `None` sorts first, and needs no turn.
    position: Option<u64>,
    serial: u64,
}

pub(super) struct Queue<T, H = RandomState> {
    steps: BTreeMap<Ticket, T>,
    /// A secret hash, so that nobody can choose addresses that always come next.
    positions: H,
    serial: u64,
    /// The position that had the last turn.
    served: Option<u64>,
    takes_newest: bool,
}

impl<T, H: BuildHasher + Default> Queue<T, H> {
    pub(super) fn new() -> Self {
        Self { steps: BTreeMap::new(), positions: H::default(), serial: 0, served: None, takes_newest: false }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.steps.is_empty()
    }

    pub(super) fn push(&mut self, client: IpAddr, steps_done: u64, step: T) -> Ticket {
        let needs_turn = steps_done.is_multiple_of(STEPS_PER_TURN);
        let position = needs_turn.then(|| self.positions.hash_one(host_key(client)));
        self.serial += 1;
        let ticket = Ticket { position, serial: self.serial };
        self.steps.insert(ticket, step);
        ticket
    }

    pub(super) fn remove(&mut self, ticket: Ticket) -> Option<T> {
        self.steps.remove(&ticket)
    }

    pub(super) fn pop(&mut self) -> Option<T> {
        let first = *self.steps.keys().next()?;
        if first.position.is_none() {
            return self.remove(first);
        }
        let end_of = |position| Ticket { position, serial: u64::MAX };
        let oldest = match self.steps.range((Bound::Excluded(end_of(self.served)), Bound::Unbounded)).next() {
            Some((ticket, _)) => *ticket,
            None => {
                self.takes_newest = !self.takes_newest;
                first
            }
        };
        self.served = oldest.position;
        let newest = *self.steps.range(..=end_of(self.served)).next_back()?.0;
        self.remove(if self.takes_newest { newest } else { oldest })
    }
}
