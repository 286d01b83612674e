//! Creates streams, appends to them, moves their readers, and frees their messages.

use std::collections::BTreeSet;
use std::ops::Bound::{Excluded, Unbounded};

use super::lane::{Lane, Reader, Removed};
use super::stream::{Readers, Round, Stream};
use crate::apply::{Apply, Output, cause_of};
use crate::routes::Subscriber;
use crate::sessions::reading_work;
use crate::store::{QueueKind, Room};
use crate::{
    Broadcast, Delivery, DiscardCause, DropReason, HolderKind, LossReason, Message, PayloadId, Session, SessionId,
    StreamNotice, Usage,
};

/// The readers of one stream that are served before the next stream has its turn.
const ROUND_STEP: usize = 256;

impl Apply<'_> {
    /// Adds a subscription to the stream of its filter. Returns `false` if no stream serves it.
    pub(crate) fn add_reader(&mut self, id: SessionId, filter: &str) -> bool {
        let Some(session) = self.data.sessions.get(&id).filter(|session| session.is_persistent) else { return false };
        let Some(readers) = self.index.readers.get_mut(filter) else { return false };
        if !readers.contains(id) {
            readers.insert(session);
            let reader = session.reader();
            self.change_stream(filter, |lane| lane.enter(reader));
        }
        true
    }

    /// Returns whether the filter has a stream that the session reads.
    pub(crate) fn remove_reader(&mut self, id: SessionId, filter: &str) -> bool {
        let Some(readers) = self.index.readers.get_mut(filter).filter(|readers| readers.contains(id)) else {
            return false;
        };
        readers.remove(id, self.data.sessions.get(&id).map(|session| session.cursor).unwrap_or_default());
        if readers.len() == 0 {
            self.close_stream(filter);
        } else if let Some(reader) = self.data.sessions.get(&id).map(Session::reader) {
            self.change_stream(filter, |lane| lane.leave(reader));
        }
        true
    }

    pub(crate) fn open_stream_if_wide(&mut self, filter: &str) {
        let threshold = self.data.policy.stream_subscribers.max(1) as usize;
        if self.data.rules.has_streams && self.index.routes.persistent(filter).nth(threshold - 1).is_some() {
            self.open_stream(filter);
        }
    }

    /// A new stream is empty, so every cursor is at its end.
    pub(crate) fn open_stream(&mut self, filter: &str) {
        let ids: Vec<SessionId> = self.index.routes.persistent(filter).collect();
        if ids.is_empty() {
            return;
        }
        let mut stream = Stream::default();
        let mut readers = Readers::default();
        self.index.routes.insert(filter, Subscriber::Stream, Default::default());
        for session in ids.iter().filter_map(|id| self.data.sessions.get(id)) {
            self.index.routes.remove(filter, Subscriber::Persistent(session.id));
            stream.lanes.iter_mut().for_each(|lane| lane.enter(session.reader()));
            readers.insert(session);
        }
        self.index.readers.insert(filter.into(), readers);
        self.data.streams.by_filter.insert(filter.into(), stream);
    }

    pub(crate) fn append(&mut self, filters: &[Box<str>], message: &Message, delivery: &Delivery, room: &Room) {
        if filters.is_empty() {
            return;
        }
        self.data.streams.newest = delivery.payload;
        for filter in filters {
            let Some(stream) = self.data.streams.by_filter.get_mut(&**filter) else { continue };
            let lane = stream.lane_for(delivery.qos);
            let before = lane.load();
            self.index.payloads.hold(delivery.payload, delivery.size);
            let topic = message.topic.clone();
            lane.push(Broadcast { delivery: delivery.clone(), topic, publisher: message.publisher.clone() });
            while lane_overflows(room, lane, before) {
                self.out.remove(filter, lane.pop(), LossReason::QueueFull);
            }
            self.change_stream(filter, |_| {});
            if self.index.readers.get(filter).is_some_and(|readers| !readers.online.is_empty()) {
                self.data.streams.request_round(filter);
            }
        }
        self.out.notify(StreamNotice::Queued(filters.to_vec(), delivery.clone()));
    }

    /// Records that a session's cursor, protection or connection has changed.
    pub(crate) fn move_reader(&mut self, id: SessionId, before: Reader) {
        let Some(session) = self.data.sessions.get(&id) else { return };
        let after = session.reader();
        let is_online = session.link.is_some();
        let filters: Vec<Box<str>> = self.data.streams.of(session).into_iter().map(|(name, _)| name.into()).collect();
        for filter in &filters {
            let has_moved = |all: &&mut Readers| !is_online || !all.online.contains(&id);
            if let Some(readers) = self.index.readers.get_mut(filter).filter(has_moved) {
                readers.remove(id, before.cursor);
                readers.insert(session);
            }
        }
        for filter in filters.iter().filter(|_| before != after) {
            self.change_stream(filter, |lane| {
                lane.leave(before);
                lane.enter(after);
            });
        }
    }

    /// Moves a session's unread messages to its backlog, as far as the limits allow, and its cursor to the end.
    pub(crate) fn unstream(&mut self, id: SessionId, room: &Room) {
        self.check_stream_loss(id);
        let streams = &self.data.streams;
        let Some(session) = self.data.sessions.get(&id) else { return };
        let len_max = session.stream_limit(self.limits.queue_messages);
        let lanes = streams.unread_lanes(session);
        let has_unread = !lanes.is_empty();
        let beyond_limit = |lane: &&Lane| lane.after(session.cursor).len().saturating_sub(len_max);
        let skipped: usize = lanes.iter().map(beyond_limit).sum();
        let has_skipped =
            |filter: &str| streams.by_filter.get(filter).is_some_and(|stream| beyond_limit(&&stream.lanes[1]) > 0);
        let has_lost = skipped > 0 && session.acknowledged_filters().any(has_skipped);
        if has_unread {
            self.take_unread(id, streams.unread(session, len_max), room);
        }
        if skipped > 0 {
            self.out.notify(StreamNotice::Dropped(skipped as u64, DropReason::QueueFull));
            self.trace_session(id, DiscardCause::QueueFull, skipped as u64);
        }
        if has_lost {
            self.note_loss(id, LossReason::QueueFull);
        }
        self.skip_unread(id);
        if has_unread {
            self.refill(id);
        }
    }

    /// Moves a session's cursor to the end, and returns the number of messages that it has passed.
    pub(crate) fn skip_unread(&mut self, id: SessionId) -> u64 {
        let streams = &self.data.streams;
        let Some(session) = self.data.sessions.get_mut(&id) else { return 0 };
        let before = session.reader();
        let skipped: usize = streams.unread_lanes(session).iter().map(|lane| lane.after(before.cursor).len()).sum();
        session.cursor = before.cursor.max(streams.newest);
        if skipped > 0 {
            self.move_reader(id, before);
        } else if session.link.is_none() && session.cursor != before.cursor {
            // Its place in the lanes is the same.
            for (filter, _) in streams.of(session) {
                if let Some(readers) = self.index.readers.get_mut(filter) {
                    readers.remove(id, before.cursor);
                    readers.insert(session);
                }
            }
        }
        skipped as u64
    }

    /// The sessions that read any of these streams, each once.
    pub(crate) fn readers_of(&self, filters: &[Box<str>]) -> impl Iterator<Item = &Session> + use<'_> {
        let readers = filters.iter().filter_map(|filter| self.index.readers.get(filter));
        let ids: BTreeSet<SessionId> = readers.flat_map(|all| all.online.iter().chain(&all.offline)).copied().collect();
        let sessions = &self.data.sessions;
        ids.into_iter().filter_map(|id| sessions.get(&id))
    }

    /// Whether a session has more unread messages in a lane than an offline queue may hold.
    pub(crate) fn lags(&self, id: SessionId) -> bool {
        let Some(session) = self.data.sessions.get(&id) else { return false };
        let lanes = self.data.streams.unread_lanes(session);
        lanes.iter().any(|lane| lane.after(session.cursor).len() > self.limits.queue_messages.max(1) as usize)
    }

    /// Fills the windows of online readers, until the entry's budget is spent.
    pub(crate) fn serve_streams(&mut self) {
        while self.budget > 0
            && let Some(Round { filter, after, .. }) = self.data.streams.rounds.front().cloned()
        {
            let online = self.index.readers.get(&filter).into_iter();
            let next = online.flat_map(|readers| readers.online.range((Excluded(after), Unbounded)));
            let ids: Vec<SessionId> = next.take(ROUND_STEP).copied().collect();
            let mut is_complete = ids.len() < ROUND_STEP;
            for id in ids {
                if self.budget == 0 {
                    is_complete = false;
                    break;
                }
                self.data.streams.rounds[0].after = id;
                self.serve(id);
            }
            let rounds = &mut self.data.streams.rounds;
            match rounds.pop_front() {
                Some(round) if !is_complete => rounds.push_back(round),
                Some(round) if round.must_repeat => self.data.streams.request_round(&round.filter),
                _ => {}
            }
        }
    }

    pub(crate) fn expire_stream(&mut self, filter: &str) {
        let Some(stream) = self.data.streams.by_filter.get_mut(filter) else { return };
        for lane in &mut stream.lanes {
            self.out.remove(filter, lane.expire(self.now), LossReason::Expired);
        }
        self.change_stream(filter, |_| {});
    }

    /// Applies a change to both lanes, then frees the messages that nobody can read any more.
    pub(crate) fn change_stream(&mut self, filter: &str, mut change: impl FnMut(&mut Lane)) {
        // A restore adds the messages first, and then the cursors that point to them.
        let is_restoring = self.data.is_restoring();
        let len_max = self.limits.queue_messages.max(1) as usize;
        let Some(stream) = self.data.streams.by_filter.get_mut(filter) else { return };
        for lane in &mut stream.lanes {
            change(lane);
            while !is_restoring && (lane.is_front_read() || lane.len() > len_max && lane.is_front_unprotected()) {
                self.out.remove(filter, lane.pop(), LossReason::QueueFull);
            }
        }
    }

    /// Removes the messages of all streams that meet a condition. They are not counted as dropped.
    pub(crate) fn extract_from_streams(&mut self, condition: impl Fn(PayloadId) -> bool) {
        let mut removed = Vec::new();
        for filter in self.index.readers.keys().cloned().collect::<Vec<_>>() {
            self.change_stream(&filter, |lane| removed.extend(lane.extract(|delivery| condition(delivery.payload))));
        }
        self.out.unused.extend(removed.iter().map(|removed| removed.payload));
    }

    pub(crate) fn serve(&mut self, id: SessionId) {
        self.check_stream_loss(id);
        let work = self.data.sessions.get(&id).map_or(1, |session| reading_work(self.data.rules, session));
        match self.data.sessions.get(&id).filter(|session| session.cursor < self.data.streams.newest) {
            Some(session) if session.has_room() => self.refill(id),
            // Its node may widen the window.
            Some(session) => self.out.wake(session),
            None => {}
        }
        self.spend(work);
    }

    pub(crate) fn close_stream(&mut self, filter: &str) {
        let Some(stream) = self.data.streams.by_filter.remove(filter) else { return };
        self.out.unused.extend(stream.broadcasts().map(|broadcast| broadcast.delivery.payload));
        self.index.routes.remove(filter, Subscriber::Stream);
        self.index.readers.remove(filter);
    }

    pub(crate) fn evict_from_stream(&mut self, filter: &str) {
        let Some(stream) = self.data.streams.by_filter.get_mut(filter) else { return };
        // The first lane has the QoS 0 messages.
        self.out.remove(filter, stream.lanes.iter_mut().find_map(|lane| lane.pop()), LossReason::StoreFull);
        self.change_stream(filter, |_| {});
        self.data.evicted += 1;
    }
}

impl Output {
    pub(crate) fn remove(&mut self, filter: &str, all: impl IntoIterator<Item = Removed>, loss: LossReason) {
        let reason = if loss == LossReason::Expired { DropReason::Expired } else { DropReason::QueueFull };
        for Removed { payload, qos, unread_by } in all {
            self.unused.push(payload);
            if unread_by == 0 {
                continue;
            }
            self.notify(StreamNotice::Dropped(unread_by, reason));
            self.trace(HolderKind::Stream, filter, cause_of(Some(loss)), unread_by);
            self.dropped.extend((self.traces_discards && reason == DropReason::QueueFull).then_some(payload));
            if let Some(losses) = &mut self.losses {
                losses.of_stream(filter, qos, payload, loss);
            }
        }
    }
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
    let older = Usage { messages: load.messages.saturating_sub(1), bytes: load.bytes - u64::from(newest) };
    let has_grown = load.messages > before.messages || load.bytes > before.bytes;
    has_grown && room.is_full(older, QueueKind { lengths: Some(1), is_online: true, is_backend: false })
}
