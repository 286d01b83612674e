//! Raises the cluster version once every member knows the next one.

use std::collections::BTreeSet;

use ciqadamq_core::NodeId;
use ciqadamq_session_state::LATEST_VERSION;

use super::Group;
use crate::runtime::blocking;

impl Group {
    /// The highest version that this node accepts. The setting cannot undo an upgrade.
    pub(super) fn version_max(&self) -> u16 {
        self.options.version_max.min(LATEST_VERSION).max(self.store().identity().version)
    }

    /// The nodes that hold the next version back, because they do not accept it or do not respond.
    pub(crate) fn upgrade_obstacles(&self) -> Vec<NodeId> {
        let version = self.replica.version();
        if version >= LATEST_VERSION {
            return Vec::new();
        }
        let mut nodes: BTreeSet<NodeId> = self.members().nodes().map(|(node, _)| *node).collect();
        nodes.extend(self.directory_voters.lock().iter());
        nodes.insert(self.config.node);
        let own_max = self.version_max();
        let contacts = self.contacts.lock();
        let version_max = |node: NodeId| match node == self.config.node {
            true => Some(own_max),
            false => Some(contacts.recent(node)?.report.as_ref()?.version_max),
        };
        nodes.into_iter().filter(|node| version_max(*node) <= Some(version)).collect()
    }

    pub(super) fn can_upgrade(&self) -> bool {
        self.replica.version() < LATEST_VERSION && self.upgrade_obstacles().is_empty()
    }

    /// The version of the leader's next entry. The first entry of a version puts it in force.
    pub(super) async fn entry_version(&self) -> u16 {
        let version = self.replica.version();
        if !self.can_upgrade() {
            return version;
        }
        let store = self.store();
        // The store reports a failed write as a fault, and the upgrade then waits.
        let raised = blocking(move || store.require_version(version + 1)).await;
        if raised.is_ok() { version + 1 } else { version }
    }
}
