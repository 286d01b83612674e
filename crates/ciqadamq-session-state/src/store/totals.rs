//! Counts over all sessions and queues, kept current at a cost that depends only on those that change.

use std::collections::BTreeMap;

use super::ByStore;
use super::absences::Absences;
use super::input::Input;
use super::memory::SLOT_MEMORY;
use super::ranking::{Holding, QueueId, Ranking};
use crate::collections::{Counted, Difference, Owned};
use crate::state::Data;
use crate::{NodeId, SessionId, ShareId, Usage};

/// The sessions that were last connected to one node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Totals {
    /// Persistent sessions.
    pub persistent: u64,
    /// Messages in the private queues and windows of persistent sessions.
    pub persistent_messages: u64,
    /// Messages in the private queues of all sessions.
    pub queued: u64,
    /// Messages in the windows of all sessions.
    pub in_flight: u64,
    /// Offline sessions.
    pub offline: u64,
    /// The subscriptions of offline sessions.
    pub offline_subscriptions: u64,
    /// The Shared Subscriptions of offline sessions.
    pub offline_shared: u64,
}

/// Derived from the sessions, groups and streams.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    pub(super) by_node: BTreeMap<NodeId, Totals>,
    pub(super) ranking: Ranking,
    pub(crate) absences: Absences,
    /// The memory of the windows, and the sum of [`Holding::overhead`].
    queue_overhead: u64,
}

/// One session's part of the [`Counts`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Tally {
    pub(crate) node: NodeId,
    pub(crate) totals: Totals,
    pub(crate) holding: Option<Holding>,
    pub(crate) absent_user: Option<u64>,
}

impl Totals {
    /// Adds the values of another node.
    pub fn add(&mut self, other: &Self) {
        self.combine(other, |sum, value| sum + value);
    }

    fn combine(&mut self, other: &Self, operation: impl Fn(u64, u64) -> u64) {
        self.persistent = operation(self.persistent, other.persistent);
        self.persistent_messages = operation(self.persistent_messages, other.persistent_messages);
        self.queued = operation(self.queued, other.queued);
        self.in_flight = operation(self.in_flight, other.in_flight);
        self.offline = operation(self.offline, other.offline);
        self.offline_subscriptions = operation(self.offline_subscriptions, other.offline_subscriptions);
        self.offline_shared = operation(self.offline_shared, other.offline_shared);
    }
}

impl Counts {
    pub(crate) fn of(data: &Data) -> Self {
        let mut counts = Self { ranking: Ranking::new(data.limits, data.rules), ..Self::default() };
        for (id, session) in data.sessions.iter() {
            counts.count_session(Difference { key: id, before: None, after: Some(&session.tally()) });
        }
        for (id, share) in data.shares.iter() {
            counts.change_queue(&QueueId::Share(*id), None, share.tally().as_ref());
        }
        for (filter, stream) in data.streams.by_filter.iter() {
            counts.change_stream(Difference { key: filter, before: None, after: Some(&stream.tally()) });
        }
        counts
    }

    /// The messages that a user's sessions, groups and queues hold. A message counts once for each of them.
    pub(crate) fn user_load(&self, user: u64) -> Usage {
        self.ranking.user_load(user)
    }

    pub(crate) fn change_share(
        &mut self,
        input: &mut Owned<Input, ByStore>,
        Difference { key, before, after }: Difference<'_, ShareId, Option<Holding>>,
    ) {
        self.change_queue(&QueueId::Share(*key), before.and_then(Option::as_ref), after.and_then(Option::as_ref));
        if Holding::has_moved(before.copied(), after.copied()) {
            input.edit().note_change(*key);
        }
    }

    pub(crate) fn change_session(
        &mut self,
        input: &mut Owned<Input, ByStore>,
        change: Difference<'_, SessionId, Tally>,
    ) {
        if change.before.and_then(|tally| tally.holding.as_ref()).is_some_and(|holding| holding.is_backend) {
            input.edit().note_change(change.key.as_queue());
        }
        self.count_session(change);
    }

    fn count_session(&mut self, Difference { key, before, after }: Difference<'_, SessionId, Tally>) {
        match (before, after) {
            (Some(before), Some(after)) if before.node == after.node => {
                self.change_node(after.node, &before.totals, &after.totals);
            }
            _ => {
                after.inspect(|after| self.change_node(after.node, &Totals::default(), &after.totals));
                before.inspect(|before| self.change_node(before.node, &before.totals, &Totals::default()));
            }
        }
        let [user_before, user_after] = [before, after].map(|tally| tally?.absent_user);
        self.absences.change(user_before, user_after);
        let [before, after] = [before, after].map(|tally| tally?.holding.as_ref());
        self.ranking.change(&QueueId::Session(*key), before, after);
    }

    pub(super) fn queue_overhead(&self) -> u64 {
        self.queue_overhead
    }

    fn change_queue(&mut self, id: &QueueId, before: Option<&Holding>, after: Option<&Holding>) {
        self.queue_overhead += after.map_or(0, |holding| holding.overhead);
        self.queue_overhead -= before.map_or(0, |holding| holding.overhead);
        self.ranking.change(id, before, after);
    }

    fn change_node(&mut self, node: NodeId, removed: &Totals, added: &Totals) {
        self.queue_overhead += added.in_flight * SLOT_MEMORY;
        self.queue_overhead -= removed.in_flight * SLOT_MEMORY;
        let sum = self.by_node.entry(node).or_default();
        sum.add(added);
        sum.combine(removed, |sum, value| sum - value);
        if *sum == Totals::default() {
            self.by_node.remove(&node);
        }
    }

    pub(crate) fn change_stream(
        &mut self,
        Difference { key, before, after }: Difference<'_, Box<str>, [Option<Holding>; 2]>,
    ) {
        let lanes = before.unwrap_or(&[None; 2]).iter().zip(after.unwrap_or(&[None; 2]));
        for (lane, (before, after)) in lanes.enumerate().filter(|(_, (before, after))| before != after) {
            self.change_queue(&QueueId::Lane(Box::new((key.clone(), lane))), before.as_ref(), after.as_ref());
        }
    }
}
