//! The Kafka bridges.

use std::sync::Arc;

use anyhow::Context as _;
use ciqadamq_broker::Bridges;

use super::Node;

impl Node<'_> {
    /// Registers both plugins, and starts those that are enabled.
    pub(super) async fn register_kafka(&self, bridges: &Arc<Bridges>) -> anyhow::Result<()> {
        let starts = |name: &str| self.config.plugins.starts(name, false);
        let registered = ciqadamq_kafka::register(&self.scx, bridges.clone(), &self.metrics, starts).await;
        registered.context("a Kafka bridge does not start; correct its settings or disable it")
    }
}
