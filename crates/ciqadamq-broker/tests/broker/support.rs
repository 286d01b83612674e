//! The plugin on a single node whose log is in memory.

use std::net::SocketAddr;
use std::sync::Arc;

use ciqadamq_broker::{Connections, Deps, Plugins, Settings, Start, StoragePlugins};
use ciqadamq_gate::{Gate, GateConfig, GateListener, ProxyProtocol, Transport};
use ciqadamq_memory_pool::MemoryPool;
use ciqadamq_session_log::{Durability, LogConfig, SessionLog};
use ciqadamq_session_state::Limits;
use prometheus::Registry;
use rmqtt::context::ServerContext;

/// A broker that serves.
pub async fn start(scx: &ServerContext, registry: &Registry) -> Arc<Connections> {
    restore(scx, register(scx, registry).await, Plugins::default()).await
}

pub async fn register(scx: &ServerContext, registry: &Registry) -> Start {
    let settings = Settings { queue_bytes_max: 1 << 20, fires_offline_message: true, ..Settings::default() };
    let limits = Limits {
        queue_messages: 10,
        queue_bytes: 0,
        store_messages: 0,
        store_bytes: 0,
        retained_per_user: 0,
        store_memory: ciqadamq_session_state::MemoryLimit::None,
    };
    let log = SessionLog::open(
        LogConfig { durability: Durability::Memory, ..LogConfig::new(0, "unused".into(), limits) },
        Arc::default(),
    )
    .unwrap();
    let (health, principals) = Default::default();
    let memory_pool = MemoryPool::new(u64::MAX, registry).unwrap();
    let deps = Deps { log, cluster: None, directory: None, health, principals, memory_pool, version: "0.0.0" };
    Start::register(scx, settings, deps, registry).await.unwrap()
}

pub async fn restore(scx: &ServerContext, start: Start, plugins: Plugins) -> Arc<Connections> {
    let connections = start.connections().clone();
    let membership = start.alone().unwrap();
    let store = start.register_store(StoragePlugins::adapt(scx).await, None, &Registry::new()).await.unwrap();
    start.restore(membership, store, plugins, None).await.unwrap();
    connections
}

pub fn gate(addr: SocketAddr, registry: &Registry) -> Gate {
    let listener =
        GateListener { name: "tcp", addr, transport: Transport::Tcp, proxy_protocol: ProxyProtocol::Off, tls: None };
    Gate::bind(GateConfig::new(vec![listener]), registry).unwrap()
}
