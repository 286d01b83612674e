//! A stream, its readers, and the queries on them.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Bound::{Excluded, Unbounded};

use serde::{Deserialize, Serialize};

use super::lane::Lane;
use crate::collections::{Counted, Tracked};
use crate::routes::Subscriber;
use crate::state::{Data, Index};
use crate::store::Holding;
use crate::timers::Timer;
use crate::{
    Broadcast, Delivery, DropReason, EndReason, LossReason, Millis, Options, PayloadId, QoS, Session, SessionId, State,
    SubscriptionKey,
};

/// Looking for a stream among a session's subscriptions takes as long as looking up this many of them among the streams.
const SUBSCRIPTIONS_PER_STREAM: usize = 8;

/// A report of something that has happened to many messages or sessions at once, for hooks, metrics and the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StreamNotice {
    /// A message has entered the streams of these filters.
    Queued(Vec<Box<str>>, Delivery),
    /// This many copies were dropped without a [`crate::Notice::Dropped`]: unread messages of a stream, a long replay of
    /// Retained Messages, or the surplus of an entry that drops very many.
    Dropped(u64, DropReason),
    /// A session has ended with this many such copies.
    Ended(u64, EndReason),
    /// From version 5 on: a queue of any kind has discarded messages. The other notices report them too.
    Discarded(crate::Discard),
    /// From version 5 on: the limit that has refused the proposal with this sequence number.
    Refused(u64, crate::Discard),
    /// From version 7 on: a trusted session has ended with messages. [`Self::Discarded`] reports them too, but
    /// cannot tell them from a device's.
    BackendEnded(crate::Discard),
    /// From version 8 on: a work queue closes this connection, because it has not acknowledged a message in time.
    Overdue(crate::ConnectionId),
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Streams {
    pub(crate) by_filter: Tracked<Box<str>, Stream>,
    /// The newest message of any stream.
    pub(crate) newest: PayloadId,
    /// The streams whose online readers are being served, in turn.
    pub(crate) rounds: VecDeque<Round>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Stream {
    /// QoS 0 messages, and the others. Each has its own limit, so that QoS 0 cannot displace an acknowledged message.
    pub(crate) lanes: [Lane; 2],
    /// Version 4 encodes it apart from the other fields.
    #[serde(skip)]
    pub(crate) loss: Option<StreamLoss>,
}

/// The QoS 1 and 2 messages that a stream has dropped before everybody had read them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StreamLoss {
    /// The newest of them.
    pub(crate) payload: PayloadId,
    /// The highest identifier at the latest loss. A session that has logged in since was checked for the loss at its
    /// login.
    pub(crate) last_id: u64,
    pub(crate) reason: LossReason,
    /// The last entry of [`Readers::by_cursor`] that has been checked.
    pub(crate) checked: (PayloadId, SessionId),
}

/// A pass over the online readers of a stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Round {
    pub(crate) filter: Box<str>,
    /// The last reader that was served.
    pub(crate) after: SessionId,
    /// Readers that were served have become ready again.
    pub(crate) must_repeat: bool,
}

/// The subscribers of one stream.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Readers {
    pub(crate) online: BTreeSet<SessionId>,
    pub(crate) offline: BTreeSet<SessionId>,
    /// The offline readers by their cursors, so that the ones that have lost a message are found without visiting the
    /// others.
    pub(crate) by_cursor: BTreeSet<(PayloadId, SessionId)>,
}

impl Stream {
    pub(crate) fn lane_for(&mut self, qos: QoS) -> &mut Lane {
        &mut self.lanes[usize::from(qos != QoS::AtMostOnce)]
    }

    pub(crate) fn broadcasts(&self) -> impl Iterator<Item = &Broadcast> {
        self.lanes.iter().flat_map(|lane| lane.after(PayloadId(0)))
    }
}

impl Readers {
    pub(crate) fn len(&self) -> usize {
        self.online.len() + self.offline.len()
    }

    pub(crate) fn contains(&self, id: SessionId) -> bool {
        self.online.contains(&id) || self.offline.contains(&id)
    }

    pub(crate) fn insert(&mut self, session: &Session) {
        if session.link.is_some() {
            self.online.insert(session.id);
        } else {
            self.offline.insert(session.id);
            self.by_cursor.insert((session.cursor, session.id));
        }
    }

    /// `cursor` is the one that the session was inserted with.
    pub(crate) fn remove(&mut self, id: SessionId, cursor: PayloadId) {
        self.online.remove(&id);
        self.offline.remove(&id);
        self.by_cursor.remove(&(cursor, id));
    }
}

impl Streams {
    /// The streams that a session reads.
    pub(crate) fn of<'a>(&'a self, session: &Session) -> Vec<(&'a str, &'a Stream)> {
        if self.by_filter.is_empty() || !session.is_persistent {
            return Vec::new();
        }
        if self.by_filter.len() * SUBSCRIPTIONS_PER_STREAM < session.subscriptions.len() {
            let key = |filter: &str| SubscriptionKey { filter: filter.into(), share: None };
            let all = self.by_filter.iter().map(|(filter, stream)| (&**filter, stream));
            return all.filter(|(filter, _)| session.subscriptions.get(&key(filter)).is_some()).collect();
        }
        let unshared = session.subscriptions.iter().filter(|subscription| subscription.key.share.is_none());
        let streams = unshared.filter_map(|subscription| self.by_filter.get_entry(&*subscription.key.filter));
        streams.map(|(filter, stream)| (&**filter, stream)).collect()
    }

    /// The lanes in which a session has unread messages.
    pub(crate) fn unread_lanes<'a>(&'a self, session: &Session) -> Vec<&'a Lane> {
        if session.cursor >= self.newest {
            return Vec::new();
        }
        let lanes = self.of(session).into_iter().flat_map(|(_, stream)| &stream.lanes);
        lanes.filter(|lane| lane.after(session.cursor).len() > 0).collect()
    }

    pub(super) fn request_round(&mut self, filter: &str) {
        match self.rounds.iter_mut().find(|round| *round.filter == *filter) {
            Some(round) => round.must_repeat |= round.after != SessionId(0),
            None => self.rounds.push_back(Round { filter: filter.into(), after: SessionId(0), must_repeat: false }),
        }
    }
}

/// The oldest message after a cursor.
pub(crate) fn next_in<'a>(lanes: &[&'a Lane], cursor: PayloadId) -> Option<&'a Broadcast> {
    lanes.iter().filter_map(|lane| lane.after(cursor).next()).min_by_key(|broadcast| broadcast.delivery.payload)
}

/// Merges a session's unread messages into its backlog, in the order in which a window would take them.
pub(crate) fn interleave(backlog: impl IntoIterator<Item = Delivery>, unread: Vec<Delivery>) -> Vec<Delivery> {
    let mut unread = unread.into_iter().peekable();
    let mut all = Vec::new();
    for own in backlog {
        all.extend(std::iter::from_fn(|| unread.next_if(|copy| copy.payload < own.payload)));
        all.push(own);
    }
    all.extend(unread);
    all
}

impl State {
    /// The messages that wait behind a session's window, in the order of delivery.
    pub fn waiting(&self, session: &Session) -> Vec<Delivery> {
        let unread = self.data.streams.unread(session, session.stream_limit(self.data.queue_messages), self.data.rules);
        interleave(session.backlog.items().iter(), unread.copies)
    }

    /// The number of [`Self::waiting`] messages, at a cost that does not depend on it. A message counts once for each
    /// stream that holds it.
    pub fn queued(&self, session: &Session) -> usize {
        let len_max = session.stream_limit(self.data.queue_messages);
        let lanes = self.data.streams.unread_lanes(session);
        session.queued() + lanes.iter().map(|lane| lane.after(session.cursor).len().min(len_max)).sum::<usize>()
    }

    /// The unread messages of all streams, counted once for each subscriber.
    pub fn queued_in_streams(&self) -> u64 {
        self.data.streams.by_filter.values().flat_map(|stream| &stream.lanes).map(Lane::unread).sum()
    }

    /// The first offline sessions after this one that read any of these streams, in ascending order.
    pub fn offline_readers(&self, filters: &[Box<str>], after: SessionId, limit: usize) -> Vec<&Session> {
        let readers = filters.iter().filter_map(|filter| self.index.readers.get(filter));
        let ids: BTreeSet<_> =
            readers.flat_map(|readers| readers.offline.range((Excluded(after), Unbounded)).take(limit)).collect();
        ids.into_iter().take(limit).filter_map(|id| self.session_by_id(*id)).collect()
    }

    /// The connected sessions that read any of these streams.
    pub fn online_readers(&self, filters: &[Box<str>]) -> impl Iterator<Item = &Session> {
        let readers = filters.iter().filter_map(|filter| self.index.readers.get(filter));
        let ids: BTreeSet<_> = readers.flat_map(|readers| &readers.online).collect();
        ids.into_iter().filter_map(|id| self.session_by_id(*id))
    }
}

impl Counted for Stream {
    type Tally = [Option<Holding>; 2];

    fn tally(&self) -> Self::Tally {
        self.lanes.each_ref().map(Holding::of_lane)
    }

    fn deadline(&self) -> Millis {
        self.lanes[0].deadline().min(self.lanes[1].deadline())
    }
}

/// Brings the counts and the timers of the changed streams up to date.
pub(crate) fn recount_streams(data: &mut Data, Index { timers, counts, .. }: &mut Index) {
    let streams = &mut data.streams.edit().by_filter;
    streams.take_differences(timers, |filter| Timer::Stream(filter.clone()), |change| counts.change_stream(change));
}

/// Indexes the streams of a snapshot, without their readers.
pub(crate) fn index_streams(data: &Data, index: &mut Index) {
    for (filter, stream) in data.streams.by_filter.iter() {
        index.readers.edit().insert(filter.clone(), Readers::default());
        index.routes.insert(filter, Subscriber::Stream, Options::default());
        index.timers.set(Timer::Stream(filter.clone()), stream.deadline());
        index.payloads.hold_all(stream.broadcasts().map(|broadcast| &broadcast.delivery));
    }
}

/// Indexes a subscription of a snapshot. Returns `false` if no stream serves it.
pub(crate) fn index_reader(index: &mut Index, session: &Session, filter: &str) -> bool {
    let readers = index.readers.edit().get_mut(filter).filter(|_| session.is_persistent);
    readers.map(|readers| readers.insert(session)).is_some()
}
