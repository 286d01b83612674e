//! The Kafka bridges.

use std::sync::Arc;

use anyhow::Context as _;
use ciqadamq_broker::Bridges;
use ciqadamq_config::official;

use super::Node;

impl Node<'_> {
    /// Registers both plugins, and starts those that are enabled.
    pub(super) async fn register_kafka(&self, bridges: &Arc<Bridges>) -> anyhow::Result<()> {
        let starts = |name: &str| self.config.plugins.starts(name, false);
        let config = self.config.clone();
        let misspelt_keys = Box::new(move |name: &str| official::misspelt_keys(&config, name));
        let registered =
            ciqadamq_kafka::register(&self.scx, bridges.clone(), &self.metrics, starts, misspelt_keys).await;
        registered.context("a Kafka bridge does not start; correct its settings or disable it")
    }
}
