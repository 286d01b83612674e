//! Registers the API with rmqtt, and reads rmqtt's plugins for `GET /api/v1/cluster`.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use rmqtt::context::ServerContext;
use rmqtt::macros::Plugin;
use rmqtt::plugin::{DynPlugin, PackageInfo, Plugin};

use crate::app::{App, RestDeps};
use crate::config::{RestConfig, RestTransport};
use crate::server::Server;
use crate::state::{NodeView, PluginView};

/// The plugin's name in the plugin manager.
pub const PLUGIN_NAME: &str = env!("CARGO_PKG_NAME");

/// The timeout for listing the plugins, which blocks while the manager starts or stops one. It must be shorter than the
/// timeout of another node's call.
const PLUGINS_TIMEOUT: Duration = Duration::from_millis(500);

/// A handle for stopping the API when the node drains. Clones refer to the same API.
#[derive(Clone)]
pub struct RestHandle {
    running: Arc<Mutex<Option<Server>>>,
}

impl RestHandle {
    /// Where it listens, with the real port; `None` while it is stopped.
    pub fn local_addr(&self) -> Option<SocketAddr> {
        self.running.lock().as_ref().map(Server::local_addr)
    }

    /// Like [`Self::local_addr`], for the listener of `/internal/*`, if there is one.
    pub fn internal_addr(&self) -> Option<SocketAddr> {
        self.running.lock().as_ref()?.internal_addr()
    }

    /// Stops it as [`Server::shutdown`] does; nothing happens if it is stopped.
    pub async fn shutdown(&self) {
        let server = self.running.lock().take();
        if let Some(server) = server {
            server.shutdown().await;
        }
    }
}

/// Registers the plugin `ciqadamq-rest` with the engine's plugin manager and starts it.
///
/// The listener is open when this returns. An error names an address that cannot be bound. The manager can stop and
/// restart the plugin.
pub async fn register(
    scx: &ServerContext,
    config: RestConfig,
    transport: RestTransport,
    deps: RestDeps,
) -> rmqtt::Result<RestHandle> {
    let view = Arc::new(EngineView { scx: scx.clone(), reading: Arc::default() });
    let app = App::new(config, transport, deps, view)?;
    let handle = RestHandle { running: Arc::default() };
    let running = handle.running.clone();
    scx.plugins
        .register(PLUGIN_NAME, true, false, move || {
            let plugin = RestPlugin { app: app.clone(), handle: RestHandle { running: running.clone() } };
            Box::pin(async move { Ok(Box::new(plugin) as DynPlugin) })
        })
        .await?;
    Ok(handle)
}

#[derive(Plugin)]
struct RestPlugin {
    app: Arc<App>,
    handle: RestHandle,
}

#[async_trait]
impl Plugin for RestPlugin {
    async fn start(&mut self) -> rmqtt::Result<()> {
        let server = Server::open(self.app.clone()).await?;
        // The manager starts only a stopped plugin, so this replaces no running server.
        *self.handle.running.lock() = Some(server);
        Ok(())
    }

    async fn stop(&mut self) -> rmqtt::Result<bool> {
        tracing::info!(plugin = self.name(), "plugin is stopped");
        self.handle.shutdown().await;
        Ok(true)
    }
}

struct EngineView {
    scx: ServerContext,
    /// Allows one reader at a time. See [`EngineView::plugins`].
    reading: Arc<tokio::sync::Mutex<()>>,
}

#[async_trait]
impl NodeView for EngineView {
    fn node_id(&self) -> u64 {
        self.scx.node.id()
    }

    async fn plugins(&self) -> Option<Vec<PluginView>> {
        // The manager locks its map while it starts or stops a plugin, and waiting for that lock blocks the thread. If
        // it is stopping this plugin, it waits for this request in turn. A single blocking thread therefore takes the
        // lock, and requests wait for it with a timeout.
        let read = async {
            let reading = self.reading.clone().lock_owned().await;
            let scx = self.scx.clone();
            let runtime = tokio::runtime::Handle::current();
            tokio::task::spawn_blocking(move || {
                let _reading = reading;
                runtime.block_on(list_plugins(&scx))
            })
            .await
        };
        match tokio::time::timeout(PLUGINS_TIMEOUT, read).await {
            Ok(Ok(plugins)) => Some(plugins),
            _ => None,
        }
    }
}

async fn list_plugins(scx: &ServerContext) -> Vec<PluginView> {
    let mut plugins = Vec::new();
    for entry in scx.plugins.iter() {
        match entry.to_info(entry.key()).await {
            Ok(info) => {
                plugins.push(PluginView { name: entry.key().clone(), version: info.version, active: info.active })
            }
            Err(e) => {
                tracing::warn!(plugin = entry.key(), error = %e, "cannot read a plugin's description");
                plugins.push(PluginView { name: entry.key().clone(), version: None, active: entry.active() });
            }
        }
    }
    plugins.sort_by(|a, b| a.name.cmp(&b.name));
    plugins
}
