//! Creates streams, appends to them, moves their readers, and frees their messages.

use std::collections::BTreeSet;
use std::ops::Bound::{Excluded, Unbounded};

use super::lane::{Lane, Reader};
use super::removal::discard_removed;
use super::stream::{Readers, Round, Stream};
use crate::apply::Apply;
use crate::routes::Subscriber;
use crate::sessions::reading_work;
use crate::state::{Data, Index};
use crate::store::{QueueKind, Room};
use crate::{
    Broadcast, Delivery, DiscardCause, DropReason, LossReason, Message, PayloadId, Session, SessionId, StreamNotice,
    Usage, events, gaps, sessions,
};

/// The readers of one stream that are served before the next stream has its turn.
const ROUND_STEP: usize = 256;

/// Adds a subscription to the stream of its filter. Returns `false` if no stream serves it.
pub(crate) fn add_reader(cx: &mut Apply<'_>, id: SessionId, filter: &str) -> bool {
    let Some(session) = cx.data.sessions.get(&id).filter(|session| session.is_persistent) else { return false };
    let Some(readers) = cx.index.readers.edit().get_mut(filter) else { return false };
    if !readers.contains(id) {
        readers.insert(session);
        let reader = session.reader();
        change_stream(cx, filter, |lane| lane.enter(reader));
    }
    true
}

/// Returns whether the filter has a stream that the session reads.
pub(crate) fn remove_reader(cx: &mut Apply<'_>, id: SessionId, filter: &str) -> bool {
    let Some(readers) = cx.index.readers.edit().get_mut(filter).filter(|readers| readers.contains(id)) else {
        return false;
    };
    readers.remove(id, cx.data.sessions.get(&id).map(|session| session.cursor).unwrap_or_default());
    if readers.len() == 0 {
        close_stream(cx, filter);
    } else if let Some(reader) = cx.data.sessions.get(&id).map(Session::reader) {
        change_stream(cx, filter, |lane| lane.leave(reader));
    }
    true
}

pub(crate) fn open_stream_if_wide(cx: &mut Apply<'_>, filter: &str) {
    if lacks_stream(cx.data, cx.index, filter) {
        open_stream(cx, filter);
    }
}

/// Whether a filter has enough persistent subscribers for a stream, and no stream yet.
pub(crate) fn lacks_stream(data: &Data, index: &Index, filter: &str) -> bool {
    let threshold = data.settings.stream_subscribers.max(1) as usize;
    data.rules.has_streams && index.routes.persistent(filter).nth(threshold - 1).is_some()
}

/// A new stream is empty, so every cursor is at its end.
fn open_stream(cx: &mut Apply<'_>, filter: &str) {
    let ids: Vec<SessionId> = cx.index.routes.persistent(filter).collect();
    if ids.is_empty() {
        return;
    }
    let mut stream = Stream::default();
    let mut readers = Readers::default();
    cx.index.routes.insert(filter, Subscriber::Stream, Default::default());
    for session in ids.iter().filter_map(|id| cx.data.sessions.get(id)) {
        cx.index.routes.remove(filter, Subscriber::Persistent(session.id));
        stream.lanes.iter_mut().for_each(|lane| lane.enter(session.reader()));
        readers.insert(session);
    }
    cx.index.readers.edit().insert(filter.into(), readers);
    cx.data.streams.edit().by_filter.insert(filter.into(), stream);
}

pub(crate) fn append(cx: &mut Apply<'_>, filters: &[Box<str>], message: &Message, delivery: &Delivery, room: &Room) {
    if filters.is_empty() {
        return;
    }
    cx.data.streams.edit().newest = delivery.payload;
    for filter in filters {
        let Some(stream) = cx.data.streams.edit().by_filter.get_mut(&**filter) else { continue };
        let lane = stream.lane_for(delivery.qos);
        let before = lane.load();
        cx.index.payloads.hold(delivery.payload, delivery.size);
        let topic = message.topic.clone();
        lane.push(Broadcast { delivery: delivery.clone(), topic, publisher: message.publisher.clone() });
        while lane_overflows(room, lane, before) {
            discard_removed(&mut cx.out, filter, lane.pop(), LossReason::QueueFull);
        }
        change_stream(cx, filter, |_| {});
        request_round(cx, filter);
    }
    cx.out.notify(StreamNotice::Queued(filters.to_vec(), delivery.clone()));
}

pub(crate) fn restore_stream(cx: &mut Apply<'_>, filter: &str, broadcasts: Vec<Broadcast>) {
    open_stream(cx, filter);
    let streams = cx.data.streams.edit();
    let Some(stream) = streams.by_filter.get_mut(filter) else { return };
    for broadcast in broadcasts {
        streams.newest = streams.newest.max(broadcast.delivery.payload);
        cx.index.payloads.hold(broadcast.delivery.payload, broadcast.delivery.size);
        stream.lane_for(broadcast.delivery.qos).insert_read(broadcast);
    }
    change_stream(cx, filter, |_| {});
}

/// Records that a session's cursor, protection or connection has changed.
pub(crate) fn move_reader(cx: &mut Apply<'_>, id: SessionId, before: Reader) {
    relist_reader(cx, id, before);
    let Some(session) = cx.data.sessions.get(&id).filter(|session| session.reader() != before) else { return };
    let after = session.reader();
    let filters: Vec<Box<str>> = cx.data.streams.of(session).into_iter().map(|(name, _)| name.into()).collect();
    for filter in &filters {
        change_stream(cx, filter, |lane| {
            lane.leave(before);
            lane.enter(after);
        });
    }
}

fn relist_reader(cx: &mut Apply<'_>, id: SessionId, before: Reader) {
    let Some(session) = cx.data.sessions.get(&id) else { return };
    for (filter, _) in cx.data.streams.of(session) {
        let has_moved = |all: &&mut Readers| session.link.is_none() || !all.online.contains(&id);
        if let Some(readers) = cx.index.readers.edit().get_mut(filter).filter(has_moved) {
            readers.remove(id, before.cursor);
            readers.insert(session);
        }
    }
}

/// Moves a session's unread messages to its backlog, as far as the limits allow, and its cursor to the end.
pub(crate) fn unstream(cx: &mut Apply<'_>, id: SessionId, room: &Room) {
    events::check_stream_loss(cx, id);
    let streams = &cx.data.streams;
    let Some(session) = cx.data.sessions.get(&id) else { return };
    let len_max = session.stream_limit(cx.limits.queue_messages);
    let lanes = streams.unread_lanes(session);
    let has_unread = !lanes.is_empty();
    let beyond_limit = |lane: &&Lane| lane.after(session.cursor).len().saturating_sub(len_max);
    let unread = streams.unread(session, len_max, cx.data.rules);
    let skipped = lanes.iter().map(beyond_limit).sum::<usize>() + unread.skipped;
    let has_skipped =
        |filter: &str| streams.by_filter.get(filter).is_some_and(|stream| beyond_limit(&&stream.lanes[1]) > 0);
    let has_lost = unread.has_skipped_acknowledged || skipped > 0 && session.acknowledged_filters().any(has_skipped);
    if has_unread {
        sessions::take_unread(cx, id, unread.copies, room);
    }
    if skipped > 0 {
        cx.out.notify(StreamNotice::Dropped(skipped as u64, DropReason::QueueFull));
        sessions::trace_session(cx, id, DiscardCause::QueueFull, skipped as u64);
    }
    if has_lost {
        gaps::note(cx, id);
        events::note_loss(cx, id, LossReason::QueueFull);
    }
    skip_unread(cx, id);
    if has_unread {
        sessions::refill(cx, id);
    }
}

/// Moves a session's cursor to the end, and returns the number of messages that it has passed.
pub(crate) fn skip_unread(cx: &mut Apply<'_>, id: SessionId) -> u64 {
    let streams = &cx.data.streams;
    let Some(session) = cx.data.sessions.get(&id).filter(|session| session.cursor < streams.newest) else { return 0 };
    let skipped: usize = streams.unread_lanes(session).iter().map(|lane| lane.after(session.cursor).len()).sum();
    match sessions::set_cursor(cx, id, streams.newest) {
        Some(before) if skipped > 0 => move_reader(cx, id, before),
        // The session has passed no message, so its place in the lanes is the same.
        Some(before) => relist_reader(cx, id, before),
        None => {}
    }
    skipped as u64
}

/// The sessions that read any of these streams, each once.
pub(crate) fn readers_of<'a>(cx: &'a Apply<'_>, filters: &[Box<str>]) -> impl Iterator<Item = &'a Session> + use<'a> {
    let readers = filters.iter().filter_map(|filter| cx.index.readers.get(filter));
    let ids: BTreeSet<SessionId> = readers.flat_map(|all| all.online.iter().chain(&all.offline)).copied().collect();
    let sessions = &cx.data.sessions;
    ids.into_iter().filter_map(|id| sessions.get(&id))
}

/// Whether a session has more unread messages in a lane than an offline queue may hold.
pub(crate) fn lags(cx: &Apply<'_>, id: SessionId) -> bool {
    let Some(session) = cx.data.sessions.get(&id) else { return false };
    let lanes = cx.data.streams.unread_lanes(session);
    lanes.iter().any(|lane| lane.after(session.cursor).len() > cx.limits.queue_messages.max(1) as usize)
}

/// Makes this or a later entry serve the online readers of a stream.
pub(crate) fn request_round(cx: &mut Apply<'_>, filter: &str) {
    if cx.index.readers.get(filter).is_some_and(|readers| !readers.online.is_empty()) {
        cx.data.streams.edit().request_round(filter);
    }
}

/// Fills the windows of online readers, until the entry's budget is spent.
pub(crate) fn serve_streams(cx: &mut Apply<'_>) {
    while cx.budget > 0
        && let Some(Round { filter, after, .. }) = cx.data.streams.rounds.front().cloned()
    {
        let online = cx.index.readers.get(&filter).into_iter();
        let next = online.flat_map(|readers| readers.online.range((Excluded(after), Unbounded)));
        let ids: Vec<SessionId> = next.take(ROUND_STEP).copied().collect();
        let mut is_complete = ids.len() < ROUND_STEP;
        for id in ids {
            if cx.budget == 0 {
                is_complete = false;
                break;
            }
            cx.data.streams.edit().rounds[0].after = id;
            serve(cx, id);
        }
        let rounds = &mut cx.data.streams.edit().rounds;
        match rounds.pop_front() {
            Some(round) if !is_complete => rounds.push_back(round),
            Some(round) if round.must_repeat => cx.data.streams.edit().request_round(&round.filter),
            _ => {}
        }
    }
}

/// Applies a change to both lanes, then frees the messages that nobody can read any more.
pub(super) fn change_stream(cx: &mut Apply<'_>, filter: &str, mut change: impl FnMut(&mut Lane)) {
    // A restore adds the messages first, and then the cursors that point to them.
    let is_restoring = cx.data.is_restoring();
    let len_max = cx.limits.queue_messages.max(1) as usize;
    let Some(stream) = cx.data.streams.edit().by_filter.get_mut(filter) else { return };
    for lane in &mut stream.lanes {
        change(lane);
        while !is_restoring && (lane.is_front_read() || lane.len() > len_max && lane.is_front_unprotected()) {
            discard_removed(&mut cx.out, filter, lane.pop(), LossReason::QueueFull);
        }
    }
}

fn serve(cx: &mut Apply<'_>, id: SessionId) {
    events::check_stream_loss(cx, id);
    let work = cx.data.sessions.get(&id).map_or(1, |session| reading_work(cx.data.rules, session));
    match cx.data.sessions.get(&id).filter(|session| session.cursor < cx.data.streams.newest) {
        Some(session) if session.has_room() => sessions::refill(cx, id),
        // The session's node may widen the window.
        Some(session) => cx.out.wake(session),
        None => {}
    }
    cx.spend(work);
}

fn close_stream(cx: &mut Apply<'_>, filter: &str) {
    let Some(stream) = cx.data.streams.edit().by_filter.remove(filter) else { return };
    cx.out.unused.extend(stream.broadcasts().map(|broadcast| broadcast.delivery.payload));
    cx.index.routes.remove(filter, Subscriber::Stream);
    gaps::forget_stream(cx, filter);
    cx.index.readers.edit().remove(filter);
}

/// Whether a lane that had the load `before` must drop a message, now that it has taken one.
///
/// As a backlog does, a lane that is over its limit keeps its size.
fn lane_overflows(room: &Room, lane: &Lane, before: Usage) -> bool {
    let load = lane.load();
    if let Room::Legacy(room) = room {
        return room.lane_overflows(load, before);
    }
    let newest = lane.after(PayloadId(0)).next_back().map_or(0, |broadcast| broadcast.delivery.size);
    let older = Usage::new(load.messages.saturating_sub(1), load.bytes - u64::from(newest));
    let has_grown = load.messages > before.messages || load.bytes > before.bytes;
    has_grown && room.is_full(older, QueueKind::of_device(true))
}
