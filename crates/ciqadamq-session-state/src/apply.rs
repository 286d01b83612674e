//! Applies an entry: orders proposals, checks epochs and dispatches commands.

mod dispatch;
mod identity;
mod output;
mod unreadable;
mod upgrade;

use std::collections::{BTreeSet, VecDeque};

use self::output::{DROP_NOTICES_MAX, Unreported};
pub(crate) use self::output::{Output, cause_of};
use ciqadamq_core::EventKind;

use crate::amqp::LegacyDeadLetters;
use crate::events::{Losses, PendingEvent};
use crate::state::{Data, Index};
use crate::store::{Counts, Payer, Sender};
use crate::types::UniqueId;
use crate::{
    Applied, Author, Effect, Effects, EncodingError, Entry, Identities, Limits, Millis, OfflineNotices, PreparedEntry,
    Process, RaftGroupId, Refusal, Reply, SessionId, ShareId, State, amqp, events, gaps, idempotency, sessions, store,
    streams, userids,
};

pub(crate) type Outcome = Result<Reply, Refusal>;

/// Freeing this many messages counts as one unit of the work budget.
const RELEASES_PER_WORK: usize = 16;

impl State {
    /// Applies the committed entry at a log index. Indexes start at 1 and may have gaps; an old one is ignored.
    pub fn apply(&mut self, log_index: u64, entry: &Entry) -> Effects {
        if log_index <= self.data.applied {
            return Effects::default();
        }
        let mut apply = self.begin(log_index, entry.leader, entry.time, entry.limits);
        for record in &entry.records {
            apply.change(|apply| apply.step(&record.decode(Identities::default())));
        }
        apply.finish().effects
    }

    /// Like [`Self::apply`], for an encoded entry of any version. It also updates [`Self::digest`].
    pub fn apply_encoded(
        &mut self,
        log_index: u64,
        group: RaftGroupId,
        bytes: &[u8],
    ) -> Result<Applied, EncodingError> {
        if log_index <= self.data.applied {
            return Ok(Applied::default());
        }
        self.apply_prepared(log_index, group, &PreparedEntry::decode(group, bytes)?, OfflineNotices::Report)
    }

    /// Like [`Self::apply_encoded`], for an entry that was decoded before the state was locked.
    pub fn apply_prepared(
        &mut self,
        log_index: u64,
        group: RaftGroupId,
        PreparedEntry { entry, checksum }: &PreparedEntry,
        offline_notices: OfflineNotices,
    ) -> Result<Applied, EncodingError> {
        if log_index <= self.data.applied {
            return Ok(Applied::default());
        }
        let superseded = self.raise_version(entry, group)?;
        let mut apply = self.begin(log_index, entry.leader, entry.time, entry.limits);
        apply.out.offline_notices = offline_notices;
        apply.out.effects.addressed.reserve(entry.changes.len());
        if let Some(superseded) = superseded {
            apply.upgrade_from(superseded);
        }
        for change in &entry.changes {
            apply.change(|apply| apply.step(&change.decode().1));
        }
        let applied = apply.finish();
        if let Some(history) = &mut self.data.history {
            history.absorb([log_index, (*checksum).into()]);
            // These values reveal a replica that got another result from the same entries.
            history.absorb([self.data.last_id, self.data.sessions.len() as u64, self.index.payloads.usage().bytes]);
        }
        Ok(applied)
    }

    fn begin(&mut self, log_index: u64, leader: Process, time: Millis, limits: Limits) -> Apply<'_> {
        let mut now = time.min(Millis::MAX - 1);
        if let Some(history) = &mut self.data.history {
            now = now.max(history.time);
            history.time = now;
        }
        self.data.applied = log_index;
        if self.data.rules.remembers_queue_length {
            self.data.queue_messages = limits.queue_messages;
        }
        if self.data.rules.ranks_queues && self.data.limits.replace(limits) != Some(limits) {
            self.index.counts = Counts::of(&self.data);
        }
        let budget = self.data.settings.work_per_entry.max(1) as usize;
        let out = Output {
            origin: leader,
            sequence: 0,
            effects: Effects::default(),
            woken: BTreeSet::new(),
            unused: Vec::new(),
            mismatches: Vec::new(),
            stream_notices: Vec::new(),
            rerouted: Vec::new(),
            losses: None,
            gaps: None,
            now,
            offline_notices: OfflineNotices::Report,
            rules: self.data.rules,
            dropped: Vec::new(),
            expired_shared: Vec::new(),
            drop_notices_left: DROP_NOTICES_MAX,
            unreported: Unreported::default(),
        };
        Apply {
            data: &mut self.data,
            index: &mut self.index,
            leader,
            now,
            limits,
            budget,
            budgets: Budgets {
                dead_letters: [budget; 2],
                releases: budget * RELEASES_PER_WORK,
                event_searches: budget,
            },
            requester: None,
            author: None,
            deferred_sender: None,
            sender: None,
            changed_shares: BTreeSet::new(),
            departed_users: Vec::new(),
            departed_sessions: Vec::new(),
            pending_events: VecDeque::new(),
            legacy_dead_letters: LegacyDeadLetters::default(),
            out,
        }
    }
}

pub(crate) struct Apply<'a> {
    pub(crate) data: &'a mut Data,
    pub(crate) index: &'a mut Index,
    pub(crate) leader: Process,
    pub(crate) now: Millis,
    pub(crate) limits: Limits,
    /// The remainder of [`crate::ClusterSettings::work_per_entry`]. Versions without a budget ignore it.
    pub(crate) budget: usize,
    pub(crate) budgets: Budgets,
    /// The session whose request the current change is.
    pub(crate) requester: Option<SessionId>,
    /// The user for whom an administrator makes the current change.
    pub(crate) author: Option<Author>,
    /// The user whose Will or delayed message the current change publishes.
    pub(crate) deferred_sender: Option<Payer>,
    pub(crate) sender: Option<Sender>,
    /// The users whose last connection has ended. Their presence events are published after the record, so that a
    /// takeover causes none.
    pub(crate) departed_users: Vec<Box<str>>,
    /// The sessions whose connections have ended. The push events for their unacknowledged messages wait in the same
    /// way.
    pub(crate) departed_sessions: Vec<SessionId>,
    /// From version 4 on an event may make room in the store, so it waits until its cause is complete.
    pub(crate) pending_events: VecDeque<PendingEvent>,
    pub(crate) legacy_dead_letters: LegacyDeadLetters,
    /// The groups and queues to dispatch. That happens after the record, so that `NodeDown` does not pass work between
    /// members on the dead node.
    pub(crate) changed_shares: BTreeSet<ShareId>,
    pub(crate) out: Output,
}

/// The remaining budgets for the kinds of work that do not share [`Apply::budget`].
pub(crate) struct Budgets {
    /// For the backend's queues, and for those of users.
    pub(crate) dead_letters: [usize; 2],
    /// For purged messages, and for those that no longer count against their senders.
    pub(crate) releases: usize,
    pub(crate) event_searches: usize,
}

impl Apply<'_> {
    /// Applies one change, and completes the work that it leaves.
    fn change(&mut self, change: impl FnOnce(&mut Self)) {
        self.out.origin = self.leader;
        let reports_losses = self.data.rules.reports_losses && self.index.has_takers_of(EventKind::Dropped);
        self.out.losses = reports_losses.then(Losses::default);
        self.out.gaps = self.data.gaps.are_watched().then(Vec::new);
        change(self);
        self.requester = None;
        self.deferred_sender = None;
        loop {
            for userid in std::mem::take(&mut self.departed_users) {
                events::check_absence(self, &userid);
            }
            for id in std::mem::take(&mut self.departed_sessions) {
                events::push_unacknowledged(self, id);
            }
            while let Some(share) = self.changed_shares.pop_first() {
                sessions::dispatch(self, share);
            }
            if amqp::publish_legacy_dead_letters(self) || amqp::route_dead_letters(self) {
                continue;
            }
            // Making room for an event can end a connection, which causes further events.
            let Some(event) = self.pending_events.pop_front() else { break };
            events::publish_pending(self, event);
        }
        self.sender = None;
        self.legacy_dead_letters.overflow_work = 0;
        events::note_losses(self);
        gaps::note_collected(self);
        sessions::trace_expired_shared(self);
        self.settle();
        if self.out.drop_notices_left == 0 {
            self.out.report_counts();
        }
    }

    /// Brings the use of the store and the counts up to date.
    pub(crate) fn settle(&mut self) {
        self.release_unused();
        while !self.out.dropped.is_empty() {
            store::drop_events_of_dropped(self);
            self.release_unused();
        }
        store::forget_taken_input(self);
    }

    /// Brings the counts and the timers of the changed sessions, groups and streams up to date.
    pub(crate) fn recount(&mut self) {
        sessions::recount_sessions(self.data, self.index);
        streams::recount_streams(self.data, self.index);
    }

    fn release_unused(&mut self) {
        self.recount();
        // Freeing a message can release its stub, which needs another round.
        while !self.out.unused.is_empty() {
            let known = self.out.effects.released.len();
            let released = self.out.unused.drain(..).filter(|id| self.index.payloads.release(*id));
            self.out.effects.released.extend(released);
            if events::awaits_acknowledgements(self) || !self.data.routing_headers.is_empty() {
                for at in known..self.out.effects.released.len() {
                    events::forget_acknowledgements(self, self.out.effects.released[at]);
                    amqp::forget_routing_headers(self, self.out.effects.released[at]);
                }
            }
        }
    }

    pub(crate) fn work_per_entry(&self) -> usize {
        self.data.settings.work_per_entry.max(1) as usize
    }

    pub(crate) fn unique_id(&mut self) -> UniqueId {
        UniqueId { boot: self.leader.boot, serial: self.data.next_id() }
    }

    pub(crate) fn spend(&mut self, work: usize) {
        self.budget = self.budget.saturating_sub(work);
    }

    /// Continues unfinished work. Each kind has a budget of its own, so that none starves.
    fn finish(mut self) -> Applied {
        store::release_purged(&mut self);
        idempotency::trim(&mut self);
        if self.data.queue_policies.unreviewed.is_some() {
            self.continue_work(amqp::review_policies);
        }
        if !self.data.sweeps.is_empty() {
            self.continue_work(userids::continue_sweeps);
        }
        self.continue_work(sessions::continue_departures);
        if !self.data.unfinished_work.is_empty() {
            self.continue_work(sessions::continue_work_queues);
        }
        if !self.data.replays.is_empty() {
            self.continue_work(sessions::continue_replays);
        }
        self.continue_work(streams::serve_streams);
        self.continue_work(events::audit_streams);
        self.continue_work(events::publish_losses);
        self.index.announce_bindings();
        let Output { mut effects, woken, mismatches, stream_notices, rerouted, .. } = self.out;
        effects.addressed.extend(woken.into_iter().map(|(process, id)| (process, Effect::Wake(id))));
        Applied { effects, mismatches, stream_notices, rerouted }
    }

    fn continue_work(&mut self, work: impl FnOnce(&mut Self)) {
        self.budget = self.work_per_entry();
        self.change(work);
    }
}
