//! The dead letters that wait for an entry's budget, for the driver or for a route.
//!
//! The order of fields is part of the format.

use std::ops::Bound::Excluded;

use serde::{Deserialize, Serialize};

use crate::collections::Table;
use crate::queue::Backlog;
use crate::state::Data;
use crate::store::{Payer, Resource};
use crate::{Creator, Delivery, Millis, ShareId, Ticket};

/// The dead letters of the backend's queues, and then those of users' queues. Each kind has a budget of its own.
pub(crate) type DeadLetters = [Outgoing; 2];

/// The queues take turns, and each keeps its order.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Outgoing {
    /// The letters by the queue that has given them up, which may have ended. No entry is empty.
    by_queue: Table<ShareId, Letters>,
    last_served: ShareId,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Letters {
    pub(crate) giver: Giver,
    /// Each letter holds a reference to its payload.
    pub(crate) waiting: Backlog,
}

/// A dead letter that is being routed. It holds a reference to its payload, and counts in no account.
pub(crate) struct DeadLetter {
    /// The queue that has given it up.
    pub(crate) queue: ShareId,
    pub(crate) giver: Giver,
    pub(crate) delivery: Delivery,
}

/// The creator and the payer of a dead letter's queue. The letter keeps them, because the queue can end before it is
/// routed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Giver {
    pub(crate) creator: Creator,
    /// `None` if the creator is trusted.
    pub(crate) payer: Option<Payer>,
}

/// The dead letters that a queue with `at-least-once` keeps until their exchange takes them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Held {
    pub(crate) payer: Option<Payer>,
    /// Each letter holds a reference to its payload.
    pub(crate) letters: Backlog,
    pub(crate) retry_at: Millis,
    /// The retries since a letter last passed. Version 7 encodes it apart from the other fields.
    #[serde(skip)]
    pub(crate) failed_retries: u8,
}

/// Some of the dead letters of one queue, in a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedLetters {
    /// The queue's identifier at the time of the backup.
    pub(crate) id: ShareId,
    /// `None` if the queue has ended.
    pub(crate) name: Option<Box<str>>,
    pub(crate) giver: Giver,
    pub(crate) letters: Vec<Delivery>,
}

impl Held {
    pub(crate) fn deadline(&self) -> Millis {
        if self.letters.items().is_empty() { Millis::MAX } else { self.retry_at }
    }
}

impl Data {
    pub(crate) fn giver(&self, id: ShareId) -> Giver {
        let Some((share, queue)) = self.shares.get(&id).zip(self.queue(id)) else { return Giver::default() };
        let creation = queue.user.and_then(|_| self.creations.get(&Resource::Queue(share.key.filter.clone())));
        Giver { creator: queue.extension.creator.clone(), payer: creation.and_then(|creation| creation.payer.clone()) }
    }

    /// The number of a queue's dead letters that wait for the budget or for the driver.
    pub(crate) fn unrouted_letters(&self, id: ShareId) -> usize {
        let own = self.dead_letters.iter().chain([&*self.referred]).filter_map(|outgoing| outgoing.by_queue.get(&id));
        own.map(|letters| letters.waiting.items().len()).sum()
    }

    /// All dead letters that are in no queue's backlog, with their payers.
    pub(crate) fn waiting_letters(&self) -> impl Iterator<Item = (Option<&Payer>, Delivery)> {
        let held = self.queues().map(|(_, queue)| &queue.extension.held);
        let held = held.flat_map(|held| held.letters.items().iter().map(|letter| (held.payer.as_ref(), letter)));
        self.dead_letters.iter().chain([&*self.referred]).flat_map(Outgoing::iter).chain(held)
    }

    /// The dead letters that are in no queue's backlog, in parts of this length. Those of one queue are oldest first.
    pub(crate) fn save_letters(&self, len_max: usize) -> Vec<SavedLetters> {
        let held = self.queues().map(|(id, queue)| (id, self.giver(id), &queue.extension.held.letters));
        let outgoing =
            [&*self.referred].into_iter().chain(&*self.dead_letters).flat_map(|outgoing| outgoing.by_queue.iter());
        let outgoing = outgoing.map(|(id, letters)| (*id, letters.giver.clone(), &letters.waiting));
        let mut all: Vec<_> = held.chain(outgoing).collect();
        if self.rules.holds_letters_during_restore {
            // A retry takes the oldest of the held letters.
            all.sort_by_key(|(id, _, backlog)| (*id, backlog.items().front().map(|first| first.payload)));
        }
        let mut parts = Vec::new();
        for (id, giver, backlog) in all {
            for part in backlog.items().iter().collect::<Vec<Delivery>>().chunks(len_max) {
                let name = self.shares.get(&id).map(|share| share.key.filter.clone());
                parts.push(SavedLetters { id, name, giver: giver.clone(), letters: part.to_vec() });
            }
        }
        parts
    }

    /// Whether dead letters wait for an entry's budget.
    pub(crate) fn has_dead_letters(&self) -> bool {
        // During a restore, the older messages of their targets may still be missing.
        let is_paused = || self.rules.holds_letters_during_restore && self.is_restoring();
        self.dead_letters.iter().any(|outgoing| !outgoing.is_empty()) && !is_paused()
    }
}

impl Outgoing {
    pub(crate) fn is_empty(&self) -> bool {
        self.by_queue.is_empty()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (Option<&Payer>, Delivery)> {
        let all = self.by_queue.values();
        all.flat_map(|letters| letters.waiting.items().iter().map(|letter| (letters.giver.payer.as_ref(), letter)))
    }

    /// Appends a letter, and returns its payer. All waiting letters of a queue have the same payer.
    pub(crate) fn push(&mut self, queue: ShareId, giver: Giver, letter: Delivery) -> Option<&Payer> {
        if !self.by_queue.contains_key(&queue) {
            self.by_queue.insert(queue, Letters { giver, waiting: Backlog::default() });
        }
        let letters = self.by_queue.get_mut(&queue)?;
        letters.waiting.insert(usize::MAX, letter);
        letters.giver.payer.as_ref()
    }

    /// The queue whose turn follows `last`.
    pub(crate) fn next_after(&self, last: ShareId) -> Option<(ShareId, &Letters)> {
        let later = self.by_queue.range_from(Excluded(&last));
        later.chain(self.by_queue.iter()).next().map(|(queue, letters)| (*queue, letters))
    }

    /// The giver of the letter with this ticket. `None` unless that letter is the first of its queue.
    pub(crate) fn giver_of(&self, ticket: Ticket) -> Option<&Giver> {
        let letters = self.by_queue.get(&ticket.queue)?;
        (letters.waiting.items().front()?.place().0 == ticket.number).then_some(&letters.giver)
    }

    pub(crate) fn pop(&mut self) -> Option<DeadLetter> {
        self.last_served = self.next_after(self.last_served)?.0;
        self.pop_from(self.last_served)
    }

    pub(crate) fn pop_from(&mut self, queue: ShareId) -> Option<DeadLetter> {
        let letters = self.by_queue.get_mut(&queue)?;
        let next = letters.waiting.pop().map(|delivery| DeadLetter { queue, giver: letters.giver.clone(), delivery });
        if letters.waiting.items().is_empty() {
            self.by_queue.remove(&queue);
        }
        next
    }

    pub(super) fn take_all(&mut self, queue: ShareId) -> Option<Letters> {
        self.by_queue.remove(&queue)
    }

    /// Removes the letters that meet a condition.
    pub(crate) fn extract(&mut self, condition: impl Fn(&Delivery) -> bool) -> Vec<(Option<Payer>, Delivery)> {
        let mut removed = Vec::new();
        for (queue, mut letters) in std::mem::take(&mut self.by_queue).into_entries() {
            removed
                .extend(letters.waiting.extract(&condition).into_iter().map(|one| (letters.giver.payer.clone(), one)));
            if !letters.waiting.items().is_empty() {
                self.by_queue.insert(queue, letters);
            }
        }
        removed
    }
}
