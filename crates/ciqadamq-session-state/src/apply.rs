//! Applies an entry: orders proposals, checks epochs and dispatches commands.

mod accounts;
mod admission;
mod attach;
mod dead_letters;
mod delayed;
mod delivery;
mod devices;
mod discards;
mod event_eviction;
mod events;
mod eviction;
mod exchanges;
mod groups;
mod held_letters;
mod identity;
mod import;
mod legacy;
mod lifecycle;
mod losses;
mod node_loss;
mod obstacles;
mod operations;
mod presence;
mod publish;
mod push;
mod queue_messages;
mod queue_policies;
mod queues;
mod referrals;
mod restore;
mod streams;
mod subscribe;
mod unreadable;

use std::collections::{BTreeSet, VecDeque};

use self::accounts::Sender;
use self::admission::Quota;
use self::events::PendingEvent;
use self::legacy::LegacyDeadLetters;
pub(crate) use self::legacy::LegacyRoom;
use self::losses::Losses;
use crate::accounts::Payer;
use crate::event::EventTopic;
use crate::session::Role;
use crate::state::{Data, Index, Member};
use crate::totals::Counts;
use crate::{
    Applied, Blob, Change, Command, ConnectionId, Delivery, DiscardCause, DropReason, Effect, Effects, EncodingError,
    EndReason, Entry, Handle, HolderKind, Identities, Leave, Limits, LossReason, Millis, Notice, OfflineNotices,
    PayloadId, PreparedEntry, Process, RaftGroupId, Record, Refusal, Reply, Request, Session, SessionId, ShareId,
    State, StreamNotice,
};

type Outcome = Result<Reply, Refusal>;

/// Freeing a message is so much cheaper than other work.
const RELEASES_PER_WORK: usize = 16;

impl State {
    /// Applies the committed entry at a log index. Indexes start at 1 and may have gaps; an old one is ignored.
    pub fn apply(&mut self, log_index: u64, entry: &Entry) -> Effects {
        if log_index <= self.data.applied {
            return Effects::default();
        }
        let mut apply = self.begin(log_index, entry.leader, entry.time, entry.limits);
        for record in &entry.records {
            apply.change(|apply| apply.record(record, Identities::default()));
        }
        apply.finish().effects
    }

    /// The same for an encoded entry of any version. It also updates [`Self::digest`].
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

    /// The same for an entry that was decoded before the state was locked.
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
        if let Some(superseded) = superseded {
            apply.upgrade_from(superseded);
        }
        for change in &entry.changes {
            apply.change(|apply| match change {
                Change::Record(record, identities) => apply.record(record, *identities),
                Change::DropUnreadable(payloads) => apply.drop_unreadable(payloads),
                Change::Operation { process, sequence, identities, operation } => {
                    apply.proposal(*process, *sequence, |apply| {
                        apply.check_operation(operation, *identities)?;
                        apply.operation(*sequence, operation)
                    });
                }
                Change::Configure(policy) => apply.data.policy.clone_from(policy),
                Change::ConfigureDelivery(policy) => apply.data.delivery_policy = *policy,
                Change::ConfigureAccounts(policy) => apply.data.account_policy = *policy,
            });
        }
        let applied = apply.finish();
        if let Some(history) = &mut self.data.history {
            history.absorb([log_index, (*checksum).into()]);
            // These reveal a replica that got another result from the same entries.
            history.absorb([self.data.last_id, self.data.sessions.len() as u64, self.index.payloads.usage.bytes]);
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
        let budget = self.data.policy.work_per_entry.max(1) as usize;
        let out = Output {
            origin: leader,
            sequence: 0,
            effects: Effects::default(),
            woken: BTreeSet::new(),
            unused: Vec::new(),
            mismatches: Vec::new(),
            stream_notices: Vec::new(),
            losses: None,
            offline_notices: OfflineNotices::Report,
            traces_discards: self.data.rules.traces_discards,
            counts_traffic: self.data.rules.counts_traffic,
            dropped: Vec::new(),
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

struct Apply<'a> {
    data: &'a mut Data,
    index: &'a mut Index,
    leader: Process,
    now: Millis,
    limits: Limits,
    /// What is left of [`crate::Policy::work_per_entry`]. Earlier versions ignore it.
    budget: usize,
    budgets: Budgets,
    /// The session whose request the current change is.
    requester: Option<SessionId>,
    /// The user whose Will or delayed message the current change publishes.
    deferred_sender: Option<Payer>,
    sender: Option<Sender>,
    /// Their events are published after the record, so that a takeover causes none.
    departed_users: Vec<Box<str>>,
    /// The same for the push events of their unacknowledged messages.
    departed_sessions: Vec<SessionId>,
    /// From version 4 on an event may make room in the store, so it waits until its cause is complete.
    pending_events: VecDeque<PendingEvent>,
    legacy_dead_letters: LegacyDeadLetters,
    /// Dispatched after the record, so that `NodeDown` does not pass work between members on the dead node.
    changed_shares: BTreeSet<ShareId>,
    out: Output,
}

/// What is left for the kinds of work that do not share [`Apply::budget`].
struct Budgets {
    /// For the backend's queues, and for those of users.
    dead_letters: [usize; 2],
    /// For purged messages, and for those that no longer count against their senders.
    releases: usize,
    event_searches: usize,
}

struct Output {
    /// The process that fires the hooks for the current record.
    origin: Process,
    /// The sequence number of the current proposal.
    sequence: u64,
    effects: Effects,
    woken: BTreeSet<(Process, ConnectionId)>,
    /// Payload references that end with the current record.
    unused: Vec<PayloadId>,
    mismatches: Vec<Process>,
    stream_notices: Vec<(Process, StreamNotice)>,
    /// `None` while nobody subscribes to their events.
    losses: Option<Losses>,
    offline_notices: OfflineNotices,
    traces_discards: bool,
    counts_traffic: bool,
    /// The messages that a full queue or a full store has dropped in the current change.
    dropped: Vec<PayloadId>,
}

impl Apply<'_> {
    /// Applies one change, and completes the work that it leaves.
    fn change(&mut self, change: impl FnOnce(&mut Self)) {
        self.out.origin = self.leader;
        self.out.losses = self.reports_losses().then(Losses::default);
        change(self);
        self.requester = None;
        self.deferred_sender = None;
        loop {
            for userid in std::mem::take(&mut self.departed_users) {
                self.check_absence(&userid);
            }
            for id in std::mem::take(&mut self.departed_sessions) {
                self.push_unacknowledged(id);
            }
            while let Some(share) = self.changed_shares.pop_first() {
                self.dispatch(share);
            }
            if self.publish_legacy_dead_letters() || self.route_dead_letters() {
                continue;
            }
            // Making room for an event can end a connection, which causes further events.
            let Some(event) = self.pending_events.pop_front() else { break };
            self.publish_pending(event);
        }
        self.sender = None;
        self.legacy_dead_letters.end_change();
        self.note_losses();
        self.settle();
    }

    fn reports_losses(&self) -> bool {
        self.data.rules.reports_losses && self.index.has_takers_of(EventTopic::Dropped)
    }

    /// Brings the use of the store and the counts up to date.
    fn settle(&mut self) {
        self.release_unused();
        while !self.out.dropped.is_empty() {
            self.drop_events_of_dropped();
            self.release_unused();
        }
        let Data { input, shares, .. } = &mut *self.data;
        if input.has_work() {
            let first_in = |id| Some(shares.get(&id)?.backlog.items().front()?.order());
            input.forget_taken(&mut self.budgets.releases, first_in);
        }
    }

    fn release_unused(&mut self) {
        self.index.counts.update(self.data);
        // Forgetting a message frees its stub.
        while !self.out.unused.is_empty() {
            let known = self.out.effects.released.len();
            let released = self.out.unused.drain(..).filter(|id| self.index.payloads.release(*id));
            self.out.effects.released.extend(released);
            if self.awaits_acknowledgements() || !self.data.routing_headers.is_empty() {
                for at in known..self.out.effects.released.len() {
                    self.forget_acknowledgements(self.out.effects.released[at]);
                    self.forget_routing_headers(self.out.effects.released[at]);
                }
            }
        }
    }

    fn work_per_entry(&self) -> usize {
        self.data.policy.work_per_entry.max(1) as usize
    }

    fn spend(&mut self, work: usize) {
        self.budget = self.budget.saturating_sub(work);
    }

    /// The work of taking a session offline, or of ending it.
    fn cost_of(&self, id: SessionId) -> usize {
        const SESSION_COST: usize = 4;
        let parts = |session: &Session| session.subscriptions.len() + session.queued() + session.in_flight().len();
        SESSION_COST + self.data.sessions.get(&id).map_or(0, parts)
    }

    /// Continues unfinished work. Each kind has a budget of its own, so that none starves.
    fn finish(mut self) -> Applied {
        self.release_purged();
        if self.data.queue_policies.unreviewed.is_some() {
            self.budget = self.work_per_entry();
            self.change(Self::review_policies);
        }
        for work in [Self::continue_departures, Self::serve_streams, Self::audit_streams, Self::publish_losses] {
            self.budget = self.work_per_entry();
            self.change(work);
        }
        self.index.announce_bindings();
        let Output { mut effects, woken, mismatches, stream_notices, .. } = self.out;
        effects.addressed.extend(woken.into_iter().map(|(process, id)| (process, Effect::Wake(id))));
        Applied { effects, mismatches, stream_notices }
    }

    fn record(&mut self, record: &Record, identities: Identities) {
        match *record {
            Record::Join { process, replaces } => {
                let current = self.data.members.get(&process.node).map(|member| member.boot);
                if current == replaces && current != Some(process.boot) {
                    self.out.origin = process;
                    if let Some(boot) = current {
                        self.node_down(Process { boot, ..process });
                    }
                    self.data.members.insert(
                        process.node,
                        Member { boot: process.boot, sequence: 0, is_down: false, seen: self.now },
                    );
                    if process == self.leader {
                        self.renew_queues_after_start();
                    }
                }
            }
            Record::Proposal { process, sequence, ref command } => self.proposal(process, sequence, |apply| {
                apply.check_identities(command, identities)?;
                apply.command(sequence, command)
            }),
            Record::NodeDown(process) => self.node_down(process),
            Record::Expire(limit) => self.expire(limit),
        }
    }

    /// Applies a proposal if it is the next one of a registered process.
    fn proposal(&mut self, process: Process, sequence: u64, apply: impl FnOnce(&mut Self) -> Outcome) {
        if let Some(member) = self.data.member_mut(process).filter(|member| sequence == member.sequence + 1) {
            (member.sequence, member.seen) = (sequence, self.now);
            self.out.origin = process;
            self.out.sequence = sequence;
            let outcome = apply(self);
            self.out.tell(Effect::Reply(sequence, outcome));
        }
    }

    fn command(&mut self, sequence: u64, command: &Command) -> Outcome {
        match command {
            Command::Rejoin => {
                self.data.member_mut(self.out.origin).ok_or(Refusal::NodeDown)?.is_down = false;
                Ok(Reply::Done)
            }
            Command::Attach(attach) => self.attach(ConnectionId(sequence), attach, None, Role::Unknown),
            Command::Session(handle, request) => self.request(*handle, request),
            Command::Publish(message) => self.publish(message, Quota::Plugin),
            Command::Beat => Ok(Reply::Done),
            Command::PublishWill { client_id, epoch, message } => {
                self.publish_will(client_id, *epoch, message.as_deref())
            }
            Command::Revoke { username, before, clear_retained } => {
                self.revoke(username, *before, *clear_retained);
                Ok(Reply::Done)
            }
            Command::Import(step) => self.import(step),
            Command::Restore(restore) => self.restore(restore.0, &restore.1),
        }
    }

    fn request(&mut self, handle: Handle, request: &Request) -> Outcome {
        let id = handle.session;
        self.current(handle).ok_or(Refusal::Stale)?;
        self.requester = Some(id);
        match request {
            Request::Publish(message, None) => return self.publish(message, Quota::Client),
            Request::Publish(message, Some(inbound)) => return self.publish_once(id, message, *inbound),
            Request::Release(packet_id) => {
                let session = self.data.sessions.get_mut(&id).ok_or(Refusal::Stale)?;
                return Ok(Reply::Existed(session.inbound.remove(packet_id).is_some()));
            }
            Request::Subscribe(subscription) => return self.subscribe(id, subscription),
            Request::Unsubscribe(key) => return Ok(Reply::Existed(self.unsubscribe(id, key))),
            Request::End { publish_will } => self.end(id, EndReason::Deleted, *publish_will),
            Request::Acknowledge(acks) => self.acknowledge(id, acks),
            Request::Bind(position) => {
                let session = self.data.sessions.get_mut(&id).ok_or(Refusal::Stale)?;
                let link = session.link.as_mut().ok_or(Refusal::Stale)?;
                link.bound = link.bound.max(*position);
                self.out.wake(session);
            }
            Request::Widen(window) => {
                let window = self.limit_window(*window);
                let session = self.data.sessions.get_mut(&id).ok_or(Refusal::Stale)?;
                session.link.as_mut().ok_or(Refusal::Stale)?.window = window;
                self.refill(id);
            }
            Request::Detach(detach, unsent) => {
                self.detach(id, Leave { detach: *detach, unsent: *unsent, has_successor: false, idle_millis: 0 });
            }
        }
        Ok(Reply::Done)
    }

    /// Hands content to the driver. The caller owns one reference.
    fn store(&mut self, content: &Blob, size: u32) -> PayloadId {
        let id = PayloadId(self.data.next_id());
        self.index.payloads.hold(id, size);
        self.out.effects.stored.push((id, content.clone()));
        id
    }
}

impl Output {
    fn tell(&mut self, effect: Effect) {
        self.effects.addressed.push((self.origin, effect));
    }

    fn wake(&mut self, session: &Session) {
        self.woken.extend(session.connection());
    }

    fn discard(&mut self, client_id: Option<&str>, all: impl IntoIterator<Item = Delivery>, reason: DropReason) {
        let loss = match reason {
            DropReason::QueueFull => Some(LossReason::QueueFull),
            DropReason::Expired => Some(LossReason::Expired),
            DropReason::Ended => None,
        };
        for delivery in all {
            self.unused.push(delivery.payload);
            self.report_dropped(client_id, delivery, reason, loss);
        }
    }

    /// The caller gives up the reference, if it has one.
    fn report_dropped(
        &mut self,
        client_id: Option<&str>,
        delivery: Delivery,
        reason: DropReason,
        loss: Option<LossReason>,
    ) {
        if let (Some(losses), Some(client_id), Some(loss)) = (&mut self.losses, client_id, loss) {
            losses.of_session(client_id, delivery.qos, loss);
        }
        if self.traces_discards {
            self.dropped.extend((reason == DropReason::QueueFull).then_some(delivery.payload));
            client_id.inspect(|client_id| self.trace(HolderKind::Session, client_id, cause_of(loss), 1));
        }
        self.tell(Effect::Notice(Notice::Dropped(client_id.map(Box::from), delivery, reason)));
    }
}

/// `None` stands for the end of a session.
fn cause_of(loss: Option<LossReason>) -> DiscardCause {
    match loss {
        Some(LossReason::StoreFull) => DiscardCause::StoreFull,
        Some(LossReason::Expired) => DiscardCause::Expired,
        Some(LossReason::QueueFull | LossReason::TooLarge) => DiscardCause::QueueFull,
        Some(LossReason::SessionExpired) | None => DiscardCause::Ended,
    }
}
