//! Moves the messages that a queue gives up to its dead-letter exchange, over as many entries as that needs.
//!
//! A dead letter shares the payload of its message. It never enters the MQTT exchange, because no ACL could judge it.

use std::borrow::Cow;
use std::sync::Arc;

use ciqadamq_core::{Address, DeathReason};

use super::admission::Demand;
use super::{Apply, Quota};
use crate::accounts::{Cost, Payer, Resource};
use crate::named_queue::Trail;
use crate::room::FAIR_SHARE;
use crate::{Delivery, DiscardCause, DropReason, HolderKind, PayloadId, ShareId};

/// The most entries of `x-death`. A chain of delay queues has one for each bit of the delay.
const DEATHS_MAX: usize = 64;

/// The copies of one message at which its dead letters stop multiplying. Queues that dead-letter to each other would
/// otherwise make one copy for each path through them.
const COPIES_MAX: usize = 1000;

impl Apply<'_> {
    /// Dead-letters or discards a message that has left a queue. It takes over the message's reference.
    pub(super) fn give_up(&mut self, id: ShareId, delivery: Delivery, reason: DeathReason) {
        if !self.data.rules.budgets_dead_letters {
            return self.give_up_within_change(id, delivery, reason);
        }
        let Some(trail) = self.trail_after_death(id, &delivery, reason, DEATHS_MAX) else {
            self.trace_shared(id, cause_of(reason), 1);
            return self.discard_dead(delivery, reason);
        };
        let letter = delivery.with(delivery.qos, false, &[]).with_trail(Some(Arc::new(trail)));
        let cost = Cost::of_waiting_dead_letter(&letter);
        let payer = self.payer_of_queue(id);
        if payer.as_ref().is_some_and(|payer| !self.may_keep_dead_letter(payer.key, &cost)) {
            self.trace_shared(id, DiscardCause::AccountFull, 1);
            return self.discard_dead(letter, reason);
        }
        let payer = self.data.dead_letters[usize::from(payer.is_some())].push(id, payer, letter);
        self.index.accounts.add(payer, &cost);
    }

    /// `None` if the queue has no dead-letter exchange.
    pub(super) fn trail_after_death(
        &self,
        id: ShareId,
        delivery: &Delivery,
        reason: DeathReason,
        deaths_max: usize,
    ) -> Option<Trail> {
        let share = self.data.shares.get(&id)?;
        let target = share.queue.as_ref()?.dead_lettering.as_ref()?;
        delivery.trail()?.after_death(&share.key.filter, target, reason, self.now, deaths_max)
    }

    /// Whether a queue should give up no more messages until its dead letters are routed.
    pub(super) fn has_many_dead_letters(&self, id: ShareId) -> bool {
        self.data.dead_letters.iter().any(|outgoing| outgoing.len_of(id) >= self.work_per_entry())
    }

    /// Routes waiting dead letters until the entry's budgets are spent. Returns whether it has routed any.
    pub(super) fn route_dead_letters(&mut self) -> bool {
        let mut has_routed = false;
        for kind in 0..self.data.dead_letters.len() {
            while self.budgets.dead_letters[kind] > 0
                && !self.data.dead_letters[kind].is_empty()
                && let Some((payer, letter)) = self.data.dead_letters[kind].pop()
            {
                self.index.accounts.remove(payer.as_ref(), &Cost::of_waiting_dead_letter(&letter));
                let sender = payer.map(|payer| self.as_sender(payer));
                let previous = std::mem::replace(&mut self.sender, sender);
                let work = self.route_dead_letter(letter);
                self.sender = previous;
                self.budgets.dead_letters[kind] = self.budgets.dead_letters[kind].saturating_sub(work);
                has_routed = true;
            }
        }
        has_routed
    }

    pub(super) fn discard_dead(&mut self, delivery: Delivery, reason: DeathReason) {
        match reason {
            DeathReason::Expired => self.out.discard(None, [delivery], DropReason::Expired),
            DeathReason::Overflowed => self.out.discard(None, [delivery], DropReason::QueueFull),
            DeathReason::DeliveryLimit => self.out.discard(None, [delivery], DropReason::Ended),
            // A consumer has had it, so no hook hears of it.
            _ => self.out.unused.push(delivery.payload),
        }
    }

    /// Returns the work that it took.
    fn route_dead_letter(&mut self, letter: Delivery) -> usize {
        let mut trail = letter.trail().cloned().unwrap_or_default();
        let Some((address, death)) = trail.address.as_ref().zip(trail.deaths.first().cloned()) else {
            self.out.unused.push(letter.payload);
            return 1;
        };
        let address = self.with_routing_headers(address, letter.payload);
        let reach = self.index.reach(&address, false);
        let work = 1 + reach.work() + address.headers.len();
        let has_route = !reach.queues.is_empty();
        let is_open =
            |id: &ShareId| self.data.shares.get(id).is_some_and(|to| !trail.would_circle(&to.key.filter, DEATHS_MAX));
        let mut queues: Vec<_> = reach.queues.into_keys().filter(is_open).collect();
        let is_cascade = trail.automatic_deaths().nth(1).is_some();
        if is_cascade && queues.len() > 1 && self.index.payloads.references(letter.payload) >= COPIES_MAX {
            self.out.trace(HolderKind::Queue, &death.queue, DiscardCause::Cycle, queues.len() as u64 - 1);
            queues.truncate(1);
        }
        if queues.is_empty() {
            let cause = if has_route { DiscardCause::Cycle } else { DiscardCause::Unroutable };
            self.out.trace(HolderKind::Queue, &death.queue, cause, 1);
            self.discard_dead(letter, death.reason);
        } else {
            trail.place = Some((PayloadId(self.data.next_id()), 0));
            self.enqueue_dead_letter(letter.with_trail(Some(Arc::new(trail))), &death.queue, &queues);
        }
        // The next admission must see that the letter's own reference is gone.
        self.settle();
        work
    }

    /// The copies that find no room count as discards of `source`. Only the first fires a hook, as there may be thousands.
    fn enqueue_dead_letter(&mut self, letter: Delivery, source: &str, queues: &[ShareId]) {
        // The first copy takes the place of the message, so even a full store has room for it.
        let is_admitted = self.admit(&Demand::of_copies(queues.len() - 1, Quota::Stored)).is_ok();
        let room = self.room(Quota::Stored);
        let mut is_whole = true;
        for (number, id) in queues.iter().enumerate() {
            let share = self.data.shares.get(id);
            let obstacle = share.and_then(|share| self.obstacle(share, &letter, &room));
            match obstacle.or((number > 0 && !is_admitted).then_some(DiscardCause::StoreFull)) {
                Some(cause) => {
                    self.out.trace(HolderKind::Queue, source, cause, 1);
                    is_whole = false;
                }
                None => {
                    self.enqueue_named(*id, &letter, None, &room);
                    // The next queue may have the same creator, whose account must show this copy.
                    self.index.counts.update(self.data);
                }
            }
        }
        if is_whole {
            self.out.unused.push(letter.payload);
        } else {
            self.out.discard(None, [letter], DropReason::QueueFull);
        }
    }

    fn with_routing_headers<'t>(&self, address: &'t Address, payload: PayloadId) -> Cow<'t, Address> {
        match self.data.routing_headers.get(&payload) {
            Some(routing) => Cow::Owned(Address { headers: routing.headers.clone(), ..address.clone() }),
            None => Cow::Borrowed(address),
        }
    }

    fn payer_of_queue(&self, id: ShareId) -> Option<Payer> {
        self.data.queue(id)?.user?;
        let name = self.data.shares.get(&id)?.key.filter.clone();
        self.data.creations.get(&Resource::Queue(name))?.payer.clone()
    }

    fn may_keep_dead_letter(&self, user: u64, cost: &Cost) -> bool {
        let has_fair_share = self.index.accounts.dead_letters(user).share(&self.limits) >= FAIR_SHARE;
        !has_fair_share && self.index.can_afford(self.data, user, cost)
    }
}

pub(super) fn cause_of(reason: DeathReason) -> DiscardCause {
    match reason {
        DeathReason::Expired => DiscardCause::Expired,
        DeathReason::Overflowed => DiscardCause::LengthLimit,
        DeathReason::DeliveryLimit => DiscardCause::DeliveryLimit,
        _ => DiscardCause::Rejected,
    }
}
