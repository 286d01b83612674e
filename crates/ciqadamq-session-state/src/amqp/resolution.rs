//! Hands dead letters to the driver, and routes them when it has responded.

use ciqadamq_core::Address;

use super::dead_letters::Permit;
use super::letters::DeadLetter;
use crate::apply::Apply;
use crate::store::Cost;
use crate::{Delivery, PayloadId, Reply, Resolution, RoutingHeaders, Ticket};

impl Apply<'_> {
    pub(crate) fn refer(&mut self, DeadLetter { queue, giver, delivery }: DeadLetter) {
        // The new place is the number of its ticket.
        let number = PayloadId(self.data.next_id());
        let letter: Delivery = delivery.with_changed_trail(|trail| trail.place = Some((number, 0)));
        let cost = Cost::of_waiting_dead_letter(&letter);
        self.index.accounts.add(self.data.referred.push(queue, giver, letter), &cost);
    }

    pub(crate) fn resolve(&mut self, ticket: Ticket, resolution: &Resolution) -> Reply {
        let kind = self.data.referred.giver_of(ticket).map(|giver| usize::from(giver.payer.is_some()));
        let Some(kind) = kind.filter(|kind| self.budgets.dead_letters[*kind] > 0) else { return Reply::Duplicate };
        let Some(letter) = self.data.referred.pop_from(ticket.queue) else { return Reply::Duplicate };
        self.index.accounts.remove(letter.giver.payer.as_ref(), &Cost::of_waiting_dead_letter(&letter.delivery));
        let attempt = match resolution {
            Resolution::Origin(origin, priority) => {
                let letter: DeadLetter = self.with_origin(letter, origin, *priority);
                self.route_dead_letter(letter, Permit::Unknown)
            }
            Resolution::Allowed(message) => self.route_dead_letter(letter, Permit::Granted(message.as_deref())),
            Resolution::Forbidden => self.route_dead_letter(letter, Permit::Denied),
        };
        self.budgets.dead_letters[kind] = self.budgets.dead_letters[kind].saturating_sub(attempt.work);
        Reply::Done
    }

    /// The publisher is not known any more, so the queue's creator pays for the routing headers.
    pub(crate) fn with_origin(&mut self, mut letter: DeadLetter, origin: &Address, priority: u8) -> DeadLetter {
        let payload: PayloadId = letter.delivery.payload;
        let payer = letter.giver.payer.clone();
        let cost = Cost::of_headers(&origin.headers);
        let has_room: bool = payer.as_ref().is_none_or(|payer| self.index.can_afford(self.data, payer.key, &cost));
        if has_room && !origin.headers.is_empty() && !self.data.routing_headers.contains_key(&payload) {
            self.keep_routing_headers(payload, RoutingHeaders { payer, headers: origin.headers.clone() });
        }
        letter.delivery = letter.delivery.with_changed_trail(|trail| trail.close_gap(origin, priority));
        letter
    }
}
