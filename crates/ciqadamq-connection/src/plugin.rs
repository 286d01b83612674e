//! Registers the plugin with rmqtt.

use std::sync::Arc;

use async_trait::async_trait;
use prometheus::Registry;
use rmqtt::Result;
use rmqtt::context::ServerContext;
use rmqtt::macros::Plugin;
use rmqtt::plugin::{DynPlugin, DynPluginResult, Plugin};
use tracing::{info, warn};

use crate::config::ConnectionConfig;
use crate::connections::{ConnectionDeps, Connections};
use crate::engine::adapter::Adapter;
use crate::env::{AMQP_LISTENER, Env, OTHER_LISTENER, TCP_LISTENER};
use crate::metrics::Metrics;

const NAME: &str = env!("CARGO_PKG_NAME");

/// Registers and starts the plugin, which replaces rmqtt's session table.
///
/// Register the other plugins next, then call [`Connections::restore`] and [`Connections::serve`].
pub async fn register(
    scx: &ServerContext,
    config: ConnectionConfig,
    deps: ConnectionDeps,
    registry: &Registry,
) -> Result<Arc<Connections>> {
    let metrics = Arc::new(Metrics::new(registry, deps.log.config().limits)?);
    let env = Arc::new(Env::new(scx.clone(), config, metrics));
    let connections = Connections::start(env.clone(), deps).await?;
    let adapter = connections.adapter();
    let factory = move || -> DynPluginResult {
        let plugin = ConnectionPlugin { env: env.clone(), adapter: adapter.clone() };
        Box::pin(async move { Ok(Box::new(plugin) as DynPlugin) })
    };
    scx.plugins.register(NAME, true, false, factory).await?;
    Ok(Arc::new(connections))
}

#[derive(Plugin)]
struct ConnectionPlugin {
    env: Arc<Env>,
    adapter: Adapter,
}

#[async_trait]
impl Plugin for ConnectionPlugin {
    async fn start(&mut self) -> Result<()> {
        let scx = self.env.scx();
        for id in [TCP_LISTENER, OTHER_LISTENER, AMQP_LISTENER] {
            scx.listen_cfgs.insert(id, self.env.config().listener.clone());
        }
        *scx.extends.shared_mut().await = Box::new(self.adapter.clone());
        info!(plugin = NAME, "started");
        Ok(())
    }

    async fn stop(&mut self) -> Result<bool> {
        warn!(plugin = NAME, "this plugin cannot be stopped: it runs every client connection");
        Ok(false)
    }
}
