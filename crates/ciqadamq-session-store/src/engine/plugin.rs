//! Registration, and the periodic upkeep of the store.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use anyhow::ensure;
use async_trait::async_trait;
use ciqadamq_core::{Condition, Health, Principals};
use prometheus::Registry;
use rmqtt::context::ServerContext;
use rmqtt::macros::Plugin;
use rmqtt::plugin::{DynPlugin, DynPluginResult, Plugin};
use rmqtt::session::OfflineInfo;
use rmqtt::shared::{DefaultShared, Shared};
use rmqtt::types::{From, Id, MsgID, Publish, SubRelationsMap};

use super::metrics::StoreMetrics;
use super::retained::Retained;
use super::shared::Keeping;
use super::{SessionKeeper, hooks};
use crate::clock::now;
use crate::{BEAT_EVERY, Owner, Store};

/// The arguments of [`register`].
pub struct Deps {
    /// The open store.
    pub store: Arc<Store>,
    /// The owners of sessions.
    pub principals: Arc<Principals>,
    /// Receives the condition `session-store`.
    pub health: Arc<Health>,
    /// The default and the maximum Message Expiry Interval.
    pub message_expiry: Duration,
    /// `false` leaves Retained Messages to another plugin.
    pub retained: bool,
    /// Without it, rmqtt acknowledges a publish even if the store refuses it.
    pub cut: Option<Cut>,
    /// Must be `None`.
    pub elsewhere: Option<Elsewhere>,
    /// Must be `None`.
    pub other_moves: Option<Arc<dyn OtherMoves>>,
    /// Must be `None`.
    pub add_held: Option<Arrange>,
    /// Must be `None`.
    pub in_order: Option<Arrange>,
    /// Never called: all stored sessions are in rmqtt's table, where the auth plugin guards them.
    pub whose: Judge,
}

/// Closes a client's socket at once.
pub type Cut = Arc<dyn Fn(&Id) + Send + Sync>;
/// The type of [`Deps::elsewhere`].
pub type Elsewhere = Arc<dyn Fn(From, Publish, SubRelationsMap, Option<MsgID>) -> Sending + Send + Sync>;
type Sending = Pin<Box<dyn Future<Output = Result<(), Box<NotThere>>> + Send>>;
/// The type of [`Deps::add_held`] and [`Deps::in_order`].
pub type Arrange = Arc<dyn Fn(&mut OfflineInfo) + Send + Sync>;
/// The type of [`Deps::whose`].
pub type Judge = Arc<dyn Fn(&Owner, Option<&str>) -> anyhow::Result<Whose> + Send + Sync>;
/// The type of [`Deps::other_moves`].
pub trait OtherMoves: Send + Sync {}

/// The error of [`Elsewhere`].
#[allow(missing_docs, reason = "kept only so that callers compile")]
pub struct NotThere {
    pub from: From,
    pub publish: Publish,
    pub reason: String,
}

/// The result of a [`Judge`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs, reason = "kept only so that callers compile")]
pub enum Whose {
    Own,
    Nobodys,
    Foreign,
}

/// Registers and starts the plugin. Register the auth plugin after it, and then call [`SessionKeeper::restore`].
#[deprecated(note = "use ciqadamq-connection, which also supports clusters")]
pub async fn register(scx: &ServerContext, deps: Deps, registry: &Registry) -> rmqtt::Result<Arc<SessionKeeper>> {
    ensure!(
        deps.elsewhere.is_none() && deps.other_moves.is_none() && deps.add_held.is_none() && deps.in_order.is_none(),
        "session store: this plugin supports a single node only; set `elsewhere`, `other_moves`, `add_held` and \
         `in_order` to None, or use ciqadamq-connection for a cluster"
    );
    registry.register(Box::new(StoreMetrics::new(deps.store.clone())?))?;
    let store = deps.store.clone();
    let factory = move || -> DynPluginResult {
        let plugin = SessionStorePlugin(store.clone());
        Box::pin(async move { Ok(Box::new(plugin) as DynPlugin) })
    };
    scx.plugins.register(env!("CARGO_PKG_NAME"), true, false, factory).await?;
    let retained = deps.retained.then(|| Retained::load(deps.store.clone()));
    if let Some(retained) = &retained {
        *scx.extends.retain_mut().await = Box::new(retained.clone());
    }
    tokio::spawn(upkeep(deps.store.clone(), deps.health.clone(), retained));

    let mut shared = scx.extends.shared_mut().await;
    let inner: Arc<dyn Shared> = std::mem::replace(&mut *shared, Box::new(DefaultShared::new(None))).into();
    let keeper = Arc::new(SessionKeeper::new(scx.clone(), inner.clone(), deps));
    *shared = Box::new(Keeping { inner, keeper: keeper.clone() });
    drop(shared);
    hooks::add(&keeper).await;
    Ok(keeper)
}

#[derive(Plugin)]
struct SessionStorePlugin(Arc<Store>);

#[async_trait]
impl Plugin for SessionStorePlugin {
    /// Refuses, because sessions depend on the plugin.
    async fn stop(&mut self) -> rmqtt::Result<bool> {
        Ok(false)
    }

    async fn attrs(&self) -> serde_json::Value {
        let status = self.0.status();
        serde_json::json!({ "sessions": status.sessions, "owed": status.owed, "retained": status.retained })
    }
}

/// Runs as long as the runtime.
async fn upkeep(store: Arc<Store>, health: Arc<Health>, retained: Option<Retained>) {
    loop {
        for _ in 0..BEAT_EVERY.as_secs() {
            let fault = store.refusal().map(|reason| Condition::Degraded(reason.to_string()));
            health.set("session-store", fault.unwrap_or(Condition::Met));
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        store.beat();
        let store = store.clone();
        if let (Ok(topics), Some(retained)) = (tokio::task::spawn_blocking(move || store.sweep(now())).await, &retained)
        {
            retained.expire(&topics);
        }
    }
}
