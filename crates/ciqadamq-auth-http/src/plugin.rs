//! Registers the plugin with rmqtt. It has no hooks.

use std::sync::Arc;

use async_trait::async_trait;
use ciqadamq_core::LoginService;
use prometheus::Registry;
use rmqtt::Result;
use rmqtt::context::ServerContext;
use rmqtt::macros::Plugin;
use rmqtt::plugin::{DynPlugin, DynPluginResult, Plugin};
use tracing::warn;

use crate::config::AuthHttpConfig;
use crate::metrics::Metrics;
use crate::rights::HttpLogins;

const NAME: &str = env!("CARGO_PKG_NAME");

/// Registers and starts the plugin. Pass the result to the plugin that decides on logins. It sends no request yet.
pub async fn register(
    scx: &ServerContext,
    config: AuthHttpConfig,
    registry: &Registry,
) -> Result<Arc<dyn LoginService>> {
    let logins = HttpLogins::new(config, Metrics::register(registry)?)?;
    let factory = || -> DynPluginResult { Box::pin(async { Ok(Box::new(AuthHttpPlugin) as DynPlugin) }) };
    scx.plugins.register(NAME, true, false, factory).await?;
    Ok(Arc::new(logins))
}

#[derive(Plugin)]
struct AuthHttpPlugin;

#[async_trait]
impl Plugin for AuthHttpPlugin {
    async fn stop(&mut self) -> Result<bool> {
        warn!(plugin = NAME, "this plugin cannot be stopped; remove it from plugins.enable and restart instead");
        Ok(false)
    }
}
