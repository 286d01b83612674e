//! Builds rmqtt's server context from the configuration.

use std::time::Duration;

use ciqadamq_cluster::LoopbackPorts;
use ciqadamq_config::{Config, official};
use rmqtt::context::{CircuitBreakerConfig, ServerContext};

/// Builds the context with the plugin settings and the overload check, but starts nothing. `ports` is set in a cluster.
pub async fn context(config: &Config, ports: Option<&LoopbackPorts>) -> anyhow::Result<ServerContext> {
    let mut settings = official::prepare(config, |path| Ok(ciqadamq_rest::load_or_create_token_file(path)?))?;
    if let Some(ports) = ports {
        settings.insert(official::CLUSTER.into(), ports.plugin_settings().to_toml(config.cluster.node_id.into()));
    }
    let mut builder = ServerContext::new()
        .node_id(config.cluster.node_id.into())
        .busy_check_enable(config.mqtt.busy_check)
        // Keep the circuit breaker open only briefly, so that a node that has recovered is not avoided for half a
        // minute. Dead nodes are detected separately.
        .circuit_breaker_config(CircuitBreakerConfig {
            minimum_number_of_calls: 5,
            wait_duration_in_open: Duration::from_secs(1),
            ..CircuitBreakerConfig::default()
        })
        .plugins_config_map(settings.into_iter().collect());
    if let Some(dir) = &config.plugins.dir {
        builder = builder.plugins_config_dir(dir.display().to_string());
    }
    Ok(builder.build().await)
}

#[cfg(test)]
mod tests;
