//! The dead letters that the state cannot route alone, because it can read neither content nor permissions.
//!
//! The leader's driver reads each [`Referral`] and proposes its [`Resolution`]. The order of fields and variants is part of
//! the format.

use ciqadamq_core::{Address, Revision};
use serde::{Deserialize, Serialize};

use super::creators::keep_routing_headers;
use super::dead_letters::{Permit, route_dead_letter};
use super::letters::DeadLetter;
use crate::apply::Apply;
use crate::store::Cost;
use crate::{Delivery, Message, Owner, PayloadId, Reply, RoutingHeaders, ShareId, State};

/// The creator of a queue, whose rights apply to the queue's dead letters.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Creator {
    /// Nobody has declared the queue since version 5.
    #[default]
    Unknown,
    /// An import, or a superuser of another plugin.
    Administrator,
    /// The built-in user with this name.
    User(Box<str>),
    /// A login whose rights are known only while it is connected.
    External,
}

/// Identifies a [`Referral`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ticket {
    /// The queue that has given the message up. It may have ended.
    pub queue: ShareId,
    pub(crate) number: PayloadId,
}

/// A dead letter that waits for the driver.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Referral {
    /// The ticket to pass to [`crate::Operation::Resolve`].
    pub ticket: Ticket,
    /// The creator of its queue.
    pub creator: Creator,
    /// The dead letter.
    pub letter: Delivery,
    /// The key with which the letter would enter the MQTT exchange. `None` asks for [`Resolution::Origin`].
    pub key: Option<Box<str>>,
}

/// The driver's response to a [`Referral`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Resolution {
    /// The address that the message was published to, and its priority. The state lacks them, because the queue had no
    /// dead-letter exchange then.
    Origin(Address, u8),
    /// The letter may enter the MQTT exchange. The message is for the subscribers, if there are any.
    Allowed(Option<Box<Message>>),
    /// The letter may take only the routes that avoid the MQTT exchange.
    Forbidden,
}

impl Creator {
    pub(crate) fn of(login: &Owner) -> Self {
        match login.user() {
            _ if login.login == Revision::EXTERNAL_SUPERUSER => Self::Administrator,
            Some(name) if !login.login.is_external() => Self::User(name.into()),
            _ => Self::External,
        }
    }
}

impl State {
    /// The referrals of the queue whose turn follows `last`. They must be resolved in this order.
    ///
    /// There are none during a restore, which may not have brought their recipients back yet.
    pub fn referrals(&self, last: ShareId) -> impl Iterator<Item = Referral> {
        let next = self.data.referred.next_after(last).filter(|_| !self.is_restoring());
        next.into_iter().flat_map(|(queue, letters)| {
            letters.waiting.items().iter().map(move |letter| {
                let trail = letter.trail().filter(|trail| trail.marks.gap.is_none());
                Referral {
                    ticket: Ticket { queue, number: letter.place().0 },
                    creator: letters.giver.creator.clone(),
                    key: trail.and_then(|trail| Some(trail.address.as_ref()?.key.clone())),
                    letter,
                }
            })
        })
    }
}

pub(super) fn refer(cx: &mut Apply<'_>, DeadLetter { queue, giver, delivery }: DeadLetter) {
    // The letter gets a new place, which also serves as the number of its ticket.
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
