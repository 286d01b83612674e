//! Tells this cluster's nodes from those of another cluster that has the same credential.
//!
//! A cluster has no name. Each user store has a random number instead, and the members know each other's. Two nodes
//! belong to one cluster if their lists have a number in common. The lists differ while members come and go.

use parking_lot::RwLock;
use thiserror::Error;

/// The user stores of this node's cluster. The user directory keeps them current.
#[derive(Debug, Default)]
pub struct ClusterIdentity(RwLock<Stores>);

#[derive(Debug, Default)]
struct Stores {
    numbers: Vec<u64>,
    has_joined: bool,
}

/// Why a node refuses a caller that has the right credential. The texts are written for that caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum Misdirected {
    /// The two nodes are members of different clusters.
    #[error("the node at this address belongs to another cluster")]
    OtherCluster,
    /// The called node is no member of any cluster, and its configured peers are not the caller's.
    #[error("the node at this address belongs to no cluster yet, and has not found this one")]
    NoCluster,
    /// The call is meant for another node. Nodes may share a certificate, so TLS does not tell them apart.
    #[error("another node of this cluster has this address")]
    OtherNode,
}

impl Misdirected {
    /// Whether the text of a call's error reports this refusal.
    pub fn is_in(self, error: &str) -> bool {
        error.contains(&self.to_string())
    }
}

impl ClusterIdentity {
    /// Records this node's store and those of its cluster's members.
    pub fn set_members(&self, numbers: Vec<u64>) {
        *self.0.write() = Stores { numbers, has_joined: true };
    }

    /// Records this node's store and those of the cluster that it waits to join. A member ignores this.
    pub fn set_expected(&self, numbers: Vec<u64>) {
        let mut stores = self.0.write();
        if !stores.has_joined {
            stores.numbers = numbers;
        }
    }

    /// Whether this node has been a member of a cluster since its start.
    pub fn has_joined(&self) -> bool {
        self.0.read().has_joined
    }

    /// The stores that this node names in its calls. There are none until it has joined.
    pub fn members(&self) -> Vec<u64> {
        let stores = self.0.read();
        if stores.has_joined { stores.numbers.clone() } else { Vec::new() }
    }

    /// Checks the stores that a caller has named. A node that has not joined names none, and neither does version 2.6.
    ///
    /// # Errors
    /// If the caller names stores, and this node knows none of them.
    pub fn check(&self, caller: &[u64]) -> Result<(), Misdirected> {
        let stores = self.0.read();
        if caller.is_empty() || caller.iter().any(|number| stores.numbers.contains(number)) {
            return Ok(());
        }
        Err(if stores.has_joined { Misdirected::OtherCluster } else { Misdirected::NoCluster })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_common_store_is_enough_and_a_caller_without_stores_passes() {
        let identity = ClusterIdentity::default();
        identity.set_members(vec![1, 2, 3]);
        assert_eq!(identity.check(&[3, 4, 5]), Ok(()));
        assert_eq!(identity.check(&[]), Ok(()));
        assert_eq!(identity.check(&[4, 5, 6]), Err(Misdirected::OtherCluster));
    }

    #[test]
    fn a_new_node_accepts_only_the_cluster_that_it_expects_and_names_none() {
        let identity = ClusterIdentity::default();
        identity.set_expected(vec![1, 2]);
        assert_eq!(identity.check(&[2, 3]), Ok(()));
        assert_eq!(identity.check(&[4, 5]), Err(Misdirected::NoCluster));
        assert!(identity.members().is_empty());

        identity.set_members(vec![1, 4]);
        identity.set_expected(vec![1, 2]);
        assert_eq!(identity.members(), [1, 4]);
    }
}
