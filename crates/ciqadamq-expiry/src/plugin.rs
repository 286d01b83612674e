//! Registers the plugin with rmqtt.

use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use rmqtt::Result;
use rmqtt::context::ServerContext;
use rmqtt::hook::Register;
use rmqtt::macros::Plugin;
use rmqtt::plugin::{DynPlugin, DynPluginResult, Plugin};
use tracing::{info, warn};

use crate::fitter::AsTheStandardSays;
use crate::hooks;

const NAME: &str = env!("CARGO_PKG_NAME");

/// Registers and starts the plugin without the sweep. It rewrites each message whose interval is over the cap.
pub async fn register_cap(scx: &ServerContext, cap_secs: NonZeroU32) -> Result<()> {
    register_with(scx, cap_secs, None).await
}

/// Registers and starts the plugin for a node on which `ciqadamq-connection` holds the queues.
///
/// Messages keep their publisher's interval, because the cap applies to sessions and not to AMQP queues.
pub async fn register_for_connections(scx: &ServerContext, cap_secs: NonZeroU32) -> Result<()> {
    register_plugin(scx, cap_secs, None, false).await
}

/// The part of the plugin that only a stock rmqtt server needs.
#[async_trait]
pub(crate) trait StockQueues: Send + Sync {
    async fn add_hooks(&self, register: &dyn Register);

    /// Starts the periodic sweep.
    fn start(&self);
}

pub(crate) async fn register_with(
    scx: &ServerContext,
    cap_secs: NonZeroU32,
    offline: Option<Arc<dyn StockQueues>>,
) -> Result<()> {
    register_plugin(scx, cap_secs, offline, true).await
}

async fn register_plugin(
    scx: &ServerContext,
    cap_secs: NonZeroU32,
    offline: Option<Arc<dyn StockQueues>>,
    rewrites_messages: bool,
) -> Result<()> {
    let scx1 = scx.clone();
    scx.plugins
        .register(NAME, true, false, move || -> DynPluginResult {
            let (scx, offline) = (scx1.clone(), offline.clone());
            Box::pin(async move {
                let register = scx.extends.hook_mgr().register();
                Ok(Box::new(ExpiryPlugin { scx, cap_secs, offline, rewrites_messages, register }) as DynPlugin)
            })
        })
        .await
}

#[derive(Plugin)]
struct ExpiryPlugin {
    scx: ServerContext,
    cap_secs: NonZeroU32,
    offline: Option<Arc<dyn StockQueues>>,
    rewrites_messages: bool,
    register: Box<dyn Register>,
}

#[async_trait]
impl Plugin for ExpiryPlugin {
    async fn init(&mut self) -> Result<()> {
        if self.rewrites_messages {
            hooks::add(&*self.register, self.cap_secs).await;
        }
        if let Some(offline) = &self.offline {
            offline.add_hooks(&*self.register).await;
        }
        Ok(())
    }

    async fn start(&mut self) -> Result<()> {
        {
            let mut fitters = self.scx.extends.fitter_mgr_mut().await;
            let inner = std::mem::replace(&mut *fitters, Box::new(rmqtt::fitter::DefaultFitterManager));
            *fitters = Box::new(AsTheStandardSays(inner, Duration::from_secs(self.cap_secs.get().into())));
        }
        if let Some(offline) = &self.offline {
            offline.start();
        }
        self.register.start().await;
        info!(plugin = NAME, "started");
        Ok(())
    }

    async fn stop(&mut self) -> Result<bool> {
        // Existing sessions keep their fitter, and publishers rely on the intervals that it gave them.
        warn!(plugin = NAME, "this plugin cannot be stopped; disable it in the configuration instead");
        Ok(false)
    }
}
