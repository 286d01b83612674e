//! Raises the cluster version to the highest one that every member knows.

use std::collections::BTreeSet;

use ciqadamq_consensus::runtime::blocking;
use ciqadamq_core::NodeId;
use ciqadamq_session_state::LATEST_VERSION;

use super::Group;

impl Group {
    /// The highest version that this node accepts. The setting cannot undo an upgrade.
    pub(super) fn version_max(&self) -> u16 {
        self.config.version_max.min(LATEST_VERSION).max(self.store().identity().version)
    }

    /// The nodes that hold the next version back, because they do not accept it or do not respond.
    pub(crate) fn upgrade_obstacles(&self) -> Vec<NodeId> {
        let version = self.replica.version();
        if version >= LATEST_VERSION {
            return Vec::new();
        }
        let versions = self.accepted_versions().into_iter();
        versions.filter(|(_, accepted)| *accepted <= Some(version)).map(|(node, _)| node).collect()
    }

    /// Whether a member that responds accepts only versions below this one.
    pub(crate) fn is_held_below(&self, version: u16) -> bool {
        self.accepted_versions().into_iter().any(|(_, accepted)| accepted.is_some_and(|accepted| accepted < version))
    }

    pub(super) fn can_upgrade(&self) -> bool {
        self.next_version().is_some()
    }

    /// The version of the leader's next entry. The first entry of a version puts it in force.
    pub(super) async fn entry_version(&self) -> u16 {
        let version = self.replica.version();
        let Some(next) = self.next_version() else { return version };
        let store = self.store();
        // The store reports a failed write as a fault, and the upgrade then waits.
        let raised = blocking(move || store.require_version(next)).await;
        if raised.is_ok() { next } else { version }
    }

    /// The highest version that all members accept, if that is not in force yet.
    fn next_version(&self) -> Option<u16> {
        let version = self.replica.version();
        if version >= LATEST_VERSION {
            return None;
        }
        self.accepted_versions()
            .into_iter()
            .map(|(_, accepted)| accepted)
            .min()
            .flatten()
            .filter(|next| *next > version)
    }

    /// Each member, and the highest version that it accepts if it responds.
    fn accepted_versions(&self) -> Vec<(NodeId, Option<u16>)> {
        let mut nodes: BTreeSet<NodeId> = self.members().nodes().map(|(node, _)| *node).collect();
        nodes.extend(self.directory_voters.lock().iter());
        nodes.insert(self.config.node);
        let own_max = self.version_max();
        let contacts = self.contacts.lock();
        let version_max = |node: NodeId| match node == self.config.node {
            true => Some(own_max),
            false => Some(contacts.leadership.recent(node)?.details.figures.version_max),
        };
        nodes.into_iter().map(|node| (node, version_max(node))).collect()
    }
}
