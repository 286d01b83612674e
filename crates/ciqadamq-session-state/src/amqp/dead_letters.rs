//! Moves the messages that a queue gives up to its dead-letter exchange, over as many entries as that needs.
//!
//! A dead letter shares the payload of its message. It enters the MQTT exchange only after the driver has checked the
//! rights of its queue's creator.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use ciqadamq_core::{Address, Death, DeathReason};

use super::held_letters::{hold, is_blocked, note_passed_letter};
use super::legacy::give_up_within_change;
use super::letters::DeadLetter;
use super::messages::enqueue_named;
use super::queue::NamedQueue;
use super::referral::refer;
use super::route::Via;
use super::trail::Trail;
use crate::apply::Apply;
use crate::store::{Cost, Demand, FAIR_SHARE, Quota};
use crate::{
    Delivery, DiscardCause, DropReason, HolderKind, Message, PayloadId, Reply, ShareId, publish, sessions, store,
};

/// The most entries of `x-death`. A chain of delay queues has one for each bit of the delay.
const DEATHS_MAX: usize = 64;

/// The copies of one message at which its dead letters stop multiplying. Queues that dead-letter to each other would
/// otherwise make one copy for each path through them.
const COPIES_MAX: usize = 1000;

/// Whether a dead letter may enter the MQTT exchange.
#[derive(Clone, Copy)]
pub(super) enum Permit<'a> {
    Unknown,
    /// The value is the message for the MQTT subscribers, if there are any.
    Granted(Option<&'a Message>),
    Denied,
}

/// The result of routing a dead letter.
pub(super) struct Attempt {
    pub(super) work: usize,
    /// Whether the letter was held by its queue, or referred to the driver.
    pub(super) still_waits: bool,
}

/// Dead-letters or discards a message that has left a queue. Takes over the message's reference.
pub(crate) fn give_up(cx: &mut Apply<'_>, id: ShareId, delivery: Delivery, reason: DeathReason) {
    if !cx.data.rules.budgets_dead_letters {
        return give_up_within_change(cx, id, delivery, reason);
    }
    let Some(trail) = trail_after_death(cx, id, &delivery, reason, DEATHS_MAX) else {
        sessions::trace_shared(cx, id, cause_of_death(reason), 1);
        return discard_dead(cx, delivery, reason);
    };
    let letter = delivery.with(delivery.qos, false, &[]).with_trail(trail);
    let cost = Cost::of_waiting_dead_letter(&letter);
    let giver = cx.data.giver(id);
    if giver.payer.as_ref().is_some_and(|payer| !may_keep_dead_letter(cx, payer.key, &cost)) {
        sessions::trace_shared(cx, id, DiscardCause::AccountFull, 1);
        return discard_dead(cx, letter, reason);
    }
    send_dead_letter(cx, DeadLetter { queue: id, giver, delivery: letter });
}

/// Queues a dead letter, which is routed when an entry has budget left.
pub(crate) fn send_dead_letter(cx: &mut Apply<'_>, DeadLetter { queue, giver, delivery }: DeadLetter) {
    let cost = Cost::of_waiting_dead_letter(&delivery);
    let payer = cx.data.dead_letters.edit()[usize::from(giver.payer.is_some())].push(queue, giver, delivery);
    cx.index.accounts.add(payer, &cost);
}

/// `None` if the queue has no dead-letter exchange.
pub(super) fn trail_after_death(
    cx: &Apply<'_>,
    id: ShareId,
    delivery: &Delivery,
    reason: DeathReason,
    deaths_max: usize,
) -> Option<Trail> {
    let share = cx.data.shares.get(&id)?;
    let target = share.queue.as_ref()?.dead_lettering.as_ref()?;
    let mut trail = delivery.trail().map(Cow::Borrowed).unwrap_or_default();
    if trail.address.is_none() && cx.data.rules.refers_dead_letters {
        trail.to_mut().open_gap(target);
    }
    trail.after_death(&share.key.filter, target, reason, cx.now, deaths_max)
}

/// Whether a queue should give up no more messages until its dead letters are routed.
pub(super) fn has_many_dead_letters(cx: &Apply<'_>, id: ShareId) -> bool {
    cx.data.unrouted_letters(id) >= cx.work_per_entry()
}

/// Routes waiting dead letters until the entry's budgets are spent. Returns whether it has routed any.
pub(crate) fn route_dead_letters(cx: &mut Apply<'_>) -> bool {
    if !cx.data.has_dead_letters() {
        return false;
    }
    let mut has_routed = false;
    for kind in 0..cx.data.dead_letters.len() {
        while cx.budgets.dead_letters[kind] > 0
            && !cx.data.dead_letters[kind].is_empty()
            && let Some(letter) = cx.data.dead_letters.edit()[kind].pop()
        {
            cx.index.accounts.remove(letter.giver.payer.as_ref(), &Cost::of_waiting_dead_letter(&letter.delivery));
            let work = route_dead_letter(cx, letter, Permit::Unknown).work;
            cx.budgets.dead_letters[kind] = cx.budgets.dead_letters[kind].saturating_sub(work);
            has_routed = true;
        }
    }
    has_routed
}

pub(super) fn discard_dead(cx: &mut Apply<'_>, delivery: Delivery, reason: DeathReason) {
    match reason {
        DeathReason::Expired => cx.out.discard(None, [delivery], DropReason::Expired),
        DeathReason::Overflowed => cx.out.discard(None, [delivery], DropReason::QueueFull),
        DeathReason::DeliveryLimit => cx.out.discard(None, [delivery], DropReason::Ended),
        // A consumer has received the message, so no hook reports it as dropped.
        _ => cx.out.unused.push(delivery.payload),
    }
}

pub(crate) fn drop_unreadable_letters(cx: &mut Apply<'_>, lost: &BTreeSet<PayloadId>) {
    let all = cx.data.dead_letters.edit().iter_mut().chain([cx.data.referred.edit()]);
    for (payer, letter) in all.flat_map(|outgoing| outgoing.extract(|letter| lost.contains(&letter.payload))) {
        cx.index.accounts.remove(payer.as_ref(), &Cost::of_waiting_dead_letter(&letter));
        cx.out.unused.push(letter.payload);
    }
}

pub(super) fn route_dead_letter(cx: &mut Apply<'_>, letter: DeadLetter, permit: Permit<'_>) -> Attempt {
    let sender = letter.giver.payer.clone().map(|payer| store::as_sender(cx, payer));
    let previous = std::mem::replace(&mut cx.sender, sender);
    let mut work = 1;
    let queue = letter.queue;
    let still_waits = try_route(cx, letter, permit, &mut work);
    if !still_waits {
        note_passed_letter(cx, queue);
    }
    // The next admission must see that the letter's own reference is gone.
    cx.settle();
    cx.sender = previous;
    Attempt { work, still_waits }
}

/// Returns [`Attempt::still_waits`].
fn try_route(cx: &mut Apply<'_>, letter: DeadLetter, permit: Permit<'_>, work: &mut usize) -> bool {
    let mut trail = letter.delivery.trail().cloned().unwrap_or_default();
    let Some((address, death)) = trail.address.as_ref().zip(trail.deaths.first().cloned()) else {
        cx.out.unused.push(letter.delivery.payload);
        return false;
    };
    let is_denied = matches!(permit, Permit::Denied);
    let address = with_routing_headers(cx, address, letter.delivery.payload);
    let reach = cx.index.reach(&address, !is_denied);
    *work += reach.work() + address.headers.len();
    if trail.marks.gap.is_some() || reach.has_entered_mqtt && matches!(permit, Permit::Unknown) {
        refer(cx, letter);
        return true;
    }

    let message = match permit {
        Permit::Granted(message) if reach.has_entered_mqtt => message,
        _ => None,
    };
    let has_route = !reach.queues.is_empty() || message.is_some();
    let message = message.filter(|_| !is_looping(cx, &trail, &reach.queues));
    let queues = without_cycles(cx, reach.queues, &trail, &death, letter.delivery.payload);
    let may_wait = cx.data.queue(letter.queue).is_some_and(NamedQueue::holds_dead_letters);
    if may_wait && (!has_route || is_blocked(cx, &letter, &queues, message.is_some())) {
        hold(cx, letter);
        return true;
    }
    if let Some(message) = message {
        match publish::publish_to_subscribers(cx, message, may_wait) {
            Ok(Reply::Published(count)) => *work += count,
            _ if may_wait => {
                hold(cx, letter);
                return true;
            }
            _ => cx.out.trace(HolderKind::Queue, &death.queue, DiscardCause::StoreFull, 1),
        }
        cx.out.effects.wills.push(message.clone());
    }

    let is_lost = queues.is_empty() && message.is_none();
    if is_denied {
        cx.out.trace(HolderKind::Queue, &death.queue, DiscardCause::Forbidden, 1);
    } else if is_lost {
        let cause = if has_route { DiscardCause::Cycle } else { DiscardCause::Unroutable };
        cx.out.trace(HolderKind::Queue, &death.queue, cause, 1);
    }
    if is_lost {
        discard_dead(cx, letter.delivery, death.reason);
    } else {
        trail.place = Some((PayloadId(cx.data.next_id()), 0));
        enqueue_dead_letter(cx, letter.delivery.with_trail(trail), &death.queue, &queues);
    }
    false
}

/// Whether a letter has been given up again without a client's help, and its way leads back to a queue that it has left.
///
/// The subscribers had it after its first death. Queues that feed each other would repeat it once for each path.
fn is_looping(cx: &Apply<'_>, trail: &Trail, queues: &BTreeMap<ShareId, Via>) -> bool {
    let is_revisited = |id| cx.data.shares.get(id).is_some_and(|to| trail.would_circle(&to.key.filter, DEATHS_MAX));
    cx.data.rules.ends_dead_letter_loops && trail.automatic_deaths().nth(1).is_some() && queues.keys().any(is_revisited)
}

fn without_cycles(
    cx: &mut Apply<'_>,
    queues: BTreeMap<ShareId, Via>,
    trail: &Trail,
    death: &Death,
    payload: PayloadId,
) -> Vec<(ShareId, Via)> {
    let is_open =
        |id: &ShareId| cx.data.shares.get(id).is_some_and(|to| !trail.would_circle(&to.key.filter, DEATHS_MAX));
    let mut queues: Vec<_> = queues.into_iter().filter(|(id, _)| is_open(id)).collect();
    let is_cascade = trail.automatic_deaths().nth(1).is_some();
    if is_cascade && queues.len() > 1 && cx.index.payloads.references(payload) >= COPIES_MAX {
        cx.out.trace(HolderKind::Queue, &death.queue, DiscardCause::Cycle, queues.len() as u64 - 1);
        queues.truncate(1);
    }
    queues
}

/// The copies that find no room count as discards of `source`. Only the first fires a hook, as there may be thousands.
fn enqueue_dead_letter(cx: &mut Apply<'_>, letter: Delivery, source: &str, queues: &[(ShareId, Via)]) {
    // The first copy takes the place of the message, so even a full store has room for it.
    let is_admitted = store::admit(cx, &Demand::of_copies(queues.len().saturating_sub(1), Quota::Stored)).is_ok();
    let room = store::room(cx, Quota::Stored);
    let mut is_whole = true;
    for (number, (id, via)) in queues.iter().enumerate() {
        let copy = letter.clone().arriving(*via);
        let obstacle = publish::obstacle(cx, *id, &copy, &room);
        match obstacle.or((number > 0 && !is_admitted).then_some(DiscardCause::StoreFull)) {
            Some(cause) => {
                cx.out.trace(HolderKind::Queue, source, cause, 1);
                is_whole = false;
            }
            None => {
                enqueue_named(cx, *id, &copy, None, &room);
                // The next queue may have the same creator, whose account must show this copy.
                cx.recount();
            }
        }
    }
    if is_whole {
        cx.out.unused.push(letter.payload);
    } else {
        cx.out.discard(None, [letter], DropReason::QueueFull);
    }
}

fn with_routing_headers<'t>(cx: &Apply<'_>, address: &'t Address, payload: PayloadId) -> Cow<'t, Address> {
    match cx.data.routing_headers.get(&payload) {
        Some(routing) => Cow::Owned(Address { headers: routing.headers.clone(), ..address.clone() }),
        None => Cow::Borrowed(address),
    }
}

pub(super) fn may_keep_dead_letter(cx: &Apply<'_>, user: u64, cost: &Cost) -> bool {
    let has_fair_share = cx.index.accounts.dead_letters(user).share(&cx.limits) >= FAIR_SHARE;
    !has_fair_share && cx.index.can_afford(cx.data, user, cost)
}

pub(super) fn cause_of_death(reason: DeathReason) -> DiscardCause {
    match reason {
        DeathReason::Expired => DiscardCause::Expired,
        DeathReason::Overflowed => DiscardCause::LengthLimit,
        DeathReason::DeliveryLimit => DiscardCause::DeliveryLimit,
        _ => DiscardCause::Rejected,
    }
}
