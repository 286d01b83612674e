//! Checks what must hold after every entry. Tests call it, and applying an entry does not.

use std::borrow::Borrow;
use std::cmp::Reverse;
use std::collections::BTreeMap;

use ciqadamq_core::Destination;
use thiserror::Error;

use crate::queue::{Backlog, MESSAGE_OVERHEAD};
use crate::rules::Rules;
use crate::sessions::{QueueRef, Role, Share};
use crate::store::{COPY_BYTES, WHOLE, window_max};
use crate::{Delivery, Limits, Millis, PayloadId, RaftGroupId, Session, ShareId, State, Usage};

/// A broken invariant. Each variant names the queue or the value.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum Violation {
    #[error("the counts of {0} differ from a recount")]
    Miscounted(String),
    #[error("the store holds {0:?}, which is over its limits and reserves")]
    StoreOverLimit(Usage),
    #[error("{0} holds {1:?}, which is over its limits")]
    QueueOverLimit(String, Usage),
    #[error("an event waits for {0:?}, which no queue holds")]
    Dangling(PayloadId),
    #[error("a binding of {0:?} has lost one of its ends")]
    LooseBinding(String),
    #[error("a message in the queue {0:?} could not be dead-lettered")]
    Unaddressed(String),
    #[error("an account is charged for {0}, which has ended")]
    Overcharged(String),
    #[error("the resources of {0:?} take more than its account allows")]
    AccountOverLimit(String),
    #[error("the queue {0:?} is not in the order of its priorities")]
    Disordered(String),
    #[error("{0:?} does not follow the policies that match it")]
    Misgoverned(String),
    #[error("the declared group {0:?} has a member that is not trusted, or is about to end")]
    Unprotected(String),
}

impl State {
    /// Checks the counters against a recount, and the store and its queues against `limits`, which must never have been
    /// higher.
    ///
    /// The recount takes each payload's references from the queues, so it also finds a payload without an owner. It
    /// visits the whole state.
    pub fn check_invariants(&self, limits: &Limits) -> Result<(), Violation> {
        self.check_counts()?;
        self.check_store(limits)?;
        self.check_bindings()?;
        self.check_accounts()?;
        self.check_policies()?;
        self.check_declared_groups()?;
        if !self.data.input_queues.ids().all(|id| self.data.queue_ref(id).is_some_and(QueueRef::is_input_queue)) {
            return Err(Violation::Miscounted("the input queues".into()));
        }
        if !self.data.replays.is_consistent(|id| self.data.sessions.contains_key(id)) {
            return Err(Violation::Miscounted("the replays of Retained Messages".into()));
        }
        self.data.shares.iter().try_for_each(|(id, group)| self.check_work_queue(*id, group))?;
        self.sessions().try_for_each(|session| check_session(session, limits))?;
        self.data.shares.values().try_for_each(|share| check_share(share, limits, self.data.rules))?;
        for (filter, stream) in self.data.streams.by_filter.iter() {
            for lane in &stream.lanes {
                let name = || format!("the stream of {filter}");
                let load = recount(lane.after(PayloadId(0)).map(|broadcast| &broadcast.delivery), lane.load(), name)?;
                ensure_within(load.messages <= length_max(limits), name, load)?;
            }
        }
        let reports = &self.data.reports;
        let awaited = reports.watches.iter().map(|(key, _)| *key).chain(reports.receipts.iter());
        let annotated = self.data.stubs.keys().chain(self.data.routing_headers.keys());
        let mut all =
            awaited.map(|(payload, _)| payload).chain(annotated.chain(self.data.deferred_senders.keys()).copied());
        all.find(|payload| !self.has_payload(*payload)).map_or(Ok(()), |id| Err(Violation::Dangling(id)))
    }

    /// Decoding a snapshot derives every index and counter from the queues.
    fn check_counts(&self) -> Result<(), Violation> {
        let group = RaftGroupId::default();
        let decoded = self.encode(group).and_then(|bytes| Self::decode(group, &bytes));
        let part = match &decoded {
            Err(_) => "the snapshot",
            Ok(decoded) if decoded.index.payloads != self.index.payloads => "the payloads' references",
            Ok(decoded) if decoded.index.counts != self.index.counts => "the queues' ranking or the nodes' totals",
            Ok(decoded) if decoded.index.readers != self.index.readers => "the streams' readers",
            Ok(decoded) if decoded.index != self.index => "an index",
            Ok(decoded) if decoded.data != self.data => "a session, group or stream",
            Ok(_) => return Ok(()),
        };
        Err(Violation::Miscounted(part.into()))
    }

    fn check_accounts(&self) -> Result<(), Violation> {
        let bytes_max = self.data.settings.account_bytes;
        let mut sums = BTreeMap::<&str, u64>::new();
        for (resource, creation) in self.data.creations.iter() {
            if !self.index.has_resource(&self.data, resource) {
                return Err(Violation::Overcharged(format!("{resource:?}")));
            }
            let Some(payer) = &creation.payer else { continue };
            let sum = sums.entry(&payer.userid).or_default();
            *sum += creation.cost.bytes;
            if bytes_max > 0 && *sum > bytes_max {
                return Err(Violation::AccountOverLimit(payer.userid.to_string()));
            }
        }
        let input = &self.data.input;
        let is_empty = |id: &ShareId| self.data.queue_ref(*id).is_none_or(|queue| queue.backlog().items().is_empty());
        if let Some(id) = input.queues().find(is_empty).filter(|_| !input.has_work()) {
            return Err(Violation::Overcharged(format!("a message in {id:?}")));
        }
        if input.is_consistent() { Ok(()) } else { Err(Violation::Miscounted("the senders' input".into())) }
    }

    /// The push events and receipts in all queues.
    fn count_events(&self) -> u64 {
        let of_session = |session: &Session| {
            let sent = session.in_flight().filter(|(_, delivery)| delivery.event().is_some()).count();
            session.backlog.items().sums().events.messages + sent as u64
        };
        let shared = self.data.shares.values().map(|share| share.backlog.items().sums().events.messages);
        self.sessions().map(of_session).chain(shared).sum()
    }

    fn check_policies(&self) -> Result<(), Violation> {
        let policies = &self.data.queue_policies;
        if let Some(name) = policies.exchanges.keys().find(|name| self.exchange(name).is_none()) {
            return Err(Violation::Misgoverned(name.as_str().into()));
        }
        for share in self.data.shares.values().filter(|_| !self.is_applying_policies()) {
            let Some(queue) = &*share.queue else { continue };
            let mut expected = queue.clone();
            policies.govern(&share.key.filter, &mut expected, queue.declaration());
            if expected != *queue {
                return Err(Violation::Misgoverned(share.key.filter.to_string()));
            }
        }
        Ok(())
    }

    fn check_declared_groups(&self) -> Result<(), Violation> {
        let is_trusted = |id| self.session_by_id(id).is_some_and(|member| member.standing.role == Role::Superuser);
        for group in self.data.shares.values().filter(|share| share.declaration.is_some()) {
            let has_only_trusted = group.users.is_empty() && group.online.iter().copied().all(is_trusted);
            if !has_only_trusted || group.ends_at != Millis::MAX {
                return Err(Violation::Unprotected(group.label().1));
            }
        }
        Ok(())
    }

    /// The scheduler must list exactly the messages of the backlog, in their order, and only held ones that exist.
    fn check_work_queue(&self, id: ShareId, group: &Share) -> Result<(), Violation> {
        let Some(work) = group.work.as_ref().filter(|work| !work.is_adopting) else { return Ok(()) };
        let mut kept: Vec<_> = work.scheduler.kept().map(Some).collect();
        kept.sort_unstable();
        let has_backlog = group.backlog.items().iter().map(|delivery| Some(delivery.job()?.place)).eq(kept);
        let is_held = |(_, place)| self.work_message(id, place).is_some_and(|delivery| delivery.is_shared());
        if has_backlog && work.scheduler.held().all(is_held) {
            Ok(())
        } else {
            Err(Violation::Miscounted(format!("the work queue {}", group.label().1)))
        }
    }

    fn check_bindings(&self) -> Result<(), Violation> {
        for (destination, bindings) in self.data.exchanges.bindings.iter() {
            let exists = match destination {
                Destination::Queue(name) => self.index.queues.contains_key(name),
                Destination::Exchange(name) => self.exchange(name).is_some(),
            };
            if !exists || bindings.is_empty() || bindings.iter().any(|one| self.exchange(&one.source).is_none()) {
                return Err(Violation::LooseBinding(destination.name().into()));
            }
        }
        Ok(())
    }

    fn check_store(&self, limits: &Limits) -> Result<(), Violation> {
        let mut usage = self.charged();
        // A restore holds one more reference to each payload until its end.
        let held = self.data.restore.as_ref().map_or(0, |restore| restore.payloads.len() as u64);
        // An event that was admitted with its message holds one more too.
        let events = if self.data.rules.admits_events_with_messages { self.count_events() } else { 0 };
        usage.bytes = usage.bytes.saturating_sub((held + events) * COPY_BYTES);
        // Windows, receipts and the backend's sessions take memory without asking for it.
        usage.memory = self.usage().memory;
        if usage.share(limits) > WHOLE + WHOLE / 5 { Err(Violation::StoreOverLimit(usage)) } else { Ok(()) }
    }
}

fn check_session(session: &Session, limits: &Limits) -> Result<(), Violation> {
    let name = || format!("the session {}", session.client_id);
    let sent = recount(session.in_flight().map(|(_, delivery)| delivery), session.window.load(), name)?;
    recount(session.backlog.items().iter(), session.backlog.load(), name)?;
    // A subscription gets all its Retained Messages, and a lost connection returns what it had not sent.
    let waiting = sum(session.backlog.items().iter().filter(|delivery| !delivery.retain));
    let window = window_max(limits).messages.min(u16::MAX.into());
    ensure_within(session.is_input_queue || waiting.messages <= length_max(limits) + window, name, waiting)?;
    let is_fair = session.standing.role != Role::User || leaves_room(&session.backlog, limits);
    ensure_within(is_fair, name, waiting + sent)
}

fn check_share(share: &Share, limits: &Limits, rules: Rules) -> Result<(), Violation> {
    let name = || format!("the group or queue {:?}", share.key);
    let load = recount(share.backlog.items().iter(), share.backlog.load(), name)?;
    let has_address = |delivery: Delivery| delivery.trail().is_some_and(|trail| trail.address.is_some());
    let has_dead_lettering = share.queue.as_ref().is_some_and(|queue| queue.dead_lettering.is_some());
    if has_dead_lettering && !rules.refers_dead_letters && !share.backlog.items().iter().all(has_address) {
        return Err(Violation::Unaddressed(share.key.filter.to_string()));
    }
    if !share.backlog.items().iter().is_sorted_by_key(|queued| Reverse(queued.level())) {
        return Err(Violation::Disordered(share.key.filter.to_string()));
    }
    ensure_within(!share.must_drop_head(), name, load)?;
    ensure_within(share.queue.is_none() || share.kind().is_backend || leaves_room(&share.backlog, limits), name, load)
}

/// The most messages of a queue that has reached both its length and its byte limit.
fn length_max(limits: &Limits) -> u64 {
    u64::from(limits.queue_messages.max(1)).max(limits.queue_bytes / MESSAGE_OVERHEAD + 1)
}

/// Whether a backlog has stopped within the budget, apart from its last message and a returned window.
fn leaves_room(backlog: &Backlog, limits: &Limits) -> bool {
    let own = || backlog.items().iter().filter(|delivery| !delivery.retain);
    let largest = own().map(|delivery| Usage::of(delivery.size).share(limits)).max().unwrap_or(0);
    sum(own()).share(limits) <= WHOLE / 4 * 3 + WHOLE / 16 + 2 * largest
}

fn recount(
    all: impl Iterator<Item: Borrow<Delivery>>,
    counted: Usage,
    name: impl Fn() -> String,
) -> Result<Usage, Violation> {
    if sum(all) == counted { Ok(counted) } else { Err(Violation::Miscounted(name())) }
}

fn sum(all: impl Iterator<Item: Borrow<Delivery>>) -> Usage {
    all.fold(Usage::default(), |sum, delivery| sum + Usage::of(delivery.borrow().size))
}

fn ensure_within(is_within: bool, name: impl Fn() -> String, load: Usage) -> Result<(), Violation> {
    if is_within { Ok(()) } else { Err(Violation::QueueOverLimit(name(), load)) }
}
