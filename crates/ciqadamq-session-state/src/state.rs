//! One replica and the queries on it.

mod inspection;
mod invariants;
mod outstanding;
mod unacknowledged;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ciqadamq_core::{EventKind, Revision};

pub use self::inspection::{SenderLoad, SharedQueue};
pub use self::invariants::Violation;
pub use self::outstanding::Outstanding;
pub use self::unacknowledged::Unacknowledged;
use crate::amqp::{Bindings, ByAmqp, DeadLetters, ExchangeIndex, Exchanges, Outgoing, Policies};
use crate::collections::{Owned, Table, Tracked};
use crate::delayed::{ByDelayed, DelayedMessage};
use crate::entry::History;
use crate::events::{Absence, ByEvents, PresenceIndex, Reports, WatchKey};
use crate::gaps::{ByGaps, Gaps};
use crate::idempotency::{ByIdempotency, KeyIndex, Keys};
use crate::queue::Backlog;
use crate::retained::ByRetained;
use crate::routes::{Routes, Subscriber};
use crate::rules::Rules;
use crate::sessions::{BySessions, Departure, InputQueues, Member, Replays, Share};
use crate::store::{Accounts, ByStore, Charges, Counts, Creation, Input, Payer, Payloads, Resource};
use crate::streams::{ByStreams, Readers, Streams};
use crate::timers::Timers;
use crate::transfer::{ByTransfer, Migration};
use crate::userids::{ByUserids, Restrictions, Sweep};
use crate::{
    Change, ClusterSettings, Delayed, DueWill, Epoch, Estimator, ImportPhase, Limits, Matches, Millis, NodeId,
    PayloadId, Process, RestoreProgress, Retained, Route, RoutingHeaders, Session, SessionId, ShareId, SubscriptionKey,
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
    pub(crate) last_will_index: Owned<u64, BySessions>,
    pub(crate) members: Owned<BTreeMap<NodeId, Member>, BySessions>,
    pub(crate) sessions: Owned<Tracked<SessionId, Session>, BySessions>,
    pub(crate) shares: Owned<Tracked<ShareId, Share>, BySessions>,
    pub(crate) retained: Owned<Table<Box<str>, Retained>, ByRetained>,
    /// By Client Identifier.
    pub(crate) wills: Owned<Table<Box<str>, DueWill>, BySessions>,
    /// By user name, or by its digest: the first valid login revision, and when it is forgotten.
    pub(crate) revocations: Owned<Table<Box<str>, (Revision, Millis)>, BySessions>,
    pub(crate) migration: Owned<Migration, ByTransfer>,
    pub(crate) restore: Owned<Option<RestoreProgress>, ByTransfer>,
    pub(crate) rules: Rules,
    pub(crate) history: Option<History>,
    pub(crate) settings: ClusterSettings,
    /// [`Limits::queue_messages`] of the last entry, for queries.
    pub(crate) queue_messages: u32,
    pub(crate) streams: Owned<Streams, ByStreams>,
    pub(crate) departures: Owned<VecDeque<Departure>, BySessions>,
    /// Each message holds one reference to its payload.
    pub(crate) delayed: Owned<Table<Delayed, DelayedMessage>, ByDelayed>,
    /// By userid.
    pub(crate) absences: Owned<Table<Box<str>, Absence>, ByEvents>,
    /// The limits of the last entry, which the ranking of the queues depends on.
    pub(crate) limits: Option<Limits>,
    /// The messages that a full store has dropped.
    pub(crate) evicted: Owned<u64, ByStore>,
    pub(crate) reports: Owned<Reports, ByEvents>,
    pub(crate) exchanges: Owned<Exchanges, ByAmqp>,
    /// The last start of the cluster, or its upgrade to version 6. No queue is unserved for longer than that.
    pub(crate) started_at: Owned<Millis, BySessions>,
    /// See [`State::ended_groups`].
    pub(crate) ended_groups: Owned<Vec<SubscriptionKey>, BySessions>,
    pub(crate) creations: Owned<Table<Resource, Creation>, ByAmqp>,
    pub(crate) input: Owned<Input, ByStore>,
    /// The users behind due Wills and delayed messages, which can outlive their sessions.
    pub(crate) deferred_senders: Owned<Table<PayloadId, Payer>, ByStore>,
    /// The routing headers of the messages that a queue may dead-letter.
    pub(crate) routing_headers: Owned<Table<PayloadId, RoutingHeaders>, ByAmqp>,
    /// By message, while it may cause a receipt: its stub and the stub's size. Each holds a reference to the stub.
    pub(crate) stubs: Owned<Table<PayloadId, (PayloadId, u32)>, ByEvents>,
    pub(crate) dead_letters: Owned<DeadLetters, ByAmqp>,
    /// The dead letters that wait for the driver.
    pub(crate) referred: Owned<Outgoing, ByAmqp>,
    pub(crate) queue_policies: Owned<Policies, ByAmqp>,
    /// The backlogs of purges, whose references later entries release. No backlog is empty.
    pub(crate) purged: Owned<VecDeque<Backlog>, ByStore>,
    pub(crate) restrictions: Owned<Restrictions, ByUserids>,
    /// The unfinished logouts and erasures, by userid.
    pub(crate) sweeps: Owned<Table<Box<str>, Sweep>, ByUserids>,
    /// The work queues for which the last entry had too little budget.
    pub(crate) unfinished_work: Owned<BTreeSet<ShareId>, BySessions>,
    pub(crate) keys: Owned<Keys, ByIdempotency>,
    pub(crate) gaps: Owned<Gaps, ByGaps>,
    /// The Retained Messages that later entries give to new subscriptions.
    pub(crate) replays: Owned<Replays, BySessions>,
    pub(crate) input_queues: Owned<InputQueues, BySessions>,
    /// By the node that is behind.
    pub(crate) lags: Owned<BTreeMap<NodeId, crate::sessions::Lag>, BySessions>,
}

/// Derived from [`Data`], and rebuilt when a snapshot is decoded.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Index {
    pub(crate) clients: Owned<BTreeMap<Box<str>, SessionId>, BySessions>,
    /// The sessions that have a userid, by a hash of their user name.
    pub(crate) users: Owned<BTreeSet<(u64, SessionId)>, BySessions>,
    /// All sessions by a hash of their userid, or of their user name if they have none.
    pub(crate) owners: Owned<BTreeSet<(u64, SessionId)>, BySessions>,
    pub(crate) shares: Owned<BTreeMap<SubscriptionKey, ShareId>, BySessions>,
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
    /// The same topics by a hash of their owner's userid. The user names of an external userid are recorded nowhere else.
    pub(crate) retained_by_userid: Owned<BTreeSet<(u64, Box<str>)>, ByRetained>,
    pub(crate) delayed_by_userid: Owned<BTreeSet<(u64, Delayed)>, ByDelayed>,
    pub(crate) delayed_by_user: Owned<BTreeMap<Box<str>, BTreeSet<Delayed>>, ByDelayed>,
    /// The connections that each `Watch` waits for.
    pub(crate) watched: Owned<BTreeSet<(SessionId, WatchKey)>, ByEvents>,
    pub(crate) connections: Owned<BTreeMap<(Process, Epoch), SessionId>, BySessions>,
    pub(crate) presence: Owned<PresenceIndex, ByEvents>,
    /// By the filter of their stream.
    pub(crate) readers: Owned<BTreeMap<Box<str>, Readers>, ByStreams>,
    pub(crate) keys: Owned<KeyIndex, ByIdempotency>,
    pub(crate) counts: Counts,
    pub(crate) accounts: Accounts,
    pub(crate) charges: Charges,
    pub(crate) routes: Routes,
    pub(crate) payloads: Payloads,
    pub(crate) timers: Timers,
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

    /// The settings in force.
    pub fn settings(&self) -> &ClusterSettings {
        &self.data.settings
    }

    /// Whether applying these changes may publish an event. They must then be on disk first, or a power failure could
    /// repeat the event with another time.
    pub fn may_publish_events(&self, changes: &[Change]) -> bool {
        self.index.has_event_takers() && changes.iter().any(|change| change.class().may_cause_events)
    }

    /// Whether a large message should come with a stub. See [`crate::Message::attach_stub`].
    pub fn wants_stubs(&self) -> bool {
        self.data.rules.keeps_stubs && self.index.has_takers_of(EventKind::Delivered)
    }

    /// Whether work is left that the next entry continues. The leader then writes one, which may be empty.
    pub fn has_work(&self) -> bool {
        let Data { streams, reports, .. } = &self.data;
        let has_losses = !reports.losses.is_empty() && !reports.are_losses_blocked;
        let has_releases = !self.data.purged.is_empty() || self.data.input.has_work() || self.data.has_excess_keys();
        let has_readers = !streams.rounds.is_empty() || !reports.audits.is_empty();
        let has_queue_work =
            self.data.has_dead_letters() || self.is_applying_policies() || self.has_unfinished_work_queue();
        self.data.has_session_work() || has_readers || has_losses || has_releases || has_queue_work
    }

    /// A digest that is equal on all replicas that have applied the same entries. `None` under version 1.
    pub fn digest(&self) -> Option<u64> {
        self.data.history.map(|history| history.digest)
    }

    /// The log time of the last applied entry. `None` under version 1.
    pub fn time(&self) -> Option<Millis> {
        self.data.history.map(|history| history.time)
    }

    /// The Topic Filters that have subscribers, each once.
    pub fn filters(&self) -> impl Iterator<Item = &str> {
        self.index.routes.filters()
    }

    /// The number of [`Self::filters`].
    pub fn filter_count(&self) -> usize {
        self.index.routes.filter_count()
    }

    /// The highest epoch or identifier so far.
    pub fn last_id(&self) -> u64 {
        self.data.last_id
    }

    /// Whether at least `limit` subscriptions have exactly this filter, with any prefix or none.
    pub fn has_subscribers(&self, filter: &str, limit: usize) -> bool {
        self.index.has_subscribers(&self.data, filter, limit)
    }

    /// The recipients that a message from this Client Identifier would have if it were applied now.
    ///
    /// This visits every subscriber. [`Self::matches`] does not.
    pub fn route(&self, topic: &str, publisher: &str) -> Route {
        let Matches { mut route, streams, .. } = self.matches(topic, publisher);
        let offline = self.offline_readers(&streams, SessionId(0), usize::MAX);
        let readers = self.online_readers(&streams).chain(offline);
        route.recipients.extend(readers.flat_map(|session| session.recipients(topic, publisher)));
        route.recipients.sort_by_key(|recipient| recipient.session);
        route
    }

    /// Like [`Self::route`], with streams in place of their subscribers.
    pub fn matches(&self, topic: &str, publisher: &str) -> Matches {
        self.index.matches(&self.data, topic, publisher)
    }

    /// A view of the subscriptions that follows this state, and can be read while an entry is applied.
    pub fn estimator(&self) -> Estimator {
        self.index.routes.estimator().clone()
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

    /// Whether later entries will change sessions without a further command.
    pub(crate) fn has_session_work(&self) -> bool {
        !self.departures.is_empty() || !self.sweeps.is_empty() || !self.replays.is_empty()
    }
}

impl Index {
    pub(crate) fn matches(&self, data: &Data, topic: &str, publisher: &str) -> Matches {
        let mut matches = self.routes.matches(topic, || self.clients.get(publisher).copied());
        matches.route.shares.retain(|id| data.shares.get(id).is_some_and(Share::is_kept));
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
}
