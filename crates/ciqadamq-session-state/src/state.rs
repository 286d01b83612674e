//! One replica and the queries on it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};

use ciqadamq_core::Revision;
use serde::{Deserialize, Serialize};

use crate::import::Migration;
use crate::payloads::Payloads;
use crate::routes::{Routes, Subscriber};
use crate::session::Share;
use crate::versioned::History;
use crate::{
    ConnectionId, DueWill, Handle, ImportPhase, Millis, NodeId, PayloadId, Process, Recipient, RestoreProgress,
    Retained, Route, Session, SessionId, ShareId, SubscriptionKey, Usage, listing, retained,
};

/// A process that is marked down counts as alive for this long after its last proposal.
pub const BEAT_SECS: u32 = 15;

/// A replica. The default is the state before the first entry, and only [`State::apply`] changes it.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct State {
    pub(crate) data: Data,
    pub(crate) index: Index,
}

/// The contents of a snapshot.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Data {
    pub(crate) applied: u64,
    pub(crate) last_id: u64,
    pub(crate) last_will_index: u64,
    pub(crate) members: BTreeMap<NodeId, Member>,
    pub(crate) sessions: BTreeMap<SessionId, Box<Session>>,
    pub(crate) shares: BTreeMap<ShareId, Share>,
    pub(crate) retained: BTreeMap<Box<str>, Retained>,
    /// By Client Identifier.
    pub(crate) wills: BTreeMap<Box<str>, DueWill>,
    /// By user name: the first valid login revision, and when it is forgotten.
    pub(crate) revocations: BTreeMap<Box<str>, (Revision, Millis)>,
    pub(crate) migration: Migration,
    pub(crate) restore: Option<RestoreProgress>,
    /// `None` under version 1. A snapshot of version 2 has it after the other fields.
    #[serde(skip)]
    pub(crate) history: Option<History>,
}

/// Derived from [`Data`], and rebuilt when a snapshot is decoded.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Index {
    pub(crate) clients: BTreeMap<Box<str>, SessionId>,
    pub(crate) users: BTreeSet<(Box<str>, SessionId)>,
    /// See [`listing::owner_key`].
    pub(crate) owners: BTreeSet<(u64, SessionId)>,
    pub(crate) shares: BTreeMap<SubscriptionKey, ShareId>,
    pub(crate) retained_by_user: BTreeMap<Box<str>, BTreeSet<Box<str>>>,
    pub(crate) routes: Routes,
    pub(crate) payloads: Payloads,
    pub(crate) timers: BTreeSet<(Millis, Timer)>,
}

/// The registered process of a node.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Member {
    pub(crate) boot: u64,
    /// Its last applied proposal.
    pub(crate) sequence: u64,
    pub(crate) is_down: bool,
    /// When that proposal was applied.
    pub(crate) seen: Millis,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Timer {
    Session(SessionId),
    Share(ShareId),
    Retained(Box<str>),
    Will(Box<str>),
    Revocation(Box<str>),
}

impl State {
    /// The log index of the last applied entry, or 0.
    pub fn applied(&self) -> u64 {
        self.data.applied
    }

    /// The cluster version in force.
    pub fn version(&self) -> u16 {
        if self.data.history.is_some() { 2 } else { 1 }
    }

    /// A digest that is equal on all replicas that have applied the same entries. `None` under version 1.
    pub fn digest(&self) -> Option<u64> {
        self.data.history.map(|history| history.digest)
    }

    /// The log time of the last applied entry. `None` under version 1.
    pub fn time(&self) -> Option<Millis> {
        self.data.history.map(|history| history.time)
    }

    /// The session that holds a Client Identifier.
    pub fn session(&self, client_id: &str) -> Option<&Session> {
        self.session_by_id(*self.index.clients.get(client_id)?)
    }

    /// A session that has not ended.
    pub fn session_by_id(&self, id: SessionId) -> Option<&Session> {
        self.data.sessions.get(&id).map(|session| &**session)
    }

    /// The sessions whose Client Identifiers sort after this one, in order. The empty string lists all.
    pub fn sessions_after(&self, client_id: &str) -> impl Iterator<Item = &Session> {
        let ids = self.index.clients.range::<str, _>((Excluded(client_id), Unbounded));
        ids.filter_map(|(_, id)| self.session_by_id(*id))
    }

    /// All sessions, oldest first.
    pub fn sessions(&self) -> impl Iterator<Item = &Session> {
        self.data.sessions.values().map(|session| &**session)
    }

    /// The sessions of a user that has a userid.
    pub fn sessions_of(&self, username: &str) -> impl Iterator<Item = &Session> {
        self.index.sessions_of(username).filter_map(|id| self.session_by_id(id))
    }

    /// The Topic Filters that have subscribers, each once.
    pub fn filters(&self) -> impl Iterator<Item = &str> {
        self.index.routes.filters()
    }

    /// The highest epoch or identifier so far.
    pub fn last_id(&self) -> u64 {
        self.data.last_id
    }

    /// The Will of this Client Identifier that waits to be published.
    pub fn due_will(&self, client_id: &str) -> Option<&DueWill> {
        self.data.wills.get(client_id)
    }

    /// Whether at least `limit` subscriptions have exactly this filter, with any prefix or none.
    pub fn has_subscribers(&self, filter: &str, limit: usize) -> bool {
        self.index.has_subscribers(&self.data, filter, limit)
    }

    /// The filter and name of a group, and all its members.
    pub fn group(&self, id: ShareId) -> Option<(&SubscriptionKey, impl Iterator<Item = &Session>)> {
        let share = self.data.shares.get(&id)?;
        Some((&share.key, share.members.keys().filter_map(|id| self.session_by_id(*id))))
    }

    /// The number of messages that wait in groups for a member.
    pub fn queued_in_groups(&self) -> usize {
        self.data.shares.values().map(|share| share.backlog.items().len()).sum()
    }

    /// The Retained Message of a topic, even if it has expired.
    pub fn retained_at(&self, topic: &str) -> Option<&Retained> {
        self.data.retained.get(topic)
    }

    /// The topics of the Retained Messages that count against each user name.
    pub fn retained_by_user(&self) -> &BTreeMap<Box<str>, BTreeSet<Box<str>>> {
        &self.index.retained_by_user
    }

    /// The number of sessions, clean ones included.
    pub fn session_count(&self) -> usize {
        self.data.sessions.len()
    }

    /// The recipients that a message from this Client Identifier would have if it were applied now.
    pub fn route(&self, topic: &str, publisher: &str) -> Route {
        self.index.route(&self.data, topic, publisher)
    }

    /// The group of a Shared Subscription.
    pub fn share(&self, key: &SubscriptionKey) -> Option<ShareId> {
        self.index.shares.get(key).copied()
    }

    /// The connected members of a group. The driver picks one for a QoS 0 message.
    pub fn online_members(&self, id: ShareId) -> impl Iterator<Item = Recipient> {
        let share = self.data.shares.get(&id).into_iter();
        share.flat_map(|share| share.online.iter().filter_map(|id| Some(Recipient::new(*id, share.members.get(id)?))))
    }

    /// The unexpired Retained Messages that match a valid filter, in topic order.
    pub fn retained<'a>(&'a self, filter: &str, now: Millis) -> impl Iterator<Item = (&'a str, &'a Retained)> {
        retained::matching(&self.data.retained, filter).filter(move |(_, retained)| retained.delivery.expires_at > now)
    }

    /// All Retained Messages, including those under `$` topics.
    pub fn all_retained(&self) -> impl ExactSizeIterator<Item = (&str, &Retained)> {
        self.data.retained.iter().map(|(topic, retained)| (&**topic, retained))
    }

    /// The processes that are not marked down. The leader watches these.
    pub fn live_processes(&self) -> impl Iterator<Item = Process> {
        let live = self.data.members.iter().filter(|(_, member)| !member.is_down);
        live.map(|(node, member)| Process { node: *node, boot: member.boot })
    }

    /// When the leader should write [`crate::Record::Expire`].
    pub fn next_deadline(&self) -> Option<Millis> {
        self.index.timers.first().map(|(at, _)| *at).filter(|at| *at < Millis::MAX)
    }

    /// The content that must accompany a snapshot of this state, in ascending order.
    pub fn payloads(&self) -> impl Iterator<Item = PayloadId> {
        self.index.payloads.ids()
    }

    /// The use of the store.
    pub fn usage(&self) -> Usage {
        self.index.payloads.usage
    }

    /// The progress of a node's import.
    pub fn import_phase(&self, node: NodeId) -> ImportPhase {
        self.data.migration.phases.get(&node).copied().unwrap_or_default()
    }
}

impl Data {
    /// One counter serves sessions, groups, epochs and payloads.
    pub(crate) fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    /// The session of a connection. A handle alone is not enough: it may come from a replica that has been replaced.
    pub(crate) fn attached(&self, handle: Handle, connection: (Process, ConnectionId)) -> Option<&Session> {
        let session = self.sessions.get(&handle.session)?;
        (session.epoch == handle.epoch && session.connection() == Some(connection)).then_some(session)
    }

    pub(crate) fn member(&self, process: Process) -> Option<&Member> {
        self.members.get(&process.node).filter(|member| member.boot == process.boot)
    }

    pub(crate) fn member_mut(&mut self, process: Process) -> Option<&mut Member> {
        self.members.get_mut(&process.node).filter(|member| member.boot == process.boot)
    }
}

impl Index {
    pub(crate) fn route(&self, data: &Data, topic: &str, publisher: &str) -> Route {
        let mut route = self.routes.route(topic, || self.clients.get(publisher).copied());
        route.shares.retain(|id| data.shares.get(id).is_some_and(|share| !share.members.is_empty()));
        route
    }

    pub(crate) fn has_subscribers(&self, data: &Data, filter: &str, limit: usize) -> bool {
        let counts = self.routes.of(filter.into()).map(|(subscriber, _)| match subscriber {
            Subscriber::Share(id) => data.shares.get(&id).map_or(0, |share| share.members.len()),
            _ => 1,
        });
        counts.filter(|count| *count > 0).take(limit).sum::<usize>() >= limit
    }

    pub(crate) fn add_session(&mut self, session: &mut Session) {
        self.clients.insert(session.client_id.clone(), session.id);
        self.owners.insert(listing::owner_key(session));
        self.users.extend(session.owner.user().map(|user| (user.into(), session.id)));
        self.schedule(session);
    }

    pub(crate) fn remove_session(&mut self, session: &mut Session) {
        self.clients.remove(&session.client_id);
        self.owners.remove(&listing::owner_key(session));
        self.users.remove(&(session.owner.username.clone(), session.id));
        self.set_timer(Timer::Session(session.id), Millis::MAX, &mut session.timer);
    }

    pub(crate) fn sessions_of(&self, username: &str) -> impl Iterator<Item = SessionId> {
        self.users.range((username.into(), SessionId(0))..(username.into(), SessionId(u64::MAX))).map(|(_, id)| *id)
    }

    pub(crate) fn add_retained(&mut self, topic: &str, retained: &Retained) {
        self.payloads.hold(retained.delivery.payload, retained.delivery.size);
        self.set_timer(Timer::Retained(topic.into()), retained.delivery.expires_at, &mut None);
        if let Some(owner) = &retained.owner {
            self.retained_by_user.entry(owner.username.clone()).or_default().insert(topic.into());
        }
    }

    pub(crate) fn schedule(&mut self, session: &mut Session) {
        self.set_timer(Timer::Session(session.id), session.deadline(), &mut session.timer);
    }

    pub(crate) fn set_timer(&mut self, timer: Timer, at: Millis, current: &mut Option<Millis>) {
        let at = (at < Millis::MAX).then_some(at);
        if at != *current {
            if let Some(old) = std::mem::replace(current, at) {
                self.timers.remove(&(old, timer.clone()));
            }
            self.timers.extend(at.map(|at| (at, timer)));
        }
    }
}
