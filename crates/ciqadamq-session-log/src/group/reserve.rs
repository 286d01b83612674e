//! Decides when nodes may use the reserved space of their disks.
//!
//! A node below its reserve stops following the log, because the others would fill its disk. If too few have space for a
//! quorum, nothing could then commit, not even a purge. Such nodes therefore stay, and all nodes refuse new messages.

use std::collections::BTreeSet;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;

use ciqadamq_core::NodeId;

use super::Group;
use super::contacts::Contacts;
use crate::Fault;

/// Both fields depend only on the other nodes, so they are already right when this node's disk fills.
#[derive(Default)]
pub(super) struct Reserves {
    /// The group has a quorum with this node, but the other nodes that have space are not one by themselves. This node
    /// must then use its reserve.
    needs_own: AtomicBool,
    /// The nodes that have space are no quorum even with this node, so other nodes must use their reserves.
    needs_others: AtomicBool,
}

impl Reserves {
    /// `voters` are those of the user directory, because a stopped raft knows none.
    pub(super) fn review(&self, me: NodeId, voters: &BTreeSet<NodeId>, contacts: &Contacts) {
        let others = voters.iter().filter(|node| **node != me).filter_map(|node| contacts.leadership.recent(*node));
        let short = others.clone().filter(|status| status.details.load.is_short_of_space).count();
        let sound = others.filter(|status| status.is_active && !status.details.load.is_short_of_space).count();
        let majority = voters.len() / 2 + 1;
        let has_quorum = voters.contains(&me) && sound + short + 1 >= majority;
        self.needs_own.store(has_quorum && sound < majority, SeqCst);
        self.needs_others.store(has_quorum && sound + 1 < majority, SeqCst);
    }
}

impl Group {
    /// The fault that keeps a cluster node from following the log.
    pub(super) fn excluding_fault(&self) -> Option<Fault> {
        let fault = self.fault()?;
        let store = self.store();
        let uses_reserve = store.is_only_short_of_space() && self.reserves.needs_own.load(SeqCst);
        (!uses_reserve).then_some(fault)
    }

    /// The fault for which this node refuses new messages.
    pub(crate) fn refusing_fault(&self) -> Option<Fault> {
        let of_others = || Fault::DiskFull("too few other nodes have free space".into());
        self.fault().or_else(|| self.reserves.needs_others.load(SeqCst).then(of_others))
    }
}
