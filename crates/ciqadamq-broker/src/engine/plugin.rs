//! Registers the plugin with rmqtt.

use std::sync::Arc;

use async_trait::async_trait;
use rmqtt::Result;
use rmqtt::plugin::{DynPlugin, DynPluginResult, PackageInfo, Plugin};
use tracing::{info, warn};

use crate::base::env::{AMQP_LISTENER, Env, OTHER_LISTENER, TCP_LISTENER};
use crate::engine::adapter::Adapter;

const NAME: &str = "ciqadamq-connection";

/// Registers and starts the plugin, which makes `adapter` rmqtt's session table.
pub(crate) async fn register(env: &Arc<Env>, adapter: Adapter, version: &'static str) -> Result<()> {
    let plugin = ConnectionPlugin { env: env.clone(), adapter, version };
    let factory = move || -> DynPluginResult {
        let plugin = plugin.clone();
        Box::pin(async move { Ok(Box::new(plugin) as DynPlugin) })
    };
    env.scx().plugins.register(NAME, true, false, factory).await
}

#[derive(Clone)]
struct ConnectionPlugin {
    env: Arc<Env>,
    adapter: Adapter,
    version: &'static str,
}

impl PackageInfo for ConnectionPlugin {
    fn name(&self) -> &str {
        NAME
    }

    fn version(&self) -> &str {
        self.version
    }

    fn descr(&self) -> Option<&str> {
        Some(env!("CARGO_PKG_DESCRIPTION"))
    }

    fn license(&self) -> Option<&str> {
        Some(env!("CARGO_PKG_LICENSE"))
    }
}

#[async_trait]
impl Plugin for ConnectionPlugin {
    async fn start(&mut self) -> Result<()> {
        let scx = self.env.scx();
        for id in [TCP_LISTENER, OTHER_LISTENER, AMQP_LISTENER] {
            scx.listen_cfgs.insert(id, self.env.listener().clone());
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
