//! `at-least-once`: a queue keeps a dead letter until all its targets take it, and tries again after some seconds.

use std::collections::BTreeSet;

use super::dead_letters::{Permit, may_keep_dead_letter, route_dead_letter};
use super::letters::{DeadLetter, Held, Letters};
use super::queue::NamedQueue;
use super::route::Via;
use crate::apply::Apply;
use crate::rules::Rules;
use crate::sessions::Share;
use crate::store::{Cost, Demand, Quota};
use crate::{DiscardCause, Millis, PayloadId, ShareId, publish, sessions, store};

const RETRY_MILLIS: Millis = 1000;
/// The time between retries doubles this often while no letter passes.
const RETRY_DOUBLINGS_MAX: u8 = 4;
/// One retry ends when this many letters have been held or referred again. They go to the back, so the next retry tries
/// others.
const MISSES_MAX: usize = 256;

/// Whether a target has no room. Another user's queue blocks a letter only if it is the only target, which is also the
/// rule for a published message.
pub(super) fn is_blocked(
    cx: &Apply<'_>,
    letter: &DeadLetter,
    queues: &[(ShareId, Via)],
    has_subscribers: bool,
) -> bool {
    let room = store::room(cx, Quota::Stored);
    let is_only_target = queues.len() == 1 && !has_subscribers;
    let sender = letter.giver.payer.as_ref().map(|payer| payer.key);
    let blocks = |(id, via): &(ShareId, Via)| {
        let may_block = |share: &&Share| share.creator().is_none_or(|user| is_only_target || sender == Some(user));
        let copy = || letter.delivery.clone().arriving(*via);
        cx.data.shares.get(id).filter(may_block).is_some() && publish::obstacle(cx, *id, &copy(), &room).is_some()
    };
    let copies = Demand::of_copies(queues.len().saturating_sub(1), Quota::Stored);
    queues.iter().any(blocks) || !store::fits(cx, &copies, copies.reserve_tenths())
}

/// Whether a user's queue holds letters, and the account has no room for another. The queue then takes no new message.
pub(crate) fn holds_too_much(cx: &Apply<'_>, share: &Share) -> bool {
    let first = share.queue.as_ref().and_then(|queue| queue.extension.held.letters.items().front());
    let Some((user, letter)) = share.creator().zip(first) else { return false };
    !may_keep_dead_letter(cx, user, &Cost::of_waiting_dead_letter(letter))
}

pub(super) fn hold(cx: &mut Apply<'_>, DeadLetter { queue: id, giver, delivery }: DeadLetter) {
    let rules = cx.data.rules;
    let Some(queue) = cx.data.queue_mut(id) else { return cx.out.unused.push(delivery.payload) };
    let held = &mut queue.extension.held;
    if held.letters.items().is_empty() {
        held.payer = giver.payer;
        held.retry_at = next_retry(held, cx.now, rules);
    }
    cx.index.accounts.add(held.payer.as_ref(), &Cost::of_waiting_dead_letter(&delivery));
    held.letters.insert(usize::MAX, delivery);
    cx.changed_shares.insert(id);
}

pub(super) fn retry_held(cx: &mut Apply<'_>, id: ShareId) {
    let held = cx.data.queue(id).map(|queue| &queue.extension.held);
    let Some(held) = held.filter(|held| held.deadline() <= cx.now) else { return };
    let mut untried = held.letters.items().len();
    let mut misses = 0;
    let rules = cx.data.rules;
    if let Some(queue) = cx.data.queue_mut(id).filter(|_| rules.slows_letter_retries) {
        // `note_passed_letter` takes this back.
        queue.extension.held.failed_retries = queue.extension.held.failed_retries.saturating_add(1);
    }
    while untried > 0
        && misses < MISSES_MAX
        && cx.budget > 0
        && let Some(letter) = take_held(cx, id)
    {
        let attempt = route_dead_letter(cx, letter, Permit::Unknown);
        cx.spend(attempt.work);
        misses += usize::from(attempt.still_waits);
        untried -= 1;
    }
    if let Some(queue) = cx.data.queue_mut(id).filter(|_| misses > 0) {
        queue.extension.held.retry_at = next_retry(&queue.extension.held, cx.now, rules);
    }
}

/// The queue's targets take letters again, so its next retry need not wait long.
pub(super) fn note_passed_letter(cx: &mut Apply<'_>, id: ShareId) {
    let rules = cx.data.rules;
    if cx.data.queue(id).is_some_and(|queue| queue.extension.held.failed_retries > 0)
        && let Some(held) = cx.data.queue_mut(id).map(|queue| &mut queue.extension.held)
    {
        held.failed_retries = 0;
        held.retry_at = held.retry_at.min(next_retry(held, cx.now, rules));
    }
}

/// The retries of all queues fall on the same few times, and so share their log entries.
fn next_retry(held: &Held, now: Millis, rules: Rules) -> Millis {
    let interval = RETRY_MILLIS << held.failed_retries.min(RETRY_DOUBLINGS_MAX);
    let start = if rules.slows_letter_retries { now - now.rem_euclid(interval) } else { now };
    start.saturating_add(interval)
}

/// Whether an unused queue must stay, because its end could lose dead letters.
pub(super) fn awaits_dead_letters(cx: &Apply<'_>, id: ShareId) -> bool {
    let Some(queue) = cx.data.queue(id).filter(|queue| queue.holds_dead_letters()) else { return false };
    !queue.extension.held.letters.items().is_empty() || cx.data.unrouted_letters(id) > 0
}

pub(crate) fn purge_held(cx: &mut Apply<'_>, id: ShareId, cause: DiscardCause) {
    let Some(queue) = cx.data.queue_mut(id) else { return };
    let Held { payer, letters, .. } = std::mem::take(&mut queue.extension.held);
    if !letters.items().is_empty() {
        cx.index.accounts.remove(payer.as_ref(), &Cost::of_waiting_dead_letters(&letters));
        sessions::trace_shared(cx, id, cause, letters.items().len());
        store::release_later(cx, letters);
    }
}

/// Discards the letters of an `at-least-once` queue that wait to be routed, because the queue would hold them again
/// after a failed attempt.
pub(super) fn purge_retried(cx: &mut Apply<'_>, id: ShareId) {
    if !cx.data.rules.purges_retried_letters || !cx.data.queue(id).is_some_and(NamedQueue::holds_dead_letters) {
        return;
    }
    let all = cx.data.dead_letters.edit().iter_mut().chain([cx.data.referred.edit()]);
    for Letters { giver, waiting } in all.filter_map(|outgoing| outgoing.take_all(id)).collect::<Vec<_>>() {
        cx.index.accounts.remove(giver.payer.as_ref(), &Cost::of_waiting_dead_letters(&waiting));
        sessions::trace_shared(cx, id, DiscardCause::Purged, waiting.items().len());
        store::release_later(cx, waiting);
    }
}

pub(crate) fn drop_unreadable_held(cx: &mut Apply<'_>, id: ShareId, lost: &BTreeSet<PayloadId>) {
    let Some(held) = cx.data.queue_mut(id).map(|queue| &mut queue.extension.held) else { return };
    for letter in held.letters.extract(|letter| lost.contains(&letter.payload)) {
        cx.index.accounts.remove(held.payer.as_ref(), &Cost::of_waiting_dead_letter(&letter));
        cx.out.unused.push(letter.payload);
    }
}

/// The letter gets the queue's present target, which a policy may have corrected.
fn take_held(cx: &mut Apply<'_>, id: ShareId) -> Option<DeadLetter> {
    let giver = cx.data.giver(id);
    let queue = cx.data.queue_mut(id)?;
    let letter = queue.extension.held.letters.pop()?;
    cx.index.accounts.remove(queue.extension.held.payer.as_ref(), &Cost::of_waiting_dead_letter(&letter));
    let delivery = letter.with_changed_trail(|trail| {
        let Some((address, target)) = trail.address.as_mut().zip(queue.dead_lettering.as_ref()) else { return };
        address.exchange.clone_from(&target.exchange);
        if let Some(key) = &target.key {
            address.key.clone_from(key);
        }
    });
    Some(DeadLetter { queue: id, giver, delivery })
}
