//! Queries for the operator's listings, and the keys of the indexes by name.

use std::collections::BTreeSet;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use crate::store::user_key;
use crate::{Delivery, Millis, Retained, Session, SessionId, State, SubscriptionKey, retained};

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

    /// The messages that wait in a group, oldest first.
    pub fn group_backlog(&self, key: &SubscriptionKey) -> Option<impl ExactSizeIterator<Item = Delivery> + use<'_>> {
        Some(self.data.shares.get(self.index.shares.get(key)?)?.backlog.items().iter())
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
