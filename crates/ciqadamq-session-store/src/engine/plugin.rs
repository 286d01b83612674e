//! The plugin: puts the parts into the engine, and looks after them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use anyhow::anyhow;
use async_trait::async_trait;
use ciqadamq_core::{
    Arrival, Arrivals, Condition, Health, Known, OtherMoves, Outbox, Principals, RetainedCopies, Waiting,
};
use prometheus::Registry;
use rmqtt::Result;
use rmqtt::context::ServerContext;
use rmqtt::macros::Plugin;
use rmqtt::plugin::{DynPlugin, DynPluginResult, Plugin};
use rmqtt::session::{DefaultSessionManager, Session};
use rmqtt::shared::{DefaultShared, Entry, Shared};
use rmqtt::types::{Id, Tx};
use rmqtt::utils::timestamp_millis;
use tracing::{info, warn};

use super::keeper::{Arrange, Cut, Elsewhere, Keeper};
use super::metrics::StoreMetrics;
use super::releases::Lines;
use super::retained::Retained;
use super::session::KeptSessions;
use super::shared::Keeping;
use super::strays::Judge;
use crate::{BEAT_EVERY, Shelves, Store};

const NAME: &str = env!("CARGO_PKG_NAME");
/// The condition that `/ready` shows.
const CONDITION: &str = "session-store";
/// How often the state of the disk is told.
const WATCH: Duration = Duration::from_secs(1);

/// What the plugin works with.
pub struct Deps {
    /// the open store
    pub store: Arc<Store>,
    /// who stands behind each session
    pub principals: Arc<Principals>,
    /// where the state of the disk is told
    pub health: Arc<Health>,
    /// Message Expiry Interval of messages without one, and the longest
    pub message_expiry: Duration,
    /// keep Retained Messages too; `false` leaves them to another plugin
    pub retained: bool,
    /// cuts the connection of a client whose publish must not be acknowledged
    pub cut: Option<Cut>,
    /// the way to the sessions of other nodes, in a cluster
    pub elsewhere: Option<Elsewhere>,
    /// what other nodes know of sessions on their way, in a cluster
    pub other_moves: Option<Arc<dyn OtherMoves>>,
    /// gives a session that has come from another node what has arrived for it since, in a cluster
    pub add_held: Option<Arrange>,
    /// puts what waits in the order in which it was published, in a cluster: where nodes had ended some has come by a longer way
    pub in_order: Option<Arrange>,
    /// asked about a session that is not in use when somebody logs in with its client id
    pub whose: Judge,
}

/// The running plugin.
pub struct SessionKeeper {
    pub(super) keeper: Arc<Keeper>,
    /// unless another plugin has them
    retained: Option<Retained>,
    /// messages for nodes that are away
    shelves: Arc<Shelves>,
    /// the next ticket
    arrivals: AtomicU32,
    pub(super) lines: Lines,
}

impl SessionKeeper {
    /// Writes what waits, and ends the store. Blocks; for an orderly end.
    pub fn close(&self) {
        self.keeper.store.close();
    }

    /// The Retained Messages, if they are kept here, for other nodes and from there.
    pub fn retained(&self) -> Option<Arc<dyn RetainedCopies>> {
        self.retained.clone().map(|retained| Arc::new(retained) as Arc<dyn RetainedCopies>)
    }

    /// Where messages wait for nodes that are away.
    pub fn outbox(&self) -> Arc<dyn Outbox> {
        self.shelves.clone()
    }

    /// Puts a session into the engine's own table: past the guard of logins, for this is no login.
    pub(super) async fn set(&self, session: Session, tx: Tx) -> Result<()> {
        self.inner()?.entry(session.id.clone()).set(session, tx).await
    }

    /// The same for one whose place somebody else may have: nobody has it until it is set. A login that is seen to be under way is not waited
    /// for: its session would have lost its place when it is there.
    pub(super) async fn place(&self, id: &Id) -> Result<Box<dyn Entry>> {
        let inner = self.inner()?;
        if inner.session_status(&id.client_id).await.is_some_and(|status| status.handshaking) {
            return Err(anyhow!("its client is just logging in"));
        }
        let place = inner.entry(id.clone()).try_lock().await?;
        // Here, or on another node.
        if self.keeper.kept(&id.client_id).is_some() || place.online().await {
            return Err(anyhow!("its client has come"));
        }
        Ok(place)
    }

    fn inner(&self) -> Result<&Arc<dyn Shared>> {
        self.keeper.inner.get().ok_or_else(|| anyhow!("the plugin has not started"))
    }
}

/// Registers and starts the plugin.
///
/// Must come after the cluster, which replaces the engine's session table, and before the plugin that judges logins, whose
/// guard is to be the outermost. Sessions come back with [`SessionKeeper::restore`].
pub async fn register(scx: &ServerContext, deps: Deps, registry: &Registry) -> Result<Arc<SessionKeeper>> {
    let shelves = Arc::new(Shelves::new(deps.store.clone(), deps.message_expiry));
    registry.register(Box::new(StoreMetrics::new(deps.store.clone(), shelves.clone())?))?;
    let (store, health, keeps_retained) = (deps.store.clone(), deps.health.clone(), deps.retained);
    let keeper = Arc::new(Keeper::new(scx.clone(), deps));
    let is_clustered = keeper.other_moves.is_some();
    let retained = keeps_retained.then(|| Retained::load(store.clone(), is_clustered.then(|| scx.clone())));
    let copies = retained.clone();
    SessionStorePlugin { scx: scx.clone(), store, keeper: Some(keeper.clone()), retained, health }.register().await?;
    let (arrivals, lines) = (AtomicU32::new(0), Lines::default());
    Ok(Arc::new(SessionKeeper { keeper, retained: copies, shelves, arrivals, lines }))
}

/// Registers and starts the plugin for a node on which `ciqadamq-connection` writes the sessions to `store`.
///
/// It reports the store's metrics and health, removes what has expired, and keeps the Retained Messages if `retained` is set.
pub async fn register_storage(
    scx: &ServerContext,
    store: Arc<Store>,
    health: Arc<Health>,
    retained: bool,
    registry: &Registry,
) -> Result<()> {
    // For their metrics only: a single node keeps nothing for other nodes.
    let shelves = Arc::new(Shelves::new(store.clone(), Duration::ZERO));
    registry.register(Box::new(StoreMetrics::new(store.clone(), shelves)?))?;
    let retained = retained.then(|| Retained::load(store.clone(), None));
    SessionStorePlugin { scx: scx.clone(), store, keeper: None, retained, health }.register().await
}

impl Arrivals for SessionKeeper {
    fn known(&self, Arrival { node, boot, number, origin, is_again }: Arrival) -> Known {
        let Keeper { store, .. } = &*self.keeper;
        match origin {
            Some(origin) if self.keeper.was_taken_over(origin) => Known::Here,
            Some(origin) if is_again && self.keeper.had_lately(origin) => Known::Here,
            Some(origin) if is_again && store.has_origin(origin) => Known::Earlier,
            _ if store.has_heard(node, boot, number) => Known::Earlier,
            _ => Known::New,
        }
    }

    fn begin(&self, arrival: Arrival) -> u32 {
        let ticket = self.arrivals.fetch_add(1, Ordering::Relaxed);
        self.keeper.arriving.insert(ticket, arrival);
        if let Some(origin) = arrival.origin {
            self.keeper.note_origin(origin);
        }
        ticket
    }

    fn end(&self, ticket: u32) {
        self.keeper.arriving.remove(&ticket);
    }
}

impl Waiting for SessionKeeper {
    fn waiting(&self, client_id: &str) -> Option<(usize, usize)> {
        let kept = self.keeper.kept(client_id)?;
        let is_only_here = kept.live.dormant.lock().is_some() || kept.live.begun.is_unanswered();
        is_only_here.then(|| self.keeper.store.owes(kept.no))
    }
}

#[derive(Clone, Plugin)]
struct SessionStorePlugin {
    scx: ServerContext,
    store: Arc<Store>,
    /// `None` unless rmqtt runs the sessions.
    keeper: Option<Arc<Keeper>>,
    retained: Option<Retained>,
    health: Arc<Health>,
}

impl SessionStorePlugin {
    async fn register(self) -> Result<()> {
        let scx = self.scx.clone();
        let factory = move || -> DynPluginResult {
            let plugin = self.clone();
            Box::pin(async move { Ok(Box::new(plugin) as DynPlugin) })
        };
        scx.plugins.register(NAME, true, false, factory).await
    }
}

#[async_trait]
impl Plugin for SessionStorePlugin {
    async fn start(&mut self) -> Result<()> {
        let extends = &self.scx.extends;
        if let Some(keeper) = &self.keeper {
            let mut shared = extends.shared_mut().await;
            // The engine's own table is taken out for a moment; nobody looks, the lock is held.
            let placeholder: Box<dyn Shared> = Box::new(DefaultShared::new(None));
            let inner: Arc<dyn Shared> = Arc::from(std::mem::replace(&mut *shared, placeholder));
            *shared = Box::new(Keeping { inner: inner.clone(), keeper: keeper.clone() });
            keeper.inner.set(inner).map_err(|_| anyhow!("the plugin was started twice"))?;
        }
        if let Some(keeper) = &self.keeper {
            let mut sessions = extends.session_mgr_mut().await;
            let others = std::mem::replace(&mut *sessions, Box::new(DefaultSessionManager));
            *sessions = Box::new(KeptSessions { keeper: keeper.clone(), others });
        }
        if let Some(retained) = &self.retained {
            *extends.retain_mut().await = Box::new(retained.clone());
        }
        // Both run as long as the process: the plugin cannot be stopped.
        tokio::spawn(sweep(self.store.clone(), self.retained.clone()));
        tokio::spawn(watch(self.store.clone(), self.health.clone()));
        info!(plugin = NAME, durability = ?self.store.durability(), "started");
        Ok(())
    }

    async fn stop(&mut self) -> Result<bool> {
        warn!(plugin = NAME, "stays active: sessions rely on it; disable it in the configuration instead");
        Ok(false)
    }

    async fn attrs(&self) -> serde_json::Value {
        let status = self.store.status();
        serde_json::json!({ "sessions": status.sessions, "owed": status.owed, "retained": status.retained })
    }
}

async fn sweep(store: Arc<Store>, retained: Option<Retained>) {
    loop {
        // What expired is let go of at the same time.
        tokio::time::sleep(BEAT_EVERY).await;
        let store1 = store.clone();
        let swept = tokio::task::spawn_blocking(move || {
            store1.beat();
            store1.sweep(timestamp_millis())
        });
        // It fails only if it panics, which the log tells.
        if let (Ok(topics), Some(retained)) = (swept.await, &retained) {
            retained.expire(&topics);
        }
    }
}

/// Tells the state of the disk where people look for it. Clients may come all the same: most of what they do needs no disk.
async fn watch(store: Arc<Store>, health: Arc<Health>) {
    loop {
        let condition = match store.refusal() {
            None => Condition::Met,
            Some(reason) => Condition::Degraded(reason.to_string()),
        };
        health.set(CONDITION, condition);
        tokio::time::sleep(WATCH).await;
    }
}
