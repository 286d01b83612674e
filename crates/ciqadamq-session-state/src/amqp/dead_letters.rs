//! Moves the messages that a queue gives up to its dead-letter exchange, over as many entries as that needs.
//!
//! A dead letter shares the payload of its message. It enters the MQTT exchange only after the driver has judged it.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use ciqadamq_core::{Address, Death, DeathReason};

use super::letters::DeadLetter;
use super::queue::NamedQueue;
use super::route::Via;
use super::trail::Trail;
use crate::apply::Apply;
use crate::store::{Cost, Demand, FAIR_SHARE, Quota};
use crate::{Delivery, DiscardCause, DropReason, HolderKind, Message, PayloadId, Reply, ShareId, store};

/// The most entries of `x-death`. A chain of delay queues has one for each bit of the delay.
const DEATHS_MAX: usize = 64;

/// The copies of one message at which its dead letters stop multiplying. Queues that dead-letter to each other would
/// otherwise make one copy for each path through them.
const COPIES_MAX: usize = 1000;

/// Whether a dead letter may enter the MQTT exchange.
#[derive(Clone, Copy)]
pub(super) enum Permit<'a> {
    Unknown,
    /// With the message for the subscribers, if there are any.
    Granted(Option<&'a Message>),
    Denied,
}

/// The result of routing a dead letter.
pub(super) struct Attempt {
    pub(super) work: usize,
    /// It is held or referred.
    pub(super) still_waits: bool,
}

impl Apply<'_> {
    /// Dead-letters or discards a message that has left a queue. It takes over the message's reference.
    pub(crate) fn give_up(&mut self, id: ShareId, delivery: Delivery, reason: DeathReason) {
        if !self.data.rules.budgets_dead_letters {
            return self.give_up_within_change(id, delivery, reason);
        }
        let Some(trail) = self.trail_after_death(id, &delivery, reason, DEATHS_MAX) else {
            self.trace_shared(id, cause_of_death(reason), 1);
            return self.discard_dead(delivery, reason);
        };
        let letter = delivery.with(delivery.qos, false, &[]).with_trail(Some(Arc::new(trail)));
        let cost = Cost::of_waiting_dead_letter(&letter);
        let giver = self.data.giver(id);
        if giver.payer.as_ref().is_some_and(|payer| !self.may_keep_dead_letter(payer.key, &cost)) {
            self.trace_shared(id, DiscardCause::AccountFull, 1);
            return self.discard_dead(letter, reason);
        }
        self.send_dead_letter(DeadLetter { queue: id, giver, delivery: letter });
    }

    /// Lets it wait for the budget.
    pub(crate) fn send_dead_letter(&mut self, DeadLetter { queue, giver, delivery }: DeadLetter) {
        let cost = Cost::of_waiting_dead_letter(&delivery);
        let payer = self.data.dead_letters[usize::from(giver.payer.is_some())].push(queue, giver, delivery);
        self.index.accounts.add(payer, &cost);
    }

    /// `None` if the queue has no dead-letter exchange.
    pub(crate) fn trail_after_death(
        &self,
        id: ShareId,
        delivery: &Delivery,
        reason: DeathReason,
        deaths_max: usize,
    ) -> Option<Trail> {
        let share = self.data.shares.get(&id)?;
        let target = share.queue.as_ref()?.dead_lettering.as_ref()?;
        let mut trail: Cow<'_, Trail> = delivery.trail().map(Cow::Borrowed).unwrap_or_default();
        if trail.address.is_none() && self.data.rules.refers_dead_letters {
            trail.to_mut().open_gap(target);
        }
        trail.after_death(&share.key.filter, target, reason, self.now, deaths_max)
    }

    /// Whether a queue should give up no more messages until its dead letters are routed.
    pub(crate) fn has_many_dead_letters(&self, id: ShareId) -> bool {
        self.data.unrouted_letters(id) >= self.work_per_entry()
    }

    /// Routes waiting dead letters until the entry's budgets are spent. Returns whether it has routed any.
    pub(crate) fn route_dead_letters(&mut self) -> bool {
        let mut has_routed = false;
        for kind in 0..self.data.dead_letters.len() {
            while self.budgets.dead_letters[kind] > 0
                && !self.data.dead_letters[kind].is_empty()
                && let Some(letter) = self.data.dead_letters[kind].pop()
            {
                self.index
                    .accounts
                    .remove(letter.giver.payer.as_ref(), &Cost::of_waiting_dead_letter(&letter.delivery));
                let work: usize = self.route_dead_letter(letter, Permit::Unknown).work;
                self.budgets.dead_letters[kind] = self.budgets.dead_letters[kind].saturating_sub(work);
                has_routed = true;
            }
        }
        has_routed
    }

    pub(crate) fn discard_dead(&mut self, delivery: Delivery, reason: DeathReason) {
        match reason {
            DeathReason::Expired => self.out.discard(None, [delivery], DropReason::Expired),
            DeathReason::Overflowed => self.out.discard(None, [delivery], DropReason::QueueFull),
            DeathReason::DeliveryLimit => self.out.discard(None, [delivery], DropReason::Ended),
            // A consumer has had it, so no hook hears of it.
            _ => self.out.unused.push(delivery.payload),
        }
    }

    pub(crate) fn route_dead_letter(&mut self, letter: DeadLetter, permit: Permit<'_>) -> Attempt {
        let sender = letter.giver.payer.clone().map(|payer| store::as_sender(self, payer));
        let previous = std::mem::replace(&mut self.sender, sender);
        let mut work: usize = 1;
        let still_waits: bool = self.try_route(letter, permit, &mut work);
        // The next admission must see that the letter's own reference is gone.
        self.settle();
        self.sender = previous;
        Attempt { work, still_waits }
    }

    /// Returns [`Attempt::still_waits`].
    pub(crate) fn try_route(&mut self, letter: DeadLetter, permit: Permit<'_>, work: &mut usize) -> bool {
        let mut trail: Trail = letter.delivery.trail().cloned().unwrap_or_default();
        let Some((address, death)) = trail.address.as_ref().zip(trail.deaths.first().cloned()) else {
            self.out.unused.push(letter.delivery.payload);
            return false;
        };
        let is_denied = matches!(permit, Permit::Denied);
        let address = self.with_routing_headers(address, letter.delivery.payload);
        let reach = self.index.reach(&address, !is_denied);
        *work += reach.work() + address.headers.len();
        if trail.marks.gap.is_some() || reach.has_entered_mqtt && matches!(permit, Permit::Unknown) {
            self.refer(letter);
            return true;
        }

        let message: Option<&Message> = match permit {
            Permit::Granted(message) if reach.has_entered_mqtt => message,
            _ => None,
        };
        let has_route: bool = !reach.queues.is_empty() || message.is_some();
        let queues = self.without_cycles(reach.queues, &trail, &death, letter.delivery.payload);
        let may_wait: bool = self.data.queue(letter.queue).is_some_and(NamedQueue::holds_dead_letters);
        if may_wait && (!has_route || self.is_blocked(&letter, &queues, message.is_some())) {
            self.hold(letter);
            return true;
        }
        if let Some(message) = message {
            match self.publish_to_subscribers(message) {
                Ok(Reply::Published(count)) => *work += count,
                _ if may_wait => {
                    self.hold(letter);
                    return true;
                }
                _ => self.out.trace(HolderKind::Queue, &death.queue, DiscardCause::StoreFull, 1),
            }
            self.out.effects.wills.push(message.clone());
        }

        let is_lost: bool = queues.is_empty() && message.is_none();
        if is_denied {
            self.out.trace(HolderKind::Queue, &death.queue, DiscardCause::Forbidden, 1);
        } else if is_lost {
            let cause = if has_route { DiscardCause::Cycle } else { DiscardCause::Unroutable };
            self.out.trace(HolderKind::Queue, &death.queue, cause, 1);
        }
        if is_lost {
            self.discard_dead(letter.delivery, death.reason);
        } else {
            trail.place = Some((PayloadId(self.data.next_id()), 0));
            self.enqueue_dead_letter(letter.delivery.with_trail(Some(Arc::new(trail))), &death.queue, &queues);
        }
        false
    }

    pub(crate) fn without_cycles(
        &mut self,
        queues: BTreeMap<ShareId, Via>,
        trail: &Trail,
        death: &Death,
        payload: PayloadId,
    ) -> Vec<(ShareId, Via)> {
        let is_open =
            |id: &ShareId| self.data.shares.get(id).is_some_and(|to| !trail.would_circle(&to.key.filter, DEATHS_MAX));
        let mut queues: Vec<_> = queues.into_iter().filter(|(id, _)| is_open(id)).collect();
        let is_cascade = trail.automatic_deaths().nth(1).is_some();
        if is_cascade && queues.len() > 1 && self.index.payloads.references(payload) >= COPIES_MAX {
            self.out.trace(HolderKind::Queue, &death.queue, DiscardCause::Cycle, queues.len() as u64 - 1);
            queues.truncate(1);
        }
        queues
    }

    /// The copies that find no room count as discards of `source`. Only the first fires a hook, as there may be thousands.
    pub(crate) fn enqueue_dead_letter(&mut self, letter: Delivery, source: &str, queues: &[(ShareId, Via)]) {
        // The first copy takes the place of the message, so even a full store has room for it.
        let is_admitted = store::admit(self, &Demand::of_copies(queues.len().saturating_sub(1), Quota::Stored)).is_ok();
        let room = store::room(self, Quota::Stored);
        let mut is_whole = true;
        for (number, (id, via)) in queues.iter().enumerate() {
            let copy: Delivery = letter.clone().arriving(*via);
            let share = self.data.shares.get(id);
            let obstacle = share.and_then(|share| self.obstacle(share, &copy, &room));
            match obstacle.or((number > 0 && !is_admitted).then_some(DiscardCause::StoreFull)) {
                Some(cause) => {
                    self.out.trace(HolderKind::Queue, source, cause, 1);
                    is_whole = false;
                }
                None => {
                    self.enqueue_named(*id, &copy, None, &room);
                    // The next queue may have the same creator, whose account must show this copy.
                    self.recount();
                }
            }
        }
        if is_whole {
            self.out.unused.push(letter.payload);
        } else {
            self.out.discard(None, [letter], DropReason::QueueFull);
        }
    }

    pub(crate) fn with_routing_headers<'t>(&self, address: &'t Address, payload: PayloadId) -> Cow<'t, Address> {
        match self.data.routing_headers.get(&payload) {
            Some(routing) => Cow::Owned(Address { headers: routing.headers.clone(), ..address.clone() }),
            None => Cow::Borrowed(address),
        }
    }

    pub(crate) fn may_keep_dead_letter(&self, user: u64, cost: &Cost) -> bool {
        let has_fair_share = self.index.accounts.dead_letters(user).share(&self.limits) >= FAIR_SHARE;
        !has_fair_share && self.index.can_afford(self.data, user, cost)
    }
}

pub(super) fn cause_of_death(reason: DeathReason) -> DiscardCause {
    match reason {
        DeathReason::Expired => DiscardCause::Expired,
        DeathReason::Overflowed => DiscardCause::LengthLimit,
        DeathReason::DeliveryLimit => DiscardCause::DeliveryLimit,
        _ => DiscardCause::Rejected,
    }
}
