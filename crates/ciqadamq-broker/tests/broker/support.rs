//! The plugin on a single node whose log is in memory.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use ciqadamq_connection::{ConnectionConfig, ConnectionDeps, Connections};
use ciqadamq_gate::{Gate, GateConfig, GateListener, ProxyProtocol, Transport};
use ciqadamq_session_log::{Durability, LogConfig, SessionLog};
use ciqadamq_session_state::Limits;
use prometheus::Registry;
use rmqtt::context::ServerContext;
use rmqtt::net::Builder;

#[allow(deprecated)]
pub async fn register(scx: &ServerContext, registry: &Registry) -> Arc<Connections> {
    let config = ConnectionConfig {
        listener: Arc::new(Builder::new()),
        queue_bytes_max: 1 << 20,
        connections_max: 0,
        sessions_per_user: 0,
        stall_timeout: Duration::ZERO,
        allow_control_characters: false,
        one_copy_per_session: false,
        reuse_offline_client_ids: false,
        fires_offline_message: true,
    };
    let limits = Limits { queue_messages: 10, queue_bytes: 0, store_messages: 0, store_bytes: 0, retained_per_user: 0 };
    let log = SessionLog::open(
        LogConfig { durability: Durability::Memory, ..LogConfig::new(0, "unused".into(), limits) },
        Arc::default(),
    )
    .unwrap();
    let deps =
        ConnectionDeps { log, cluster: None, directory: None, health: Arc::default(), principals: Arc::default() };
    ciqadamq_connection::register(scx, config, deps, registry).await.unwrap()
}

pub fn gate(addr: SocketAddr, registry: &Registry) -> Gate {
    let listener =
        GateListener { name: "tcp", addr, transport: Transport::Tcp, proxy_protocol: ProxyProtocol::Off, tls: None };
    Gate::bind(GateConfig::new(vec![listener]), registry).unwrap()
}
