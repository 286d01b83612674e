//! Registers the plugin with rmqtt.

use std::num::NonZeroU32;
use std::time::Duration;

use async_trait::async_trait;
use rmqtt::Result;
use rmqtt::context::ServerContext;
use rmqtt::macros::Plugin;
use rmqtt::plugin::{DynPlugin, DynPluginResult, Plugin};
use tracing::{info, warn};

use crate::fitter::AsTheStandardSays;

const NAME: &str = env!("CARGO_PKG_NAME");

/// Registers and starts the plugin. `cap_secs` is `mqtt.message_expiry_secs`.
pub async fn register(scx: &ServerContext, cap_secs: NonZeroU32) -> Result<()> {
    let context = scx.clone();
    let factory = move || -> DynPluginResult {
        let plugin = ExpiryPlugin { scx: context.clone(), cap: Duration::from_secs(cap_secs.get().into()) };
        Box::pin(async move { Ok(Box::new(plugin) as DynPlugin) })
    };
    scx.plugins.register(NAME, true, false, factory).await
}

#[derive(Plugin)]
struct ExpiryPlugin {
    scx: ServerContext,
    cap: Duration,
}

#[async_trait]
impl Plugin for ExpiryPlugin {
    async fn start(&mut self) -> Result<()> {
        let mut fitters = self.scx.extends.fitter_mgr_mut().await;
        let inner = std::mem::replace(&mut *fitters, Box::new(rmqtt::fitter::DefaultFitterManager));
        *fitters = Box::new(AsTheStandardSays(inner, self.cap));
        info!(plugin = NAME, "started");
        Ok(())
    }

    async fn stop(&mut self) -> Result<bool> {
        // Existing sessions keep their fitter, and publishers rely on the intervals that it gave them.
        warn!(plugin = NAME, "this plugin cannot be stopped; disable it in the configuration instead");
        Ok(false)
    }
}
