//! Moves the messages that a queue gives up to its dead-letter exchange, in the change that removes them.
//!
//! A dead letter shares the payload of its message. It never enters the MQTT exchange, because no ACL could judge it.

use std::collections::VecDeque;
use std::sync::Arc;

use ciqadamq_core::DeathReason;

use super::admission::Demand;
use super::{Apply, Quota};
use crate::named_queue::Trail;
use crate::{Delivery, DropReason, PayloadId, ShareId};

/// The most queues and exchanges that the overflowing messages of one change are routed to. Further ones are dropped.
///
/// Only an overflow can cause another death within the same change.
const OVERFLOW_WORK_MAX: usize = 100_000;

/// The dead letters of the current change.
#[derive(Default)]
pub(super) struct DeadLetters {
    waiting: VecDeque<DeadLetter>,
    overflow_work: usize,
}

struct DeadLetter {
    /// It holds a reference to its payload.
    delivery: Delivery,
    trail: Trail,
    reason: DeathReason,
}

impl DeadLetters {
    pub(super) fn are_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub(super) fn end_change(&mut self) {
        self.overflow_work = 0;
    }
}

impl Apply<'_> {
    /// Dead-letters or discards a message that has left a queue. It takes over the message's reference.
    pub(super) fn give_up(&mut self, id: ShareId, delivery: Delivery, reason: DeathReason) {
        let trail = self.data.shares.get(&id).and_then(|share| {
            let target = share.queue.as_ref()?.dead_lettering.as_ref()?;
            delivery.trail()?.after_death(&share.key.filter, target, reason, self.now)
        });
        match trail {
            Some(trail) => self.dead_letters.waiting.push_back(DeadLetter { delivery, trail, reason }),
            None => self.discard_dead(delivery, reason),
        }
    }

    pub(super) fn publish_dead_letters(&mut self) {
        while let Some(letter) = self.dead_letters.waiting.pop_front() {
            self.publish_dead_letter(letter);
        }
    }

    fn publish_dead_letter(&mut self, DeadLetter { delivery, mut trail, reason }: DeadLetter) {
        let mut queues = self.dead_letter_queues(&trail, reason);
        if queues.is_empty() {
            return self.discard_dead(delivery, reason);
        }
        // The first copy takes the place of the message, so even a full store has room for it.
        if self.admit(&Demand::of_copies(queues.len() - 1, Quota::Stored)).is_err() {
            for _ in queues.drain(1..) {
                self.out.report_dropped(None, delivery.clone(), DropReason::QueueFull, None);
            }
        }
        trail.place = Some((PayloadId(self.data.next_id()), 0));
        let letter = delivery.with_trail(Some(Arc::new(trail)));
        let room = self.room(Quota::Stored);
        for id in queues {
            self.enqueue_named(id, &letter, None, &room);
        }
        self.out.unused.push(letter.payload);
        // The next admission must see that this reference is gone.
        self.settle();
    }

    fn dead_letter_queues(&mut self, trail: &Trail, reason: DeathReason) -> Vec<ShareId> {
        let is_overflow = reason == DeathReason::Overflowed;
        let has_run_out = is_overflow && self.dead_letters.overflow_work >= OVERFLOW_WORK_MAX;
        let Some(address) = trail.address.as_ref().filter(|_| !has_run_out) else { return Vec::new() };
        let reach = self.index.reach(address, false);
        let work = reach.queues.len() + reach.exchanges;
        self.spend(work);
        self.dead_letters.overflow_work += if is_overflow { work } else { 0 };
        let is_open = |id: &ShareId| self.data.shares.get(id).is_some_and(|to| !trail.would_circle(&to.key.filter));
        reach.queues.into_keys().filter(is_open).collect()
    }

    fn discard_dead(&mut self, delivery: Delivery, reason: DeathReason) {
        match reason {
            DeathReason::Expired => self.out.discard(None, [delivery], DropReason::Expired),
            DeathReason::Overflowed => self.out.discard(None, [delivery], DropReason::QueueFull),
            DeathReason::DeliveryLimit => self.out.discard(None, [delivery], DropReason::Ended),
            // A consumer has had it, so it is no loss.
            _ => self.out.unused.push(delivery.payload),
        }
    }
}
