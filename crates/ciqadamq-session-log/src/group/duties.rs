//! The entries that the leader writes by itself.

use std::sync::atomic::Ordering::SeqCst;

use ciqadamq_session_state::{Change, Feature, PayloadId, Record};

use super::Group;
use crate::Changes;

const DEADLINES_PER_ENTRY: u32 = 500;
const UNREADABLE_PER_ENTRY: usize = 10_000;

impl Group {
    /// Marks silent nodes down, acts on deadlines, drops unreadable messages, continues unfinished work, and changes the
    /// cluster version and the limits.
    pub(super) async fn write_duties(&self) {
        if !self.leads() || !self.replica.lease.is_current() {
            return;
        }
        let (others, deadline): (Vec<_>, _) = {
            let state = self.replica.state.read();
            (state.live_processes().filter(|process| process.node != self.config.node).collect(), state.next_deadline())
        };
        let silent = self.select_silent(others);
        let mut changes: Vec<Change> = silent.iter().map(|process| Record::NodeDown(*process).into()).collect();
        let may_expire =
            self.is_expiry_enabled.load(SeqCst) && self.replica.driver().is_none_or(|driver| !driver.is_busy());
        if may_expire && deadline.is_some_and(|deadline| deadline <= self.now()) {
            changes.push(Record::Expire(DEADLINES_PER_ENTRY).into());
        }
        let unreadable = self.irreparable_payloads();
        if !unreadable.is_empty() {
            changes.push(Change::DropUnreadable(unreadable.clone()));
        }
        let has_news = (self.can_upgrade() || self.has_new_limits()) && self.fault().is_none();
        let is_needed = !changes.is_empty() || self.replica.has_work() || has_news;
        if is_needed && self.write(Changes::new(changes, false)).await.is_some() {
            silent.iter().for_each(|process| tracing::warn!(node = process.node, "node is marked down"));
            self.report_dropped(&unreadable);
            self.duties.notify_one();
        }
        self.contacts.lock().marking_down.clear();
    }

    /// Whether no other node can have a copy of this node's payloads.
    pub(crate) fn has_only_copy(&self) -> bool {
        let me = self.config.node;
        self.members().voter_ids().eq([me]) && self.directory_voters.lock().iter().all(|node| *node == me)
    }

    /// Payloads that the state refers to, and of which no node has an intact copy.
    fn irreparable_payloads(&self) -> Vec<PayloadId> {
        let store = self.store();
        let lost = store.faults.lost.lock();
        if lost.is_empty() || !Feature::DroppingUnreadable.is_in(self.replica.version()) {
            return Vec::new();
        }
        let payloads = self.replica.payloads.read();
        lost.iter().copied().filter(|id| payloads.is_missing(*id)).take(UNREADABLE_PER_ENTRY).collect()
    }

    fn report_dropped(&self, dropped: &[PayloadId]) {
        if dropped.is_empty() {
            return;
        }
        self.counters.unreadable.inc_by(dropped.len() as u64);
        tracing::error!(
            messages = dropped.len(),
            "stored messages have no intact copy and were dropped; check the disk"
        );
        self.report_repairs();
    }
}
