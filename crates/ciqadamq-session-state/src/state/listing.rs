//! Queries for the operator's listings, and the keys of the indexes by name.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use crate::store::{QueueId, user_key};
use crate::{Delivery, Millis, PayloadId, Retained, Session, SessionId, State, SubscriptionKey, Usage, retained};

/// The most queues of one size class that a listing sorts.
const SORTED_MAX: usize = 1024;

/// A queue that holds messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueueSummary<'a> {
    /// Whose it is.
    pub holder: QueueHolder<'a>,
    /// Its messages. Those of a session include its window.
    pub load: Usage,
    /// The first of them.
    pub oldest: &'a Delivery,
    /// Whether a client reads it now.
    pub is_online: bool,
    /// Whether it holds the backend's input.
    pub is_backend: bool,
}

/// The holder of a [`QueueSummary`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum QueueHolder<'a> {
    /// A session.
    Session(&'a Session),
    /// The group of a Shared Subscription.
    Group(&'a SubscriptionKey),
    /// The named queue with this name.
    Queue(&'a str),
    /// The stream of this filter. Its QoS 0 messages are a queue of their own.
    Stream(&'a str),
}

impl State {
    /// The sessions with this user name, whether or not they have a userid.
    pub fn sessions_with_username(&self, username: &str) -> impl Iterator<Item = &Session> {
        let is_match = move |session: &&Session| session.owner.userid.is_none() && *session.owner.username == *username;
        self.sessions_of(username).chain(self.sessions_with_key(hash(username)).filter(is_match))
    }

    /// The sessions with this userid.
    pub fn sessions_with_userid(&self, userid: &str) -> impl Iterator<Item = &Session> {
        self.sessions_with_key(user_key(userid)).filter(move |session| session.owner.userid.as_deref() == Some(userid))
    }

    /// Continues [`Self::retained`] after a topic.
    pub fn retained_after<'a>(
        &'a self,
        filter: &str,
        after: &str,
        now: Millis,
    ) -> impl Iterator<Item = (&'a str, &'a Retained)> {
        let all = retained::matching_after(&self.data.retained, filter, after);
        all.filter(move |(_, retained)| retained.delivery.expires_at > now)
    }

    /// Like [`Self::retained_after`], but also yields the topics that it rejects, so that a caller can limit the work.
    pub fn retained_visits<'a>(
        &'a self,
        filter: &str,
        after: &str,
        now: Millis,
    ) -> impl Iterator<Item = (&'a str, Option<&'a Retained>)> {
        let all = retained::visits_after(&self.data.retained, filter, after);
        all.map(move |(topic, retained)| (topic, retained.filter(|retained| retained.delivery.expires_at > now)))
    }

    /// The queues with waiting messages, largest first. If over a thousand differ by less than a quarter, their order
    /// is approximate.
    pub fn largest_queues(&self) -> impl Iterator<Item = QueueSummary<'_>> {
        let mut ranked = self.index.counts.ranking.by_size.iter().rev().peekable();
        let next_group = move || {
            let (size_class, _) = *ranked.peek()?;
            let similar = std::iter::from_fn(|| ranked.next_if(|(class, _)| class == size_class));
            let mut group: Vec<_> = similar.take(SORTED_MAX).filter_map(|(_, id)| self.summarize(id)).collect();
            group.sort_by_key(|queue| Reverse(queue.load.weight()));
            Some(group)
        };
        std::iter::from_fn(next_group).flatten()
    }

    /// At most `limit` of them, the one that has waited longest first.
    pub fn oldest_queues(&self, limit: usize) -> impl Iterator<Item = QueueSummary<'_>> {
        let ranking = &self.index.counts.ranking;
        let mut oldest: Vec<_> =
            ranking.by_age.iter().take(limit).chain(ranking.backend_by_age.iter().take(limit)).collect();
        oldest.sort_unstable();
        oldest.into_iter().take(limit).filter_map(|(_, id)| self.summarize(id))
    }

    /// The messages that wait in a group, oldest first.
    pub fn group_backlog(&self, key: &SubscriptionKey) -> Option<impl ExactSizeIterator<Item = Delivery> + use<'_>> {
        Some(self.data.shares.get(self.index.shares.get(key)?)?.backlog.items().iter())
    }

    fn summarize(&self, id: &QueueId) -> Option<QueueSummary<'_>> {
        Some(match id {
            QueueId::Session(id) => {
                let session = self.session_by_id(*id)?;
                let sent = session.window.oldest_message().map(|slot| &slot.delivery);
                QueueSummary {
                    holder: QueueHolder::Session(session),
                    load: session.backlog.load() + session.window.load(),
                    oldest: sent.or(session.backlog.items().front())?,
                    is_online: session.link.is_some(),
                    is_backend: session.holds_backend_input(),
                }
            }
            QueueId::Share(id) => {
                let share = self.data.shares.get(id)?;
                let is_named = share.queue.is_some();
                QueueSummary {
                    holder: if is_named {
                        QueueHolder::Queue(&share.key.filter)
                    } else {
                        QueueHolder::Group(&share.key)
                    },
                    load: share.backlog.load(),
                    oldest: share.backlog.items().front()?,
                    is_online: !share.online.is_empty(),
                    is_backend: share.kind().is_backend,
                }
            }
            QueueId::Lane(lane) => {
                let (filter, stream) = self.data.streams.by_filter.get_entry(&lane.0)?;
                let lane = &stream.lanes[lane.1];
                QueueSummary {
                    holder: QueueHolder::Stream(filter),
                    load: lane.load(),
                    oldest: &lane.after(PayloadId(0)).next()?.delivery,
                    is_online: self.index.readers.get(filter).is_some_and(|readers| !readers.online.is_empty()),
                    is_backend: false,
                }
            }
        })
    }

    /// The sessions that have this [`owner_key`].
    pub(crate) fn sessions_with_key(&self, key: u64) -> impl Iterator<Item = &Session> {
        with_key(&self.index.owners, key).filter_map(|id| self.session_by_id(id))
    }
}

/// Indexes a session by its userid, or by its user name if it has none. A hash takes less memory than the name.
pub(super) fn owner_key(session: &Session) -> (u64, SessionId) {
    (if session.owner.userid.is_some() { session.user_key } else { hash(&session.owner.username) }, session.id)
}

/// Indexes a session that has a userid by its user name.
pub(super) fn username_key(session: &Session) -> Option<(u64, SessionId)> {
    session.owner.user().map(|user| (hash(user), session.id))
}

/// The sessions that may have this name.
pub(super) fn with_hash_of<'a>(
    index: &'a BTreeSet<(u64, SessionId)>,
    name: &str,
) -> impl Iterator<Item = SessionId> + use<'a> {
    with_key(index, hash(name))
}

fn with_key(index: &BTreeSet<(u64, SessionId)>, key: u64) -> impl Iterator<Item = SessionId> {
    index.range((key, SessionId(0))..(key, SessionId(u64::MAX))).map(|(_, id)| *id)
}

fn hash(name: &str) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(name)
}
