//! The first lines of the log: version, configuration source, listeners, plugins and durability.

use std::net::SocketAddr;

use ciqadamq_config::{Config, Durability, Loaded, plugins};
use tracing::{info, warn};

/// The version of the embedded engine. The hooks depend on its behaviour.
const ENGINE: &str = "rmqtt 0.24.0";

/// Logs the start of this process.
pub fn print(loaded: &Loaded) {
    let Loaded { config, source, warnings, .. } = loaded;
    info!(version = env!("CARGO_PKG_VERSION"), engine = ENGINE, pid = std::process::id(), "ciqadamq");
    info!(%source, "configuration");
    info!(started = %plugins::running(config).join(", "), "plugins");
    info!("{}", durability(config));
    for warning in warnings {
        warn!("{warning}");
    }
}

/// Logs a listener with the address that it has bound. `key` is its key in the configuration.
pub fn listener(key: &str, addr: SocketAddr) {
    match key.split('.').next() {
        Some("mqtt") => info!(protocol = protocol(key), %addr, "mqtt listener"),
        Some("rabbitmq") => info!(key, %addr, "amqp listener"),
        _ => info!(%addr, "api listener"),
    }
}

/// Describes which data survives a crash or a restart.
fn durability(config: &Config) -> String {
    let retained = match config.plugins.starts("rmqtt-retainer", !config.keeps_sessions()) {
        true => "; rmqtt-retainer stores retained messages (on disk by default)",
        false if config.keeps_sessions() => "; the same applies to retained messages",
        false => "; retained messages are off",
    };
    let sessions = match config.mqtt.durability {
        _ if !config.keeps_sessions() => "in memory and do not survive a restart".into(),
        Durability::Memory => "in memory (mqtt.durability) and do not survive a restart".into(),
        _ if config.cluster.enabled => "on the disks of a quorum before a message is acknowledged".into(),
        Durability::Fsync => "on disk before a message is acknowledged".into(),
        Durability::Interval => {
            format!(
                "passed to the operating system before a message is acknowledged, and synced within {} s",
                config.mqtt.msg_flush_secs
            )
        }
    };
    format!(
        "durability: users are on disk ({}) before a request is answered; persistent sessions and their queues are \
         {sessions}{retained}",
        config.db.url.path.display()
    )
}

fn protocol(key: &str) -> &'static str {
    match key {
        "mqtt.tcp_addr" => "tcp",
        "mqtt.ws_addr" => "ws",
        "mqtt.tls_addr" => "tls",
        _ => "wss",
    }
}
