//! Dead-lettering without `Rules::budgets_dead_letters`: all in the change that removes the messages.

use std::collections::VecDeque;

use ciqadamq_core::DeathReason;

use super::dead_letters::{discard_dead, trail_after_death};
use super::messages::enqueue_named;
use super::trail::Trail;
use crate::apply::Apply;
use crate::store::{Demand, Quota};
use crate::{Delivery, DropReason, PayloadId, ShareId, store};

/// The most entries of `x-death`.
const DEATHS_MAX: usize = 16;

/// The most queues and exchanges that the overflowing messages of one change are routed to. Further ones are dropped.
///
/// Only an overflow can cause another death within the same change.
const OVERFLOW_WORK_MAX: usize = 100_000;

/// The dead letters of the current change.
#[derive(Default)]
pub(crate) struct LegacyDeadLetters {
    waiting: VecDeque<LegacyLetter>,
    pub(crate) overflow_work: usize,
}

struct LegacyLetter {
    /// The delivery holds a reference to its payload.
    delivery: Delivery,
    trail: Trail,
    reason: DeathReason,
}

pub(super) fn give_up_within_change(cx: &mut Apply<'_>, id: ShareId, delivery: Delivery, reason: DeathReason) {
    match trail_after_death(cx, id, &delivery, reason, DEATHS_MAX) {
        Some(trail) => cx.legacy_dead_letters.waiting.push_back(LegacyLetter { delivery, trail, reason }),
        None => discard_dead(cx, delivery, reason),
    }
}

/// Publishes the dead letters of the current change. Returns whether there were any.
pub(crate) fn publish_legacy_dead_letters(cx: &mut Apply<'_>) -> bool {
    let has_any = !cx.legacy_dead_letters.waiting.is_empty();
    while let Some(letter) = cx.legacy_dead_letters.waiting.pop_front() {
        publish_dead_letter(cx, letter);
    }
    has_any
}

fn publish_dead_letter(cx: &mut Apply<'_>, LegacyLetter { delivery, mut trail, reason }: LegacyLetter) {
    let mut queues = dead_letter_queues(cx, &trail, reason);
    if queues.is_empty() {
        return discard_dead(cx, delivery, reason);
    }
    // The first copy takes the place of the message, so even a full store has room for it.
    if store::admit(cx, &Demand::of_copies(queues.len() - 1, Quota::Stored)).is_err() {
        for _ in queues.drain(1..) {
            cx.out.report_dropped(None, delivery.clone(), DropReason::QueueFull, None);
        }
    }
    trail.place = Some((PayloadId(cx.data.next_id()), 0));
    let letter = delivery.with_trail(trail);
    let room = store::room(cx, Quota::Stored);
    for id in queues {
        enqueue_named(cx, id, &letter, None, &room);
    }
    cx.out.unused.push(letter.payload);
    // The next admission must see that this reference is gone.
    cx.settle();
}

fn dead_letter_queues(cx: &mut Apply<'_>, trail: &Trail, reason: DeathReason) -> Vec<ShareId> {
    let is_overflow = reason == DeathReason::Overflowed;
    let has_run_out = is_overflow && cx.legacy_dead_letters.overflow_work >= OVERFLOW_WORK_MAX;
    let Some(address) = trail.address.as_ref().filter(|_| !has_run_out) else { return Vec::new() };
    let reach = cx.index.reach(address, false);
    let work = reach.queues.len() + reach.exchanges;
    cx.spend(work);
    cx.legacy_dead_letters.overflow_work += if is_overflow { work } else { 0 };
    let is_open =
        |id: &ShareId| cx.data.shares.get(id).is_some_and(|to| !trail.would_circle(&to.key.filter, DEATHS_MAX));
    reach.queues.into_keys().filter(is_open).collect()
}

/// The queues that a routing key reaches without `Rules::routes_through_exchanges`.
pub(crate) fn queues_without_exchanges(cx: &Apply<'_>, key: &str, is_direct: bool) -> Vec<ShareId> {
    match is_direct {
        true => cx.index.queues.get(key).copied().into_iter().collect(),
        false => cx.index.bindings.matching(key.split('.')),
    }
}
