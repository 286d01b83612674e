//! Counters and gauges.

use std::collections::BTreeMap;

use ciqadamq_core::NodeId;
use ciqadamq_metric_table as table;
use prometheus::{IntCounter, IntGauge, IntGaugeVec, Registry};

use crate::liveness::View;
use crate::raft_plugin::watch::RoutingHealth;

/// The cluster's Prometheus metrics.
pub struct ClusterMetrics {
    pub(crate) forwarded: IntCounter,
    pub(crate) dropped: IntCounter,
    pub(crate) routes_removed: IntCounter,
    pub(crate) unrouted: IntGauge,
    leader: IntGauge,
    works: IntGauge,
    degraded: IntGauge,
    up: IntGaugeVec,
    reached: IntGaugeVec,
}

impl ClusterMetrics {
    /// Registers all of them.
    ///
    /// # Errors
    /// If they are registered already.
    pub fn new(registry: &Registry) -> prometheus::Result<Self> {
        let up = table::CLUSTER_NODE_UP.register(registry)?;
        let reached = table::CLUSTER_NODE_REACHED.register(registry)?;
        Ok(Self {
            forwarded: table::CLUSTER_FORWARDED_TOTAL.register(registry)?,
            dropped: table::CLUSTER_FORWARD_DROPPED_TOTAL.register(registry)?,
            routes_removed: table::CLUSTER_DEAD_ROUTES_REMOVED_TOTAL.register(registry)?,
            unrouted: table::CLUSTER_UNROUTED.register(registry)?,
            leader: table::CLUSTER_ROUTES_LEADER.register(registry)?,
            works: table::CLUSTER_ROUTES_WORKS.register(registry)?,
            degraded: table::CLUSTER_ROUTES_DEGRADED.register(registry)?,
            up,
            reached,
        })
    }

    pub(crate) fn note(&self, verdict: &RoutingHealth) {
        let leader = match verdict {
            RoutingHealth::Works { leader } => i64::try_from(*leader).unwrap_or(0),
            _ => 0,
        };
        self.leader.set(leader);
        self.works.set(i64::from(leader != 0 || *verdict == RoutingHealth::Direct));
        self.degraded.set(i64::from(matches!(verdict, RoutingHealth::Degraded(_))));
    }

    pub(crate) fn note_nodes(&self, views: &BTreeMap<NodeId, View>, unreached: &[NodeId]) {
        for (node, view) in views {
            let name = node.to_string();
            self.up.with_label_values(&[&name]).set(i64::from(view.alive().is_some()));
            self.reached.with_label_values(&[&name]).set(i64::from(!unreached.contains(node)));
        }
    }
}
