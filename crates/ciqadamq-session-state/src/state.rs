//! One replica and the queries on it.

mod invariants;
mod listing;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound::{Excluded, Unbounded};

use ciqadamq_core::Revision;
use serde::{Deserialize, Serialize};

pub use self::invariants::Violation;
use self::listing::{owner_key, username_key, with_hash_of};
use crate::amqp::{Bindings, ByAmqp, DeadLetters, ExchangeIndex, Exchanges, Outgoing, Policies};
use crate::collections::{Owned, Table, Tracked};
use crate::delayed::{ByDelayed, DelayedMessage};
use crate::entry::History;
use crate::events::{Absence, ByEvents, EventTopic, PresenceIndex, Reports, WatchKey};
use crate::queue::Backlog;
use crate::retained::ByRetained;
use crate::routes::{Routes, Subscriber};
use crate::rules::Rules;
use crate::sessions::{BySessions, Share};
use crate::store::{Accounts, ByStore, Counts, Creation, Input, Payer, Payloads, Resource};
use crate::streams::{ByStreams, Readers, Streams};
use crate::timers::Timers;
use crate::transfer::Migration;
use crate::{
    AccountPolicy, Change, ConnectionId, Delayed, DeliveryPolicy, DueWill, Epoch, Estimator, GroupSummary, Handle,
    ImportPhase, Limits, Matches, Millis, NodeId, PayloadId, Policy, Process, Recipient, RestoreProgress, Retained,
    Route, RoutingHeaders, Session, SessionId, ShareId, SubscriptionKey, retained,
};

/// A process that is marked down counts as alive for this long after its last proposal.
pub const BEAT_SECS: u32 = 15;

/// A replica. The default is the state before the first entry, and only [`State::apply`] changes it.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct State {
    pub(crate) data: Data,
    pub(crate) index: Index,
}

/// The contents of a snapshot. A copy shares the sessions and their messages.
///
/// A cluster version leaves the tables of later versions empty. See [`Owned`] for who may change a table.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Data {
    pub(crate) applied: u64,
    pub(crate) last_id: u64,
    pub(crate) last_will_index: u64,
    pub(crate) members: BTreeMap<NodeId, Member>,
    pub(crate) sessions: Tracked<SessionId, Session>,
    pub(crate) shares: Owned<Tracked<ShareId, Share>, BySessions>,
    pub(crate) retained: Owned<Table<Box<str>, Retained>, ByRetained>,
    /// By Client Identifier.
    pub(crate) wills: Table<Box<str>, DueWill>,
    /// By user name: the first valid login revision, and when it is forgotten.
    pub(crate) revocations: Table<Box<str>, (Revision, Millis)>,
    pub(crate) migration: Migration,
    pub(crate) restore: Option<RestoreProgress>,
    pub(crate) rules: Rules,
    pub(crate) history: Option<History>,
    pub(crate) policy: Policy,
    /// [`Limits::queue_messages`] of the last entry, for queries.
    pub(crate) queue_messages: u32,
    pub(crate) streams: Owned<Streams, ByStreams>,
    pub(crate) departures: VecDeque<Departure>,
    /// Each holds one reference to its payload.
    pub(crate) delayed: Owned<Table<Delayed, DelayedMessage>, ByDelayed>,
    /// By userid.
    pub(crate) absences: Owned<Table<Box<str>, Absence>, ByEvents>,
    pub(crate) delivery_policy: DeliveryPolicy,
    /// The limits of the last entry, which the ranking of the queues depends on.
    pub(crate) limits: Option<Limits>,
    /// The messages that a full store has dropped.
    pub(crate) evicted: Owned<u64, ByStore>,
    pub(crate) reports: Owned<Reports, ByEvents>,
    pub(crate) exchanges: Owned<Exchanges, ByAmqp>,
    pub(crate) account_policy: AccountPolicy,
    pub(crate) creations: Owned<Table<Resource, Creation>, ByAmqp>,
    pub(crate) input: Owned<Input, ByStore>,
    /// The users behind due Wills and delayed messages, which can outlive their sessions.
    pub(crate) deferred_senders: Owned<Table<PayloadId, Payer>, ByStore>,
    /// By message, for those that a queue may dead-letter.
    pub(crate) routing_headers: Owned<Table<PayloadId, RoutingHeaders>, ByAmqp>,
    /// By message, while it may cause a receipt: its stub and the stub's size. Each holds a reference to the stub.
    pub(crate) stubs: Owned<Table<PayloadId, (PayloadId, u32)>, ByEvents>,
    pub(crate) dead_letters: Owned<DeadLetters, ByAmqp>,
    /// The dead letters that wait for the driver.
    pub(crate) referred: Owned<Outgoing, ByAmqp>,
    pub(crate) queue_policies: Owned<Policies, ByAmqp>,
    /// The backlogs of purges, whose references later entries release. None is empty.
    pub(crate) purged: Owned<VecDeque<Backlog>, ByStore>,
}

/// A process that was marked down, and may still have sessions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Departure {
    pub(crate) process: Process,
    /// When its sessions went offline.
    pub(crate) since: Millis,
    /// Connections with a higher epoch have attached after the process rejoined.
    pub(crate) last_epoch: Epoch,
}

/// Derived from [`Data`], and rebuilt when a snapshot is decoded.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Index {
    pub(crate) clients: BTreeMap<Box<str>, SessionId>,
    /// See [`username_key`].
    pub(crate) users: BTreeSet<(u64, SessionId)>,
    /// See [`owner_key`].
    pub(crate) owners: BTreeSet<(u64, SessionId)>,
    pub(crate) shares: BTreeMap<SubscriptionKey, ShareId>,
    /// Named queues by name, by binding key, and by the sessions that are their members.
    pub(crate) queues: Owned<BTreeMap<Box<str>, ShareId>, ByAmqp>,
    pub(crate) bindings: Owned<Bindings, ByAmqp>,
    pub(crate) memberships: Owned<BTreeSet<(SessionId, ShareId)>, ByAmqp>,
    pub(crate) exchanges: Owned<ExchangeIndex, ByAmqp>,
    /// Set in a copy of the state that must publish no event with new content.
    pub(crate) are_events_muted: bool,
    pub(crate) retained_by_user: Owned<BTreeMap<Box<str>, BTreeSet<Box<str>>>, ByRetained>,
    /// The number of topics in `retained_by_user`.
    pub(crate) retained_owned: Owned<usize, ByRetained>,
    pub(crate) delayed_by_user: Owned<BTreeMap<Box<str>, BTreeSet<Delayed>>, ByDelayed>,
    /// The connections that each [`Watch`] waits for.
    pub(crate) watched: Owned<BTreeSet<(SessionId, WatchKey)>, ByEvents>,
    pub(crate) connections: BTreeMap<(Process, Epoch), SessionId>,
    pub(crate) presence: Owned<PresenceIndex, ByEvents>,
    /// By the filter of their stream.
    pub(crate) readers: Owned<BTreeMap<Box<str>, Readers>, ByStreams>,
    pub(crate) counts: Counts,
    pub(crate) accounts: Accounts,
    pub(crate) routes: Routes,
    pub(crate) payloads: Payloads,
    pub(crate) timers: Timers,
}

/// The registered process of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Member {
    pub(crate) boot: u64,
    /// Its last applied proposal.
    pub(crate) sequence: u64,
    pub(crate) is_down: bool,
    /// When that proposal was applied.
    pub(crate) seen: Millis,
}

impl State {
    /// The log index of the last applied entry, or 0.
    pub fn applied(&self) -> u64 {
        self.data.applied
    }

    /// The cluster version in force.
    pub fn version(&self) -> u16 {
        self.data.rules.version()
    }

    /// The settings in force. They have no effect before version 3.
    pub fn policy(&self) -> &Policy {
        &self.data.policy
    }

    /// The same for version 4.
    pub fn delivery_policy(&self) -> &DeliveryPolicy {
        &self.data.delivery_policy
    }

    /// The same for version 5.
    pub fn account_policy(&self) -> &AccountPolicy {
        &self.data.account_policy
    }

    /// Whether applying these changes may publish an event. They must then be on disk first, or a power failure could
    /// repeat the event with another time.
    pub fn may_publish_events(&self, changes: &[Change]) -> bool {
        self.index.has_event_takers() && changes.iter().any(Change::may_cause_events)
    }

    /// Whether a large message should come with a stub. See [`crate::Message::attach_stub`].
    pub fn wants_stubs(&self) -> bool {
        self.data.rules.keeps_stubs && self.index.has_takers_of(EventTopic::Delivered)
    }

    /// Whether work is left that the next entry continues. The leader then writes one, which may be empty.
    pub fn has_work(&self) -> bool {
        let Data { departures, streams, reports, .. } = &self.data;
        let has_losses = !reports.losses.is_empty() && !reports.are_losses_blocked;
        let has_releases = !self.data.purged.is_empty() || self.data.input.has_work();
        let has_readers = !streams.rounds.is_empty() || !reports.audits.is_empty();
        let has_queue_work = self.data.has_dead_letters() || self.is_applying_policies();
        !departures.is_empty() || has_readers || has_losses || has_releases || has_queue_work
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
        self.data.sessions.get(&id)
    }

    /// The sessions whose Client Identifiers sort after this one, in order. The empty string lists all.
    pub fn sessions_after(&self, client_id: &str) -> impl Iterator<Item = &Session> {
        let ids = self.index.clients.range::<str, _>((Excluded(client_id), Unbounded));
        ids.filter_map(|(_, id)| self.session_by_id(*id))
    }

    /// All sessions, oldest first.
    pub fn sessions(&self) -> impl Iterator<Item = &Session> {
        self.data.sessions.values()
    }

    /// The sessions of a user that has a userid.
    pub fn sessions_of(&self, username: &str) -> impl Iterator<Item = &Session> {
        self.index.sessions_of(&self.data, username)
    }

    /// The Topic Filters that have subscribers, each once.
    pub fn filters(&self) -> impl Iterator<Item = &str> {
        self.index.routes.filters()
    }

    /// Their number.
    pub fn filter_count(&self) -> usize {
        self.index.routes.filter_count()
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

    /// All groups, ordered by filter and Share Name.
    pub fn groups(&self) -> impl Iterator<Item = GroupSummary<'_>> {
        self.groups_after(None)
    }

    /// Continues [`Self::groups`] after a key.
    pub fn groups_after(&self, key: Option<&SubscriptionKey>) -> impl Iterator<Item = GroupSummary<'_>> + use<'_> {
        let ids = self.index.shares.range::<SubscriptionKey, _>((key.map_or(Unbounded, Excluded), Unbounded));
        ids.filter_map(|(_, id)| self.data.shares.get(id)).map(|share| GroupSummary {
            key: &share.key,
            members: share.members.len(),
            online: share.online.len(),
            backlog: share.backlog.items().len(),
        })
    }

    /// The number of messages that wait in groups and named queues.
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

    /// The number of those topics.
    pub fn retained_owned(&self) -> usize {
        *self.index.retained_owned
    }

    /// The number of sessions, clean ones included.
    pub fn session_count(&self) -> usize {
        self.data.sessions.len()
    }

    /// The recipients that a message from this Client Identifier would have if it were applied now.
    ///
    /// It visits every subscriber. [`Self::matches`] does not.
    pub fn route(&self, topic: &str, publisher: &str) -> Route {
        let Matches { mut route, streams, .. } = self.matches(topic, publisher);
        let offline = self.offline_readers(&streams, SessionId(0), usize::MAX);
        let readers = self.online_readers(&streams).chain(offline);
        route.recipients.extend(readers.flat_map(|session| session.recipients(topic, publisher)));
        route.recipients.sort_by_key(|recipient| recipient.session);
        route
    }

    /// The same with streams in place of their subscribers.
    pub fn matches(&self, topic: &str, publisher: &str) -> Matches {
        self.index.matches(&self.data, topic, publisher)
    }

    /// A view of the subscriptions that follows this state, and can be read while an entry is applied.
    pub fn estimator(&self) -> Estimator {
        self.index.routes.estimator().clone()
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
        self.index.timers.next()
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

    pub(crate) fn has_dead_letters(&self) -> bool {
        self.dead_letters.iter().any(|outgoing| !outgoing.is_empty())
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
    pub(crate) fn matches(&self, data: &Data, topic: &str, publisher: &str) -> Matches {
        let mut matches = self.routes.matches(topic, || self.clients.get(publisher).copied());
        matches.route.shares.retain(|id| data.shares.get(id).is_some_and(|share| !share.members.is_empty()));
        for readers in matches.streams.iter().filter_map(|filter| self.readers.get(filter)) {
            matches.readers += readers.len();
            // A reader takes all its copies from the stream, also those of its other subscriptions.
            matches.route.recipients.retain(|recipient| !readers.contains(recipient.session));
        }
        matches.queues = self.queues_of(topic);
        matches
    }

    /// Whether a queue or any subscriber matches, clean ones included.
    pub(crate) fn has_match(&self, topic: &str) -> bool {
        self.routes.has_match(topic) || !self.queues_of(topic).is_empty()
    }

    pub(crate) fn has_subscribers(&self, data: &Data, filter: &str, limit: usize) -> bool {
        let counts = self.routes.of(filter).map(|(subscriber, _)| match subscriber {
            Subscriber::Share(id) => data.shares.get(&id).map_or(0, |share| share.members.len()),
            Subscriber::Stream => self.readers.get(filter).map_or(0, Readers::len),
            _ => 1,
        });
        counts.filter(|count| *count > 0).take(limit).sum::<usize>() >= limit
    }

    pub(crate) fn add_session(&mut self, session: &mut Session) {
        session.derive_user_key();
        self.list_session(session);
    }

    pub(crate) fn list_session(&mut self, session: &Session) {
        self.clients.insert(session.client_id.clone(), session.id);
        self.owners.insert(owner_key(session));
        self.users.extend(username_key(session));
        self.connections.extend(session.connection().map(|(process, _)| ((process, session.epoch), session.id)));
    }

    /// In the order in which they attached.
    pub(crate) fn connections_of(&self, process: Process) -> impl Iterator<Item = (Epoch, SessionId)> {
        self.connections.range((process, Epoch(0))..=(process, Epoch(u64::MAX))).map(|((_, epoch), id)| (*epoch, *id))
    }

    pub(crate) fn remove_session(&mut self, session: &Session) {
        self.clients.remove(&session.client_id);
        self.owners.remove(&owner_key(session));
        username_key(session).inspect(|key| _ = self.users.remove(key));
    }

    /// Oldest first.
    pub(crate) fn sessions_of<'a>(&'a self, data: &'a Data, username: &str) -> impl Iterator<Item = &'a Session> {
        let candidates = with_hash_of(&self.users, username).filter_map(|id| data.sessions.get(&id));
        candidates.filter(move |session| *session.owner.username == *username)
    }
}
