//! The dead letters that wait for an entry's budget. The order of fields is part of the format.

use std::ops::Bound::Excluded;

use serde::{Deserialize, Serialize};

use crate::accounts::Payer;
use crate::queue::Backlog;
use crate::table::Table;
use crate::{Delivery, ShareId};

/// Those of the backend's queues, and those of users. Each kind has a budget of its own.
pub(crate) type DeadLetters = [Outgoing; 2];

/// The queues take turns, and each keeps its order.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Outgoing {
    /// By the queue that has given them up, which may have ended. None is empty.
    by_queue: Table<ShareId, Letters>,
    last_served: ShareId,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Letters {
    /// The queue's creator.
    payer: Option<Payer>,
    /// Each holds a reference to its payload.
    waiting: Backlog,
}

impl Outgoing {
    pub(crate) fn is_empty(&self) -> bool {
        self.by_queue.is_empty()
    }

    pub(crate) fn len_of(&self, queue: ShareId) -> usize {
        self.by_queue.get(&queue).map_or(0, |letters| letters.waiting.items().len())
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (Option<&Payer>, Delivery)> {
        let all = self.by_queue.values();
        all.flat_map(|letters| letters.waiting.items().iter().map(|letter| (letters.payer.as_ref(), letter)))
    }

    /// Returns who pays for the letter. That is the same for all waiting letters of a queue.
    pub(crate) fn push(&mut self, queue: ShareId, payer: Option<Payer>, letter: Delivery) -> Option<&Payer> {
        if !self.by_queue.contains_key(&queue) {
            self.by_queue.insert(queue, Letters { payer, waiting: Backlog::default() });
        }
        let letters = self.by_queue.get_mut(&queue)?;
        letters.waiting.insert(usize::MAX, letter);
        letters.payer.as_ref()
    }

    pub(crate) fn pop(&mut self) -> Option<(Option<Payer>, Delivery)> {
        let later = self.by_queue.range_from(Excluded(&self.last_served));
        let queue = *later.chain(self.by_queue.iter()).next()?.0;
        self.last_served = queue;
        let letters = self.by_queue.get_mut(&queue)?;
        let next = letters.waiting.pop().map(|letter| (letters.payer.clone(), letter));
        if letters.waiting.items().is_empty() {
            self.by_queue.remove(&queue);
        }
        next
    }

    /// Removes the letters that meet a condition.
    pub(crate) fn extract(&mut self, condition: impl Fn(&Delivery) -> bool) -> Vec<(Option<Payer>, Delivery)> {
        let mut removed = Vec::new();
        for (queue, mut letters) in std::mem::take(&mut self.by_queue).into_entries() {
            removed.extend(letters.waiting.extract(&condition).into_iter().map(|one| (letters.payer.clone(), one)));
            if !letters.waiting.items().is_empty() {
                self.by_queue.insert(queue, letters);
            }
        }
        removed
    }
}
