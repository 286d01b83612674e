//! Hands dead letters to the driver, and routes them when it has responded.

use ciqadamq_core::Address;

use super::creators::keep_routing_headers;
use super::dead_letters::{Permit, route_dead_letter};
use super::letters::DeadLetter;
use crate::apply::Apply;
use crate::store::Cost;
use crate::{PayloadId, Reply, Resolution, RoutingHeaders, Ticket};

pub(super) fn refer(cx: &mut Apply<'_>, DeadLetter { queue, giver, delivery }: DeadLetter) {
    // The new place is the number of its ticket.
    let number = PayloadId(cx.data.next_id());
    let letter = delivery.with_changed_trail(|trail| trail.place = Some((number, 0)));
    let cost = Cost::of_waiting_dead_letter(&letter);
    cx.index.accounts.add(cx.data.referred.edit().push(queue, giver, letter), &cost);
}

pub(crate) fn resolve(cx: &mut Apply<'_>, ticket: Ticket, resolution: &Resolution) -> Reply {
    let kind = cx.data.referred.giver_of(ticket).map(|giver| usize::from(giver.payer.is_some()));
    let Some(kind) = kind.filter(|kind| cx.budgets.dead_letters[*kind] > 0) else { return Reply::Duplicate };
    let Some(letter) = cx.data.referred.edit().pop_from(ticket.queue) else { return Reply::Duplicate };
    cx.index.accounts.remove(letter.giver.payer.as_ref(), &Cost::of_waiting_dead_letter(&letter.delivery));
    let attempt = match resolution {
        Resolution::Origin(origin, priority) => {
            let letter = with_origin(cx, letter, origin, *priority);
            route_dead_letter(cx, letter, Permit::Unknown)
        }
        Resolution::Allowed(message) => route_dead_letter(cx, letter, Permit::Granted(message.as_deref())),
        Resolution::Forbidden => route_dead_letter(cx, letter, Permit::Denied),
    };
    cx.budgets.dead_letters[kind] = cx.budgets.dead_letters[kind].saturating_sub(attempt.work);
    Reply::Done
}

/// The publisher is not known any more, so the queue's creator pays for the routing headers.
fn with_origin(cx: &mut Apply<'_>, mut letter: DeadLetter, origin: &Address, priority: u8) -> DeadLetter {
    let payload = letter.delivery.payload;
    let payer = letter.giver.payer.clone();
    let cost = Cost::of_headers(&origin.headers);
    let has_room = payer.as_ref().is_none_or(|payer| cx.index.can_afford(cx.data, payer.key, &cost));
    if has_room && !origin.headers.is_empty() && !cx.data.routing_headers.contains_key(&payload) {
        keep_routing_headers(cx, payload, RoutingHeaders { payer, headers: origin.headers.clone() });
    }
    letter.delivery = letter.delivery.with_changed_trail(|trail| trail.close_gap(origin, priority));
    letter
}
