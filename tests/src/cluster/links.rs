//! Partitions of single links, in one direction or both. Clients and the test still reach every node.

use super::{Cluster, NEEDS_PACKET_FILTER, ip};
use crate::programs;

/// Packet filters between nodes. Dropping the value removes them.
#[derive(Debug)]
#[must_use = "the partition ends when this is dropped"]
pub struct Partition {
    rules: Vec<String>,
}

impl Cluster {
    /// Drops the packets of all connections that the first node of a pair opens, or has opened, to the second.
    ///
    /// # Panics
    /// Without the right to use `iptables`.
    #[track_caller]
    pub fn block_calls(&self, pairs: &[(u8, u8)]) -> Partition {
        let cuts = self.cuts.as_ref().expect(NEEDS_PACKET_FILTER);
        let mut partition = Partition { rules: Vec::new() };
        for &(caller, callee) in pairs {
            // A socket that its process has closed has no owner, but the kernel still retransmits its data.
            for owner in ["! --socket-exists".to_owned(), format!("--uid-owner {}", cuts.uid(caller))] {
                let destination = format!("-d {} -m multiport --dports {}", ip(callee), cuts.ports);
                let rule = format!("OUTPUT -o lo -p tcp {destination} -m owner {owner} -j DROP");
                assert!(iptables("-I", &rule), "cannot add the rule {rule}");
                partition.rules.push(rule);
            }
        }
        partition
    }

    /// Cuts the links between `node` and each of `peers`, in both directions.
    #[track_caller]
    pub fn partition(&self, node: u8, peers: &[u8]) -> Partition {
        let pairs: Vec<_> = peers.iter().flat_map(|&peer| [(node, peer), (peer, node)]).collect();
        self.block_calls(&pairs)
    }
}

impl Drop for Partition {
    fn drop(&mut self) {
        for rule in self.rules.iter().rev() {
            if !iptables("-D", rule) {
                eprintln!("cannot remove the rule {rule}");
            }
        }
    }
}

fn iptables(action: &str, rule: &str) -> bool {
    let status = programs::find("iptables").args(["-w", action]).args(rule.split(' ')).status();
    status.is_ok_and(|status| status.success())
}
