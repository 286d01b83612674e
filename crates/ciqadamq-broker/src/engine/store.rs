//! The session log as operators know it: the plugin `ciqadamq-session-store`, with its limits and metrics.

mod gauges;
pub(crate) mod import;
mod retained;

use std::sync::Arc;

use async_trait::async_trait;
use prometheus::Registry;
use rmqtt::Result;
use rmqtt::plugin::{DynPlugin, DynPluginResult, PackageInfo, Plugin};
use tracing::{info, warn};

use self::gauges::{StoreGauges, Totals};
use self::retained::RetainedMessages;
use crate::base::env::Env;
use crate::sessions::Sessions;
use crate::sessions::retention::Retention;

const NAME: &str = "ciqadamq-session-store";

/// Registers and starts the plugin. If the log keeps the Retained Messages, it replaces rmqtt's store of them.
pub(crate) async fn register(
    env: &Arc<Env>,
    sessions: &Arc<Sessions>,
    retention: &Arc<Retention>,
    registry: &Registry,
    version: &'static str,
) -> Result<()> {
    registry.register(Box::new(StoreGauges::new(sessions.clone(), env.metrics(), retention.tracks_retained())?))?;
    if retention.logs_retained() {
        let store = RetainedMessages::new(env.clone(), sessions.clone(), retention.clone());
        *env.scx().extends.retain_mut().await = Box::new(store);
    }
    let sessions = sessions.clone();
    let factory = move || -> DynPluginResult {
        let sessions = sessions.clone();
        Box::pin(async move { Ok(Box::new(StorePlugin { sessions, version }) as DynPlugin) })
    };
    env.scx().plugins.register(NAME, true, false, factory).await
}

struct StorePlugin {
    sessions: Arc<Sessions>,
    version: &'static str,
}

impl PackageInfo for StorePlugin {
    fn name(&self) -> &str {
        NAME
    }

    fn version(&self) -> &str {
        self.version
    }

    fn descr(&self) -> Option<&str> {
        Some("Stores sessions, queues and retained messages in the session log.")
    }
}

#[async_trait]
impl Plugin for StorePlugin {
    async fn start(&mut self) -> Result<()> {
        info!(plugin = NAME, durability = ?self.sessions.replica().log.config().durability, "started");
        Ok(())
    }

    async fn stop(&mut self) -> Result<bool> {
        warn!(
            plugin = NAME,
            "this plugin cannot be stopped: sessions rely on it; disable it in the configuration instead"
        );
        Ok(false)
    }

    async fn attrs(&self) -> serde_json::Value {
        let totals = Totals::of(&self.sessions);
        serde_json::json!({ "sessions": totals.sessions, "owed": totals.queued, "retained": totals.retained })
    }
}
