//! Moves messages between backlogs and windows.
//!
//! After every record, a session with room in its window has an empty backlog. So have all its groups, unless its
//! Receive Maximum holds them back. The exception is a session that waits for its turn to read a stream, or for Retained
//! Messages that must go first.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::num::NonZeroU16;

use super::groups::give_back;
use super::replay::Replays;
use super::share::Share;
use super::work;
use crate::apply::{Apply, Output};
use crate::rules::Rules;
use crate::scheduler::Attempt;
use crate::store::{COPY_BYTES, COPY_MEMORY, Demand, QueueKind, Quota, Room, window_max, with_reserve};
use crate::streams::{Streams, interleave, next_in};
use crate::{
    Ack, Delivery, DropReason, Effect, Millis, Nack, Notice, OfflineNotices, PayloadId, Recipient, Refusal, Session,
    SessionId, ShareId, events, gaps, streams,
};

pub(crate) fn enqueue(cx: &mut Apply<'_>, id: SessionId, delivery: Delivery, room: &Room) {
    let Some(session) = cx.data.sessions.edit().get_mut(&id) else { return };
    cx.index.payloads.hold(delivery.payload, delivery.size);
    let has_room = session.has_room();
    if has_room && !is_behind(&cx.data.streams, &cx.data.replays, session) {
        return cx.out.offer(session, delivery, cx.now);
    }
    if session.link.is_none() {
        if cx.out.offline_notices == OfflineNotices::Report {
            cx.out.tell(Effect::Notice(Notice::QueuedOffline(session.client_id.clone(), delivery.clone())));
        }
    } else if session.backlog.items().is_empty() {
        // The node may widen the window.
        cx.out.wake(session);
    }
    let kind = session.kind();
    // A worker's queue must keep the messages of the backend's groups. If it is full, a new message for the worker
    // itself is dropped instead.
    let is_for_worker = !session.is_input_queue && !delivery.is_shared();
    let is_left_out = room.keeps_all(kind) && is_for_worker && room.is_full(session.backlog.load(), kind);
    let dropped = if is_left_out { vec![delivery] } else { room.push(&mut session.backlog, delivery, kind) };
    cx.out.discard(Some(&session.client_id), dropped, DropReason::QueueFull);
    if has_room {
        refill(cx, id);
    }
}

pub(crate) fn acknowledge(cx: &mut Apply<'_>, id: SessionId, acks: &[(u64, Ack)]) {
    if events::awaits_acknowledgements(cx) {
        acks.iter().for_each(|(position, _)| events::note_acknowledgement(cx, id, *position));
    }
    let Some(session) = cx.data.sessions.edit().get_mut(&id) else { return };
    let mut jobs = Vec::new();
    let mut oldest_job = None;
    for &(position, ack) in acks {
        match ack {
            Ack::Received => {
                session.window.mark_received(position);
                cx.out.wake(session);
            }
            Ack::Settled => match session.window.settle(position) {
                Some(sent) if sent.job().is_some() => {
                    oldest_job = oldest_job.into_iter().chain([position]).min();
                    jobs.push(sent);
                }
                sent => cx.out.unused.extend(sent.map(|sent| sent.payload)),
            },
        }
    }
    for sent in jobs {
        let left = work::finish(cx, id, sent, Attempt::Succeeded);
        cx.out.unused.extend(left.map(|sent| sent.payload));
    }
    work::note_progress(cx, id, oldest_job);
    refill(cx, id);
}

pub(crate) fn decline(cx: &mut Apply<'_>, id: SessionId, declined: &[(u64, Nack)]) {
    for &(position, decline) in declined {
        let attempt = match decline {
            Nack::Discard => Attempt::Discarded,
            Nack::Return => Attempt::Excused,
            Nack::Fail(reason) => Attempt::Failed(reason),
        };
        let Some(declined) = take_from_window(cx, id, position) else { continue };
        work::note_progress(cx, id, declined.job().map(|_| position));
        let Some(delivery) = work::finish(cx, id, declined, attempt) else { continue };
        if delivery.leaves_gap(cx.now) && (decline == Nack::Discard || !delivery.is_shared()) {
            gaps::note(cx, id);
        }
        if decline == Nack::Discard {
            events::push_discarded(cx, id, delivery.payload);
            cx.out.unused.push(delivery.payload);
        } else {
            give_back(cx, delivery, false);
        }
    }
    refill(cx, id);
}

/// Adapts the connected sessions to `Rules::skips_held_ids`. Some may have waited for a Packet Identifier.
pub(crate) fn begin_skipping_ids(cx: &mut Apply<'_>) {
    for id in cx.index.connections.values().copied().collect::<Vec<_>>() {
        let Some(session) = cx.data.sessions.edit().get_mut(&id) else { continue };
        let has_waited = !session.has_free_id();
        session.link.iter_mut().for_each(|link| link.skips_held_ids = true);
        if has_waited {
            refill(cx, id);
        }
    }
}

/// A window has at most a fair share of the store.
pub(super) fn limit_window(cx: &Apply<'_>, window: NonZeroU16) -> NonZeroU16 {
    let max = u16::try_from(window_max(&cx.limits).messages).ok().and_then(NonZeroU16::new);
    max.filter(|_| cx.data.rules.limits_windows).map_or(window, |max| window.min(max))
}

pub(crate) fn widen(cx: &mut Apply<'_>, id: SessionId, window: NonZeroU16) -> Result<(), Refusal> {
    let window = limit_window(cx, window);
    let session = cx.data.sessions.edit().get_mut(&id).ok_or(Refusal::Stale)?;
    session.link.as_mut().ok_or(Refusal::Stale)?.window = window;
    refill(cx, id);
    Ok(())
}

/// See `Link::must_bind`.
pub(crate) fn bind(cx: &mut Apply<'_>, id: SessionId, position: u64) -> Result<(), Refusal> {
    let session = cx.data.sessions.edit().get_mut(&id).ok_or(Refusal::Stale)?;
    let link = session.link.as_mut().ok_or(Refusal::Stale)?;
    link.bound = link.bound.max(position);
    cx.out.wake(session);
    Ok(())
}

/// Fills a window from the session's backlog, streams and groups. The oldest message goes first, so none starves.
pub(crate) fn refill(cx: &mut Apply<'_>, id: SessionId) {
    events::check_stream_loss(cx, id);
    let streams = &cx.data.streams;
    let Some(session) = cx.data.sessions.edit().get_mut(&id) else { return };
    let lanes = if session.has_room() { streams.unread_lanes(session) } else { Vec::new() };
    let before = session.reader();
    let mut is_postponed = false;
    let groups = session.shares.iter().take_while(|_| session.has_room_for_shared());
    let mut fronts: BinaryHeap<_> = groups.filter_map(|id| front_of(*id, cx.data.shares.get(id)?)).collect();
    let reading_work = reading_work(cx.data.rules, session);
    let barrier = cx.data.replays.barrier(id);
    while session.has_room() && !is_postponed {
        let shared = fronts.peek().filter(|_| session.has_room_for_shared());
        let shared = shared.map(|Reverse((payload, id))| (*payload, Next::Share(*id))).into_iter();
        let own = session.backlog.items().front().map(|delivery| (delivery.payload, Next::Own));
        let broadcast = next_in(&lanes, session.cursor);
        let unread = broadcast.map(|broadcast| (broadcast.delivery.payload, Next::Stream));
        match (shared.chain(own).chain(unread).min(), broadcast) {
            (Some((payload, _)), _) if barrier.is_some_and(|barrier| payload > barrier) => break,
            (Some((_, Next::Own)), _) => {
                let Some(delivery) = session.backlog.pop() else { break };
                cx.out.offer(session, delivery, cx.now);
            }
            (Some((_, Next::Share(id))), _) => {
                let Some(share) = cx.data.shares.edit().get_mut(&id) else { break };
                offer_shared(&mut cx.out, session, (id, share), cx.now);
                fronts.pop();
                fronts.extend(front_of(id, share));
            }
            (Some(_), Some(_)) if cx.budget == 0 => is_postponed = true,
            (Some((payload, _)), Some(broadcast)) => {
                cx.budget = cx.budget.saturating_sub(reading_work);
                session.cursor = payload;
                // Messages that bypass the log may wait behind this one, even if the session gets no copy of it.
                cx.out.wake(session);
                let mut ahead = 0;
                for copy in session.copies_of(broadcast) {
                    cx.index.payloads.hold(copy.payload, copy.size);
                    if session.has_room() {
                        cx.out.offer(session, copy, cx.now);
                    } else {
                        session.backlog.insert(ahead, copy);
                        ahead += 1;
                    }
                }
            }
            _ => {
                // The session has read everything. With its cursor at the end, later calls need not search its streams.
                session.cursor = session.cursor.max(streams.newest);
                break;
            }
        }
    }
    let waits_for_member = |id: &&ShareId| {
        cx.data
            .shares
            .get(*id)
            .is_some_and(|share| !share.backlog.items().is_empty() && front_of(**id, share).is_none())
    };
    cx.changed_shares.extend(session.shares.iter().filter(waits_for_member));
    let has_moved = !lanes.is_empty() && session.cursor != before.cursor;
    let first_stream = is_postponed.then(|| streams.of(session).first().map(|(filter, _)| Box::<str>::from(*filter)));
    if let Some(filter) = first_stream.flatten() {
        streams::request_round(cx, &filter);
    }
    if has_moved {
        streams::move_reader(cx, id, before);
    }
}

/// Merges a session's unread stream messages into its backlog. The new copies drop nothing from other queues, so the
/// copies that do not fit into the store are lost.
pub(crate) fn take_unread(cx: &mut Apply<'_>, id: SessionId, unread: Vec<Delivery>, room: &Room) {
    let used = cx.index.charged(cx.data);
    let reserve_tenths = Demand::of_copies(0, Quota::Stored).reserve_tenths();
    let ceiling = cx.limits.of_store().map(|limit| with_reserve(limit, reserve_tenths));
    let copies_within = |ceiling: u64, used: u64, charge: u64| match room {
        Room::Limited { .. } if ceiling > 0 => ceiling.saturating_sub(used) / charge,
        _ => u64::MAX,
    };
    let copies_max = copies_within(ceiling.bytes, used.bytes, COPY_BYTES).min(copies_within(
        ceiling.memory,
        used.memory,
        COPY_MEMORY,
    ));
    let Some(session) = cx.data.sessions.edit().get_mut(&id) else { return };
    let before = session.backlog.load();
    unread.iter().for_each(|copy| cx.index.payloads.hold(copy.payload, copy.size));
    let oldest_unread = unread.first().map_or(PayloadId(u64::MAX), |first| first.payload);
    for delivery in interleave(session.backlog.split_off_newer(oldest_unread), unread) {
        session.backlog.insert(session.queued(), delivery);
    }
    // Each lane has had a length limit of its own, so their sum gets the limit of an online queue.
    let kind = QueueKind { is_online: true, ..session.kind() };
    let mut dropped = room.trim(&mut session.backlog, before, kind);
    let len_max = if room.keeps_all(kind) { u64::MAX } else { before.messages.saturating_add(copies_max) };
    dropped.extend(session.backlog.drop_while(|load| load.messages > len_max));
    cx.out.discard(Some(&session.client_id), dropped, DropReason::QueueFull);
}

/// Removes a message from a session's window. The caller takes over its reference.
pub(crate) fn take_from_window(cx: &mut Apply<'_>, id: SessionId, position: u64) -> Option<Delivery> {
    cx.data.sessions.edit().get_mut(&id)?.window.settle(position)
}

/// The queue that holds a session's oldest message.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Next {
    Own,
    Stream,
    Share(ShareId),
}

/// The first message of a group, if any member may take it. `Reverse` puts the oldest message on top of the heap.
fn front_of(id: ShareId, group: &Share) -> Option<Reverse<(PayloadId, ShareId)>> {
    let first = group.backlog.items().front()?;
    (first.affinity().is_none() && group.work.is_none()).then_some(Reverse((first.payload, id)))
}

/// The work of reading one message of a stream, which is compared with each subscription.
pub(crate) fn reading_work(rules: Rules, session: &Session) -> usize {
    const SUBSCRIPTIONS_PER_WORK: usize = 8;
    1 + if rules.weighs_readers { session.subscriptions.len() / SUBSCRIPTIONS_PER_WORK } else { 0 }
}

/// Whether older messages must enter the session's window first.
pub(super) fn is_behind(streams: &Streams, replays: &Replays, session: &Session) -> bool {
    replays.barrier(session.id).is_some() || !streams.unread_lanes(session).is_empty()
}

impl Output {
    pub(crate) fn offer(&mut self, session: &mut Session, delivery: Delivery, now: Millis) {
        if delivery.expires_at <= now {
            return self.discard(Some(&session.client_id), [delivery], DropReason::Expired);
        }
        if self.rules.skips_held_ids {
            session.window.skip_held_ids();
        }
        session.window.push(delivery);
        self.wake(session);
    }
}

/// Moves the first message of a group or a queue to a member's window, unless it has expired.
pub(super) fn offer_shared(out: &mut Output, session: &mut Session, (id, share): (ShareId, &mut Share), now: Millis) {
    let Some(delivery) = share.backlog.pop() else { return };
    if share.is_lasting() && delivery.expires_at <= now {
        // The operator must see this under the group's name, and not under the member's.
        let (holder, name) = share.label();
        out.discard(None, [delivery], DropReason::Expired);
        return out.trace(holder, &name, share.expiry_cause(), 1);
    }
    let copy = if share.queue.count_assignment(session.id, &delivery, now, out.rules) {
        delivery.for_consumer(id)
    } else {
        let Some(options) = share.members.get(&session.id) else { return };
        // The group may have been a work queue.
        delivery.with_job(None).copy_for_member(id, &Recipient::new(session.id, options))
    };
    share.last_served = session.id;
    out.offer(session, copy, now);
}
