//! Registers the plugin, which replaces rmqtt's router.

use std::sync::Arc;

use async_trait::async_trait;
use ciqadamq_core::FilterCache;
use prometheus::Registry;
use rmqtt::Result;
use rmqtt::context::ServerContext;
use rmqtt::macros::Plugin;
use rmqtt::plugin::{DynPlugin, DynPluginResult, Plugin};
use tracing::{info, warn};

use crate::memo::{Memo, PLACES};
use crate::metrics::RouterMetrics;
use crate::router::RememberingRouter;

const NAME: &str = env!("CARGO_PKG_NAME");

/// Registers and starts the plugin, and returns its cache. Not for a node of a cluster, whose routing plugin has a router of its own.
///
/// Call it before any client subscribes. The previous router's subscriptions are not copied.
pub async fn register(scx: &ServerContext, registry: &Registry) -> Result<Arc<dyn FilterCache>> {
    let memo = Arc::new(Memo::new());
    let cache = memo.clone();
    registry.register(Box::new(RouterMetrics::new(memo.clone())?))?;
    let scx1 = scx.clone();
    // The plugin must start now. If the API started it later, it would miss the existing subscriptions.
    let (default_startup, immutable) = (true, true);
    scx.plugins
        .register(NAME, default_startup, immutable, move || -> DynPluginResult {
            let (scx, memo) = (scx1.clone(), memo.clone());
            Box::pin(async move { Ok(Box::new(RouterPlugin { scx, memo }) as DynPlugin) })
        })
        .await?;
    Ok(cache)
}

#[derive(Plugin)]
struct RouterPlugin {
    scx: ServerContext,
    memo: Arc<Memo>,
}

#[async_trait]
impl Plugin for RouterPlugin {
    async fn start(&mut self) -> Result<()> {
        let router = RememberingRouter::new(self.scx.clone(), self.memo.clone());
        *self.scx.extends.router_mut().await = Box::new(router);
        info!(plugin = NAME, places = PLACES, "started");
        Ok(())
    }

    async fn stop(&mut self) -> Result<bool> {
        // Stopping would lose the subscriptions, which this router holds.
        warn!(plugin = NAME, "this plugin cannot be stopped; disable it in the configuration instead");
        Ok(false)
    }
}
