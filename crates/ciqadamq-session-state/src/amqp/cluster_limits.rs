//! How much of each fixed limit on AMQP objects the cluster uses.

use ciqadamq_core::POLICIES_MAX;

use crate::State;
use crate::store::Object;

/// One of the limits on the number of AMQP objects in a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ObjectLimit {
    /// The kind of object, as in metrics.
    pub name: &'static str,
    /// The number that exists.
    pub used: usize,
    /// The number at which the cluster refuses another.
    pub max: usize,
}

impl ObjectLimit {
    /// The used part, from 0 to 1.
    pub fn ratio(&self) -> f64 {
        self.used as f64 / self.max as f64
    }
}

impl State {
    /// The cluster's limits on AMQP objects. The cost of the call does not depend on their number.
    pub fn object_limits(&self) -> [ObjectLimit; 6] {
        let exchanges = &self.index.exchanges;
        [
            ("queues", self.index.queues.len(), Object::Queue.cluster_max()),
            ("exchanges", self.data.exchanges.declared.len(), Object::Exchange.cluster_max()),
            ("bindings", exchanges.bindings + self.index.bindings.len(), Object::Binding.cluster_max()),
            ("exchange_bindings", exchanges.links, Object::Link.cluster_max()),
            ("header_bindings", exchanges.header_bindings, Object::HeaderBinding.cluster_max()),
            ("policies", self.data.queue_policies.all.len(), POLICIES_MAX),
        ]
        .map(|(name, used, max)| ObjectLimit { name, used, max })
    }
}
