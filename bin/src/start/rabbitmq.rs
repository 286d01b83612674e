//! The RabbitMQ plugin.

use std::sync::Arc;

use ciqadamq_auth::HttpLogins;
use ciqadamq_config::settings;
use ciqadamq_core::{Pattern, SessionControl};
use ciqadamq_gate::ProxyProtocol;
use ciqadamq_rabbitmq::{ManagementListener, NodeFacts, RabbitmqConfig, RabbitmqDeps};

use super::{Node, has_acl};

impl Node<'_> {
    /// Registers the RabbitMQ plugin, unless it is disabled.
    pub(super) async fn register_rabbitmq(&self, sessions: Arc<dyn SessionControl>) -> anyhow::Result<()> {
        if !self.starts("ciqadamq-rabbitmq") {
            return Ok(());
        }
        let (mqtt, rabbitmq) = (&self.config.mqtt, &self.config.rabbitmq);
        let listeners = [
            ("mqtt", "mqtt.tcp_addr"),
            ("mqtt/ssl", "mqtt.tls_addr"),
            ("http/web-mqtt", "mqtt.ws_addr"),
            ("https/web-mqtt", "mqtt.wss_addr"),
            ("amqp", "rabbitmq.amqp_addr"),
            ("amqp/ssl", "rabbitmq.amqp_tls_addr"),
        ];
        let userid_pattern = rabbitmq.userid_pattern.as_deref().map(Pattern::with_one_group).transpose();
        let config = RabbitmqConfig {
            compatible: rabbitmq.compatible,
            default_vhost: rabbitmq.default_vhost.clone(),
            management_addr: rabbitmq.management_addr,
            userid_pattern: userid_pattern.map_err(anyhow::Error::msg)?,
            has_acl: has_acl(self.config),
            listeners: listeners
                .into_iter()
                .filter_map(|(protocol, key)| Some((protocol, self.listeners.get(key)?)))
                .collect(),
            payload_bytes_max: mqtt.max_packet_size as usize,
            allow_control_characters: mqtt.allow_control_characters,
            version: env!("CARGO_PKG_VERSION"),
        };
        let listener = ManagementListener {
            tls: self.certificates.rabbitmq.clone(),
            proxy_protocol: ProxyProtocol::Networks(rabbitmq.management_proxy_protocol_from.clone()),
            max_connections: rabbitmq.management_max_connections,
            max_connections_per_address: rabbitmq.management_max_connections_per_address,
            node: self.node_facts(),
        };
        let deps = RabbitmqDeps {
            directory: self.users.clone(),
            passwords: self.pool.clone(),
            logins: HttpLogins::new(&self.auth, self.users.clone(), self.pool.clone()).await?,
            sessions,
            rules: self.rules.clone(),
            health: self.health.clone(),
            cluster: self.parts.clone(),
            memory_pool: self.memory_pool.clone(),
            requests: self.requests.clone(),
        };
        ciqadamq_rabbitmq::register(&self.scx, config, listener, deps, &self.internal).await
    }

    fn node_facts(&self) -> NodeFacts {
        let config = self.config;
        let certificates = [&config.mqtt.tls_cert, &config.api.tls_cert, &config.rabbitmq.management_tls_cert];
        NodeFacts {
            auth_backends: settings::auth_http(config).map(|_| config.auth_http.backends),
            certificates: certificates.into_iter().flatten().cloned().collect(),
            connections_max: config.mqtt.max_connections,
            has_quorum_default: config.rabbitmq.default_queue_type == "quorum",
            quorum_delivery_limit: config.rabbitmq.quorum_delivery_limit,
            counts_republished_deaths: config.rabbitmq.count_republished_deaths,
            loopback_users: settings::loopback_users(config),
            sparkplug: config.rabbitmq.sparkplug,
            cluster_size: self.peers.others().len() + 1,
        }
    }
}
