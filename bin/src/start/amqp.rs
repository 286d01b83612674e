//! The AMQP plugin.

use std::sync::Arc;
use std::time::Duration;

use ciqadamq_amqp::{AmqpConfig, AmqpDeps};
use ciqadamq_broker::Connections;
use ciqadamq_config::settings;
use ciqadamq_gate::Gate;

use super::{Node, has_acl};

impl Node<'_> {
    /// Registers the AMQP plugin and gives it its listeners, if any are configured.
    pub(super) async fn register_amqp(&self, connections: &Arc<Connections>, gate: &mut Gate) -> anyhow::Result<()> {
        let rabbitmq = &self.config.rabbitmq;
        if rabbitmq.amqp_listeners().next().is_none() {
            return Ok(());
        }
        let mqtt = &self.config.mqtt;
        let mut config = AmqpConfig::default();
        config.default_vhost.clone_from(&rabbitmq.default_vhost);
        config.compatible = rabbitmq.compatible;
        config.has_acl = has_acl(self.config);
        config.body_bytes_max = mqtt.max_packet_size as usize;
        config.handshake_timeout = Duration::from_secs(mqtt.connect_timeout_secs.into());
        config.own_queue_messages_max = mqtt.max_mqueue_len as u64;
        config.publish_rate = settings::acl(self.config).limits.publish;
        config.announces_rabbitmq = rabbitmq.amqp_product == "RabbitMQ";
        config.has_quorum_default = rabbitmq.default_queue_type == "quorum";
        config.consumer_timeout_millis =
            Some(u64::from(rabbitmq.consumer_timeout_secs) * 1000).filter(|millis| *millis > 0);
        config.counts_republished_deaths = rabbitmq.count_republished_deaths;
        config.loopback_users = settings::loopback_users(self.config);
        config.version = env!("CARGO_PKG_VERSION");
        let deps = AmqpDeps {
            connector: connections.queue_connector(),
            queues: connections.clone(),
            directory: self.users.clone(),
            rules: self.rules.clone(),
            memory_pool: self.memory_pool.clone(),
        };
        let handler = ciqadamq_amqp::register(&self.scx, config, deps, &self.metrics).await?;
        rabbitmq.amqp_listeners().for_each(|(listener, _)| gate.divert(listener, handler.clone()));
        Ok(())
    }
}
