//! The indexes by name, the counts and the timers that are derived from the sessions and groups.

use std::collections::BTreeSet;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use super::share::Share;
use crate::collections::Counted;
use crate::routes::{MemberKind, Subscriber};
use crate::state::{Data, Index};
use crate::store::user_key;
use crate::timers::Timer;
use crate::{Epoch, Options, Process, Session, SessionId, ShareId, Subscription, streams};

/// Brings the counts and the timers of the changed sessions and groups up to date.
pub(crate) fn recount_sessions(data: &mut Data, Index { timers, counts, .. }: &mut Index) {
    let Data { sessions, shares, input, .. } = data;
    sessions.edit().take_differences(timers, |id| Timer::Session(*id), |change| counts.change_session(input, change));
    shares.edit().take_differences(timers, |id| Timer::Share(*id), |change| counts.change_share(input, change));
}

pub(super) fn list_session(index: &mut Index, session: &Session) {
    let earlier = index.clients.edit().insert(session.client_id.clone(), session.id);
    debug_assert_eq!(earlier, None, "two sessions have one Client Identifier");
    index.owners.edit().insert(owner_key(session));
    index.users.edit().extend(username_key(session));
    index.charges.add_session(session);
    index.connections.edit().extend(session.connection().map(|(process, _)| ((process, session.epoch), session.id)));
}

/// The session must be offline.
pub(super) fn unlist_session(index: &mut Index, session: &Session) {
    debug_assert!(session.link.is_none());
    let listed = index.clients.edit().remove(&session.client_id);
    debug_assert_eq!(listed, Some(session.id));
    index.owners.edit().remove(&owner_key(session));
    username_key(session).inspect(|key| _ = index.users.edit().remove(key));
    index.charges.remove_session(session);
}

/// A closed group has no route. A lasting one counts as a persistent member, so that its messages are durable.
pub(super) fn list_group(index: &mut Index, id: ShareId, group: &Share) {
    index.shares.edit().insert(group.key.clone(), id);
    if !group.is_closed() {
        index.routes.insert(&group.key.filter, Subscriber::Share(id), Options::default());
        if group.is_lasting() {
            index.routes.add_member(&group.key.filter, MemberKind::Persistent);
        }
    }
}

pub(super) fn unlist_group(index: &mut Index, id: ShareId, group: &Share) {
    index.shares.edit().remove(&group.key);
    if !group.is_closed() {
        index.routes.remove(&group.key.filter, Subscriber::Share(id));
        if group.is_lasting() {
            index.routes.remove_member(&group.key.filter, MemberKind::Persistent);
        }
    }
}

/// Indexes the groups, sessions, Wills and revocations of a snapshot. Its streams must be indexed already.
pub(crate) fn index_sessions(data: &Data, index: &mut Index) {
    for (id, share) in data.shares.iter() {
        if share.queue.is_none() {
            list_group(index, *id, share);
        }
        index.timers.set(Timer::Share(*id), share.deadline());
        index.payloads.hold_all(share.backlog.items().iter());
    }
    data.sessions.values().for_each(|session| index_session(index, session));
    index.timers.set(Timer::InputQueues, data.input_queues.deadline());
    for (client_id, will) in data.wills.iter() {
        index.payloads.hold(will.payload, 0);
        index.timers.set(Timer::Will(client_id.clone()), will.retry_at);
    }
    for (user, (_, until)) in data.revocations.iter() {
        index.timers.set(Timer::Revocation(user.clone()), *until);
    }
}

fn index_session(index: &mut Index, session: &Session) {
    list_session(index, session);
    index.accounts.add_subscriptions(session.limited_user(), session.subscription_bytes());
    index.timers.set(Timer::Session(session.id), session.deadline());
    for Subscription { key, options } in session.subscriptions.iter() {
        if key.share.is_some() {
            index.routes.add_member(&key.filter, MemberKind::of(session));
        } else if !streams::index_reader(index, session, &key.filter) {
            index.routes.insert(&key.filter, session.subscriber(), *options);
        }
    }
    index.payloads.hold_all(session.in_flight().map(|(_, delivery)| delivery));
    index.payloads.hold_all(session.backlog.items().iter());
    session.will.as_ref().inspect(|will| index.payloads.hold(will.payload, 0));
}

impl Index {
    /// The connections of a process, in the order in which they attached.
    pub(crate) fn connections_of(&self, process: Process) -> impl Iterator<Item = (Epoch, SessionId)> {
        self.connections.range((process, Epoch(0))..=(process, Epoch(u64::MAX))).map(|((_, epoch), id)| (*epoch, *id))
    }

    /// The sessions of a user that has a userid, oldest first.
    pub(crate) fn sessions_of<'a>(&'a self, data: &'a Data, username: &str) -> impl Iterator<Item = &'a Session> {
        let candidates = with_key(&self.users, hash(username)).filter_map(|id| data.sessions.get(&id));
        candidates.filter(move |session| *session.owner.username == *username)
    }

    pub(crate) fn sessions_with_userid<'a>(
        &'a self,
        data: &'a Data,
        userid: &str,
    ) -> impl Iterator<Item = &'a Session> {
        let candidates = with_key(&self.owners, user_key(userid)).filter_map(|id| data.sessions.get(&id));
        candidates.filter(move |session| session.owner.userid.as_deref() == Some(userid))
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

pub(super) fn with_key(index: &BTreeSet<(u64, SessionId)>, key: u64) -> impl Iterator<Item = SessionId> {
    index.range((key, SessionId(0))..(key, SessionId(u64::MAX))).map(|(_, id)| *id)
}

pub(super) fn hash(name: &str) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(name)
}
