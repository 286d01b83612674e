//! Decides when the group goes on with the reserves of its disks.
//!
//! A node below its reserve stops following the log, because the others would fill its disk. If too few have space for a
//! quorum, nothing could then commit, not even a purge. Such nodes therefore stay, and all nodes refuse new messages.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;

use ciqadamq_core::NodeId;

use super::Group;
use super::contacts::Contacts;
use crate::Fault;
use crate::store::Store;

/// Both fields depend only on the other nodes, so they are already right when this node's disk fills.
#[derive(Default)]
pub(super) struct Reserves {
    /// There is a quorum with this node, and the other nodes that have space are none.
    needs_own: AtomicBool,
    /// They are none even with this node.
    needs_others: AtomicBool,
}

impl Reserves {
    /// `voters` are those of the user directory, because a stopped raft knows none.
    pub(super) fn review(&self, me: NodeId, voters: &BTreeSet<NodeId>, contacts: &Contacts) {
        let others = voters.iter().filter(|node| **node != me).filter_map(|node| contacts.leadership.recent(*node));
        let short: usize = others.clone().filter(|status| status.details.load.is_short_of_space).count();
        let sound: usize = others.filter(|status| status.is_active && !status.details.load.is_short_of_space).count();
        let majority: usize = voters.len() / 2 + 1;
        let has_quorum: bool = voters.contains(&me) && sound + short + 1 >= majority;
        self.needs_own.store(has_quorum && sound < majority, SeqCst);
        self.needs_others.store(has_quorum && sound + 1 < majority, SeqCst);
    }
}

impl Group {
    /// The fault that keeps a cluster node from following the log.
    pub(super) fn excluding_fault(&self) -> Option<Fault> {
        let fault: Fault = self.fault()?;
        let store: Arc<Store> = self.store();
        let uses_reserve: bool = store.is_only_short_of_space() && self.reserves.needs_own.load(SeqCst);
        (!uses_reserve).then_some(fault)
    }

    /// The fault for which this node refuses new messages.
    pub(crate) fn refusing_fault(&self) -> Option<Fault> {
        let of_others = || Fault::DiskFull("too few other nodes have free space".into());
        self.fault().or_else(|| self.reserves.needs_others.load(SeqCst).then(of_others))
    }
}
