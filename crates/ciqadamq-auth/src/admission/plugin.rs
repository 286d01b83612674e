//! Registers the plugin with rmqtt.

use std::sync::Arc;

use async_trait::async_trait;
use ciqadamq_core::{AccessRules, Principals, SessionOwners, UserDirectory};
use prometheus::Registry;
use rmqtt::Result;
use rmqtt::context::ServerContext;
use rmqtt::hook::Register;
use rmqtt::macros::Plugin;
use rmqtt::plugin::{DynPlugin, DynPluginResult, Plugin};
use tokio::runtime::Handle;
use tracing::{info, warn};

use super::Authenticator;
use crate::config::{AuthConfig, LoginOptions};
use crate::hooks::{self, StockSessions};
use crate::login::Judge;
use crate::metrics::{AuthMetrics, HashLoad};
use crate::pool::HashPool;

const NAME: &str = env!("CARGO_PKG_NAME");

/// What [`register_admission`] works with.
pub struct AdmissionDeps {
    /// The users.
    pub directory: Arc<dyn UserDirectory>,
    /// For Wills and stored subscriptions. `None` if the ACL is off.
    pub rules: Option<Arc<AccessRules>>,
    /// The principals of this node's sessions.
    pub principals: Arc<Principals>,
    /// The hashing threads, shared with the REST API.
    pub pool: Arc<HashPool>,
    /// The plugin that runs the sessions.
    pub sessions: Arc<dyn SessionOwners>,
    /// RabbitMQ and external logins.
    pub options: LoginOptions,
}

/// Registers and starts the plugin for a node on which `deps.sessions` runs the connections. That plugin must be given
/// the result, and enforces the connection and session limits itself. With rmqtt's own listeners, use [`crate::register`].
pub async fn register_admission(
    scx: &ServerContext,
    config: &AuthConfig,
    deps: AdmissionDeps,
    registry: &Registry,
) -> Result<Arc<Authenticator>> {
    let authenticator = authenticator(config, deps, registry).await?;
    register(scx, Some(authenticator.clone()), None).await?;
    Ok(authenticator)
}

pub(crate) async fn authenticator(
    config: &AuthConfig,
    deps: AdmissionDeps,
    registry: &Registry,
) -> Result<Arc<Authenticator>> {
    let AdmissionDeps { directory, rules, principals, pool, sessions, options } = deps;
    let metrics = Arc::new(AuthMetrics::new(registry)?);
    registry.register(Box::new(HashLoad::new(pool.clone())?))?;
    let authenticator = Arc::new(Authenticator {
        judge: Judge::new(config, directory.clone(), rules.clone(), pool.clone(), metrics.clone())
            .await?
            .with_options(options),
        rules,
        principals,
        pool,
        sessions,
        metrics,
        defer_unknown: config.defer_unknown,
        logins: Default::default(),
        connecting: Default::default(),
        runtime: Handle::current(),
        log: Default::default(),
        tasks: Default::default(),
    });
    let upkeep = authenticator.judge.upkeep();
    authenticator.pool.remember_in(&upkeep.fast);
    upkeep.start(&mut authenticator.tasks.lock());
    upkeep.erase_within(&mut authenticator.tasks.lock(), config.erase_within);
    directory.observe(authenticator.clone());
    Ok(authenticator)
}

/// Like [`register_admission`], but accepts every client as a superuser. For tests only.
pub async fn register_open_admission(scx: &ServerContext) -> Result<()> {
    warn!(plugin = NAME, "AUTHENTICATION IS SWITCHED OFF: any client may connect as a superuser");
    register(scx, None, None).await
}

pub(crate) async fn register(
    scx: &ServerContext,
    authenticator: Option<Arc<Authenticator>>,
    stock: Option<Arc<dyn StockSessions>>,
) -> Result<()> {
    let context = scx.clone();
    let factory = move || -> DynPluginResult {
        let plugin = AdmissionPlugin {
            scx: context.clone(),
            stock: stock.clone(),
            authenticator: authenticator.clone(),
            hooks: context.extends.hook_mgr().register(),
        };
        Box::pin(async move { Ok(Box::new(plugin) as DynPlugin) })
    };
    scx.plugins.register(NAME, true, false, factory).await
}

#[derive(Plugin)]
struct AdmissionPlugin {
    scx: ServerContext,
    authenticator: Option<Arc<Authenticator>>,
    /// Set on a stock rmqtt server.
    stock: Option<Arc<dyn StockSessions>>,
    hooks: Box<dyn Register>,
}

#[async_trait]
impl Plugin for AdmissionPlugin {
    async fn init(&mut self) -> Result<()> {
        hooks::add_admission(&*self.hooks, self.scx.clone(), self.authenticator.clone(), self.stock.clone()).await;
        if let Some(auth) = &self.stock {
            auth.clone().add_hooks(&*self.hooks).await;
        }
        Ok(())
    }

    async fn start(&mut self) -> Result<()> {
        self.hooks.start().await;
        info!(plugin = NAME, "started");
        Ok(())
    }

    async fn stop(&mut self) -> Result<bool> {
        warn!(
            plugin = NAME,
            "this plugin cannot be stopped: logins depend on it; disable it in the configuration instead"
        );
        Ok(false)
    }

    async fn attrs(&self) -> serde_json::Value {
        serde_json::json!({ "hashing": self.authenticator.as_ref().map_or(0, |authenticator| authenticator.pool.load()) })
    }
}
