//! Registers the plugin, which wraps rmqtt's store with the keeper.

use std::sync::Arc;

use anyhow::Context as _;
use async_trait::async_trait;
use ciqadamq_core::{UserDirectory, watched};
use rmqtt::Result;
use rmqtt::context::ServerContext;
use rmqtt::macros::Plugin;
use rmqtt::plugin::{DynPlugin, DynPluginResult, Plugin};
use tracing::{info, warn};

use crate::keeper::{Inner, Keeper, Kept};

const NAME: &str = env!("CARGO_PKG_NAME");

/// Registers and starts the plugin.
///
/// Must come after every plugin that replaces the engine's store of Retained Messages, and before the listeners open.
pub async fn register(scx: &ServerContext, keeper: Arc<Keeper>, directory: &dyn UserDirectory) -> Result<()> {
    directory.observe(keeper.clone());
    let scx1 = scx.clone();
    scx.plugins
        .register(NAME, true, false, move || -> DynPluginResult {
            let (scx, keeper) = (scx1.clone(), keeper.clone());
            Box::pin(async move { Ok(Box::new(RetainPlugin { scx, keeper }) as DynPlugin) })
        })
        .await
}

/// Lists the plugin on a node where the session log keeps the Retained Messages. The log then tracks their owners.
pub async fn register_name(scx: &ServerContext) -> Result<()> {
    let factory = || -> DynPluginResult { Box::pin(async { Ok(Box::new(InSessionLog) as DynPlugin) }) };
    scx.plugins.register(NAME, true, true, factory).await
}

#[derive(Plugin)]
struct InSessionLog;

impl Plugin for InSessionLog {}

#[derive(Plugin)]
struct RetainPlugin {
    scx: ServerContext,
    keeper: Arc<Keeper>,
}

#[async_trait]
impl Plugin for RetainPlugin {
    async fn start(&mut self) -> Result<()> {
        let inner: Inner = {
            let mut store = self.scx.extends.retain_mut().await;
            // The write lock is held, so no other task sees the placeholder.
            let placeholder = Box::new(rmqtt::retain::DefaultRetainStorage::new());
            let inner: Inner = Arc::new(std::mem::replace(&mut *store, placeholder));
            *store = Box::new(Kept { inner: inner.clone(), keeper: self.keeper.clone() });
            inner
        };
        self.keeper.read(&inner).await.context("retained messages cannot be read")?;
        // The task runs until the process exits, because the plugin cannot be stopped.
        tokio::spawn(watched("Retained Messages", self.keeper.clone().run(inner)));
        info!(plugin = NAME, "started");
        Ok(())
    }

    async fn stop(&mut self) -> Result<bool> {
        warn!(plugin = NAME, "this plugin cannot be stopped; disable it in the configuration instead");
        Ok(false)
    }
}
