//! Alternates the runs between both routing modes: rmqtt-cluster-raft is on by default, and `init` turns it off.

use ciqadamq_tests::{BrokerOptions, Cluster};

#[derive(Debug, Clone, Copy)]
pub enum Routing {
    WithPlugin,
    WithoutPlugin,
}

impl Routing {
    /// An odd seed keeps the plugin.
    pub fn of_seed(seed: u64) -> Self {
        if seed % 2 == 1 && Cluster::has_routing_plugin() { Self::WithPlugin } else { Self::WithoutPlugin }
    }

    /// An even seed keeps the plugin.
    pub fn against_seed(seed: u64) -> Self {
        Self::of_seed(seed.wrapping_add(1))
    }

    pub fn apply(self, options: BrokerOptions) -> BrokerOptions {
        match self {
            Self::WithPlugin => options,
            Self::WithoutPlugin => options.without_routing_plugin(),
        }
    }
}
