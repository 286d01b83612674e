//! Decides which source addresses may connect to the routing raft.

use std::collections::VecDeque;
use std::net::IpAddr;

use ciqadamq_core::NodeId;

/// The most addresses that are remembered. The one that was used longest ago is forgotten first.
pub(crate) const REMEMBERED_MAX: usize = 256;

/// The addresses from which nodes have authenticated. IPv4-mapped IPv6 addresses count as their IPv4 address.
#[derive(Debug, Default)]
pub(crate) struct Sources(VecDeque<Source>);

#[derive(Debug)]
struct Source {
    node: NodeId,
    boot: u64,
    ip: IpAddr,
}

impl Sources {
    /// Remembers an address, and forgets those of the node's other boots, which may belong to another host by now.
    pub fn note(&mut self, node: NodeId, boot: u64, ip: IpAddr) {
        let ip = ip.to_canonical();
        self.0.retain(|known| known.node != node || (known.boot == boot && known.ip != ip));
        self.0.push_front(Source { node, boot, ip });
        self.0.truncate(REMEMBERED_MAX);
    }

    /// Whether `ip` may connect. `configured` is what the nodes' raft addresses resolve to.
    pub fn allows(&self, ip: IpAddr, configured: &[IpAddr]) -> bool {
        let ip = ip.to_canonical();
        let has_authenticated = self.0.iter().any(|known| known.ip == ip);
        let is_configured = configured.iter().any(|configured| configured.to_canonical() == ip);
        ip.is_loopback() || has_authenticated || is_configured
    }
}
