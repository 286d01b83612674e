//! Gives a new subscription of a persistent session its Retained Messages.
//!
//! A filter can match, or pass, any number of them. A long search therefore becomes a [`Replay`], which later entries
//! continue within their budget. It first counts the matches, so that the subscription gets all of them or none, and then
//! copies them. Newer messages wait in the backlog meanwhile, and the copies are inserted ahead of them.
//!
//! A replay leaves out a topic that has changed since the subscription, because the session gets that change as a new
//! message. The client would otherwise see the latest value before the older ones.

use std::collections::VecDeque;
use std::ops::Bound::Excluded;

use ciqadamq_core::filter_matches;
use serde::{Deserialize, Serialize};

use super::delivery::{enqueue, refill};
use super::discards::trace_session;
use crate::apply::{Apply, cause_of};
use crate::collections::Table;
use crate::retained::SHORT_SEARCH_VISITS;
use crate::store::{Demand, Quota, Room};
use crate::types::after;
use crate::{
    Delivery, DropReason, LossReason, Millis, PayloadId, QoS, Recipient, Retained, SessionId, State, StreamNotice,
    Subscription, Usage, events, gaps, retained, store, streams,
};

/// This many visits of a search count as one unit of the work budget.
const VISITS_PER_WORK: usize = 4;
/// The work that one session's replay gets before the next session has its turn.
const WORK_PER_TURN: usize = 128;

/// The unfinished replays.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Replays {
    /// In the order of the subscriptions. No list is empty.
    by_session: Table<SessionId, VecDeque<Replay>>,
    /// The session that has had the last turn.
    last_served: SessionId,
    /// The copies that the store has admitted, and that are not made yet.
    reserved: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Replay {
    subscription: Subscription,
    /// The last identifier before the subscription. A message with a higher one is newer.
    barrier: PayloadId,
    /// The last topic that the current pass has visited.
    after: Box<str>,
    pass: Pass,
    /// Whether the session's queue had room at the subscription.
    had_room: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Pass {
    Counting { matches: u64, qos_max: QoS },
    Copying { reserved: u64 },
}

impl State {
    /// Whether later entries will give a session further Retained Messages.
    pub fn is_replaying_to(&self, id: SessionId) -> bool {
        self.data.replays.barrier(id).is_some()
    }
}

impl Replays {
    pub(crate) fn is_empty(&self) -> bool {
        self.by_session.is_empty()
    }

    /// The copies that count against the store although no queue holds them yet.
    pub(crate) fn reserved(&self) -> u64 {
        self.reserved
    }

    /// The newest message that a session may get before its next Retained Message.
    pub(crate) fn barrier(&self, id: SessionId) -> Option<PayloadId> {
        Some(self.by_session.get(&id)?.front()?.barrier)
    }

    /// Whether one of a session's replays will copy this Retained Message, unless that changes first.
    pub(crate) fn would_copy(&self, id: SessionId, topic: &str, payload: PayloadId) -> bool {
        self.by_session.get(&id).into_iter().flatten().any(|replay| {
            let is_ahead = match replay.pass {
                // Otherwise a client could grow its full queue without end, by subscribing again and again.
                Pass::Counting { .. } => replay.had_room,
                Pass::Copying { reserved } => reserved > 0 && *replay.after < *topic,
            };
            is_ahead && payload <= replay.barrier && filter_matches(&replay.subscription.key.filter, topic)
        })
    }

    /// Whether the reserved copies are those of the replays, and each replay has its session.
    pub(crate) fn is_consistent(&self, has_session: impl Fn(&SessionId) -> bool) -> bool {
        let reserved: u64 = self.by_session.values().flatten().map(Replay::reserved).sum();
        reserved == self.reserved && self.by_session.keys().all(has_session)
    }

    /// The first replay of the session whose turn it is.
    fn next_turn(&mut self) -> Option<(SessionId, Replay)> {
        let mut in_turn = self.by_session.range_from(Excluded(&self.last_served)).chain(self.by_session.iter());
        let (id, replay) = in_turn.next().and_then(|(id, all)| Some((*id, all.front()?.clone())))?;
        drop(in_turn);
        self.last_served = id;
        Some((id, replay))
    }

    /// Replaces a session's first replay by its rest, or removes it.
    fn replace_first(&mut self, id: SessionId, rest: Option<Replay>) {
        let Some(all) = self.by_session.get_mut(&id) else { return };
        self.reserved -= all.pop_front().as_ref().map_or(0, Replay::reserved);
        if let Some(rest) = rest {
            self.reserved += rest.reserved();
            all.push_front(rest);
        } else if all.is_empty() {
            self.by_session.remove(&id);
        }
    }
}

impl Replay {
    fn reserved(&self) -> u64 {
        match self.pass {
            Pass::Counting { .. } => 0,
            Pass::Copying { reserved } => reserved,
        }
    }

    /// Continues the current pass for one turn. Returns where the next turn continues, unless the pass is complete.
    fn search(&self, cx: &mut Apply<'_>, mut found: impl FnMut(&Retained)) -> Option<Box<str>> {
        let visits_max = cx.budget.min(WORK_PER_TURN) * VISITS_PER_WORK;
        let filter = &self.subscription.key.filter;
        let step = retained::search(&cx.data.retained, filter, &self.after, visits_max, |retained| {
            if retained.delivery.payload <= self.barrier && expiry_of_copy(retained, cx.now) > cx.now {
                found(retained);
            }
        });
        cx.spend(step.visits.div_ceil(VISITS_PER_WORK).max(1));
        step.resume_after
    }
}

/// Queues all matching Retained Messages, or none if the queue is already full or the store has no room for them.
pub(super) fn replay(cx: &mut Apply<'_>, id: SessionId, subscription: &Subscription) {
    if cx.data.sessions.get(&id).is_none_or(|session| !session.is_persistent) {
        return;
    }
    let visits_max = match cx.data.rules.budgets_replays {
        true => SHORT_SEARCH_VISITS.min(cx.work_per_entry() * VISITS_PER_WORK),
        false => usize::MAX,
    };
    let mut copies = Vec::new();
    let step = retained::search(&cx.data.retained, &subscription.key.filter, "", visits_max, |retained| {
        copies.extend(Some(copy_of(retained, id, subscription, cx.now)).filter(|copy| copy.expires_at > cx.now));
    });
    let follows_earlier = !copies.is_empty() && cx.data.replays.barrier(id).is_some();
    if step.resume_after.is_none() && !follows_earlier {
        return queue_at_once(cx, id, copies);
    }
    let room = store::room(cx, Quota::Stored);
    let replay = Replay {
        had_room: cx
            .data
            .sessions
            .get(&id)
            .is_some_and(|session| !room.is_full(session.backlog.load(), session.kind())),
        subscription: subscription.clone(),
        barrier: PayloadId(cx.data.last_id),
        after: Box::default(),
        pass: Pass::Counting { matches: 0, qos_max: QoS::AtMostOnce },
    };
    let by_session = &mut cx.data.replays.edit().by_session;
    match by_session.get_mut(&id) {
        Some(all) => all.push_back(replay),
        None => by_session.insert(id, [replay].into()),
    }
}

/// Continues the replays in turn, until the entry's budget is spent.
pub(crate) fn continue_replays(cx: &mut Apply<'_>) {
    while cx.budget > 0
        && let Some((id, replay)) = cx.data.replays.edit().next_turn()
    {
        let rest = match replay.pass {
            Pass::Counting { matches, qos_max } => count(cx, id, replay, matches, qos_max),
            Pass::Copying { reserved } => copy(cx, id, replay, reserved),
        };
        if rest.is_none() {
            // Messages that bypass the log may wait for the end of the replay.
            cx.data.sessions.get(&id).inspect(|session| cx.out.wake(session));
        }
        cx.data.replays.edit().replace_first(id, rest);
        refill(cx, id);
    }
}

/// Ends a session's replays, and frees the room that they have reserved. Returns whether there were any.
pub(super) fn cancel_replays(cx: &mut Apply<'_>, id: SessionId) -> bool {
    let replays = cx.data.replays.edit();
    let cancelled = replays.by_session.remove(&id).unwrap_or_default();
    replays.reserved -= cancelled.iter().map(Replay::reserved).sum::<u64>();
    !cancelled.is_empty()
}

fn queue_at_once(cx: &mut Apply<'_>, id: SessionId, copies: Vec<Delivery>) {
    if copies.is_empty() {
        return;
    }
    let Some(loss) = obstacle(cx, id, copies.len(), None) else {
        return copies.into_iter().for_each(|copy| enqueue(cx, id, copy, &Room::Unlimited));
    };
    let Some(session) = cx.data.sessions.get(&id) else { return };
    for copy in copies {
        cx.out.report_dropped(Some(&session.client_id), copy, DropReason::QueueFull, Some(loss));
    }
}

/// One turn of the first pass. Returns the rest of the replay.
fn count(cx: &mut Apply<'_>, id: SessionId, replay: Replay, mut matches: u64, mut qos_max: QoS) -> Option<Replay> {
    let resume_after = replay.search(cx, |retained| {
        matches += 1;
        qos_max = qos_max.max(retained.delivery.qos.min(replay.subscription.options.qos));
    });
    if let Some(after) = resume_after {
        return Some(Replay { after, pass: Pass::Counting { matches, qos_max }, ..replay });
    }
    if matches == 0 {
        return None;
    }
    let Some(loss) = obstacle(cx, id, matches as usize, Some(replay.barrier)) else {
        return Some(Replay { after: Box::default(), pass: Pass::Copying { reserved: matches }, ..replay });
    };
    cx.out.notify(StreamNotice::Dropped(matches, DropReason::QueueFull));
    trace_session(cx, id, cause_of(Some(loss)), matches);
    if qos_max != QoS::AtMostOnce {
        gaps::note(cx, id);
        events::note_loss(cx, id, loss);
    }
    None
}

/// One turn of the second pass. Returns the rest of the replay.
fn copy(cx: &mut Apply<'_>, id: SessionId, replay: Replay, reserved: u64) -> Option<Replay> {
    let now = cx.now;
    let mut copies = Vec::new();
    let resume_after = replay.search(cx, |retained| copies.push(copy_of(retained, id, &replay.subscription, now)));
    let reserved = reserved.saturating_sub(copies.len() as u64);
    if !copies.is_empty() {
        let backlog = &mut cx.data.sessions.edit().get_mut(&id)?.backlog;
        cx.index.payloads.hold_all(&copies);
        backlog.insert_all(backlog.position_behind(replay.barrier), copies);
        // The node may widen the window.
        cx.data.sessions.get(&id).inspect(|session| cx.out.wake(session));
    }
    let after = resume_after.filter(|_| reserved > 0)?;
    Some(Replay { after, pass: Pass::Copying { reserved }, ..replay })
}

/// Prepares a session's queue for this many copies. Returns why it cannot take them, if that is so.
///
/// `barrier` is that of the replay, if the subscription was made earlier.
fn obstacle(cx: &mut Apply<'_>, id: SessionId, copies: usize, barrier: Option<PayloadId>) -> Option<LossReason> {
    // The copies have old identifiers, and would overtake the unread messages.
    streams::unstream(cx, id, &store::room(cx, Quota::Stored));
    let demand = Demand::of_copies(copies, Quota::Stored);
    if cx.data.rules.limits_retained_replay && !store::fits(cx, &demand, demand.reserve_tenths()) {
        return Some(LossReason::StoreFull);
    }
    let room = store::room(cx, Quota::Stored);
    let session = cx.data.sessions.get(&id)?;
    let mut load = session.backlog.load();
    let mut kind = session.kind();
    if let Some(barrier) = barrier.filter(|_| room.is_full(load, kind)) {
        // Judge the queue as it was at the subscription: the client was connected, and no newer message had to wait.
        kind.is_online = true;
        let newer = session.backlog.items().iter_from(session.backlog.position_behind(barrier));
        let visits = newer.inspect(|delivery| load -= Usage::of(delivery.size)).count();
        cx.spend(visits / VISITS_PER_WORK);
    }
    room.is_full(load, kind).then_some(LossReason::QueueFull)
}

fn copy_of(retained: &Retained, id: SessionId, subscription: &Subscription, now: Millis) -> Delivery {
    let recipient = Recipient { retain_as_published: true, ..Recipient::new(id, &subscription.options) };
    Delivery { expires_at: expiry_of_copy(retained, now), ..retained.delivery.copy_for(&recipient) }
}

fn expiry_of_copy(retained: &Retained, now: Millis) -> Millis {
    retained.delivery.expires_at.min(after(now, retained.queue_expiry_secs))
}
