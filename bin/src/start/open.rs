//! Opens everything that can fail: sockets, secrets, stores and threads. Nothing runs until all of them are open.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use ciqadamq_auth::HashPool;
use ciqadamq_certificates::Certificates;
use ciqadamq_cli::Listeners;
use ciqadamq_cluster::LoopbackPorts;
use ciqadamq_config::{Config, settings};
use ciqadamq_core::{
    ClusterPart as _, ClusterParts, Condition, Health, InternalServices, NodeId, Principals, Revision,
    UserDirectory as _, scaled_limit,
};
use ciqadamq_gate::Gate;
use ciqadamq_memory_pool::MemoryPool;
use ciqadamq_rest::OpenRequests;
use ciqadamq_session_log::{Durability, LogConfig, SessionLog};
use ciqadamq_session_store::OldStore;
use ciqadamq_user_store::{ReplicatedUsers, StoreConfig, UserStore};
use prometheus::Registry;
use tracing::warn;

use super::{LISTENERS, NOT_OPEN, Node, peers, secrets};
use crate::{banner, engine};

impl<'a> Node<'a> {
    /// Opens the node's parts and binds its listeners. Also returns the unreplicated session store, if it has not been
    /// imported yet.
    pub(super) async fn open(config: &'a Config) -> anyhow::Result<(Self, Option<Gate>, Option<OldStore>)> {
        let metrics = Registry::new();
        let health = Arc::new(Health::new());
        health.watch_tasks();
        health.set(LISTENERS, Condition::Unmet(NOT_OPEN.into()));
        let principals = Arc::new(Principals::new());
        let rules = Arc::new(settings::access_rules(config)?);
        let (internal, parts) = (Arc::new(InternalServices::new()), Arc::new(ClusterParts::new()));

        let gate = settings::gate(config)?.map(|settings| Gate::bind(settings, &metrics)).transpose()?;
        let mut listeners = Listeners::default();
        for (key, addr) in gate.iter().flat_map(Gate::local_addrs) {
            banner::listener(key, addr);
            listeners.add(key, addr);
        }
        let secrets = secrets::load(config, health.clone(), &metrics).await?;
        let rotation = peers::rotation(config, &secrets);
        let peers = peers::client(config, &secrets, rotation.clone())?;
        if config.cluster.enabled {
            peers.watch_names(health.clone());
        }
        let certificates = Certificates::open(config, gate.as_ref(), peers.clone(), health.clone(), &metrics)?;
        let has_lost_sessions = has_lost_sessions(config);
        let memory_bytes = ciqadamq_config::memory_limit(config).unwrap_or(u64::MAX);
        let memory_pool = MemoryPool::new(memory_bytes, &metrics)?;
        let mut store = StoreConfig::at(&config.db.url.path);
        store.cache_bytes = scaled_limit(store.cache_bytes as usize, memory_bytes) as u64;
        let store = UserStore::open(store).context("user store")?;
        // The open store shows that no other process runs here.
        crate::listeners::forget(config);
        let auth = settings::auth(config, secrets.pepper());
        let pool = HashPool::start(auth.hash_concurrency, auth.hash_queue, auth.hash_deadline, auth.params);
        let pool = Arc::new(pool.context("threads for password hashing")?);
        let users =
            ReplicatedUsers::start(store, settings::users(config), peers.clone(), &internal, health.clone()).await;
        let users = users.context("user store")?;
        // Another node may have the key, and a sign-up here would end its wait before this node has asked.
        if config.await_restore || config.cluster.enabled && users.revision() == Revision::default() {
            health.set(Health::AWAIT_RESTORE, Condition::Met);
        }
        ciqadamq_user_store::register_metrics(&users, &metrics)?;
        parts.enter("users", users.clone());
        // This process now owns the data directory. The probes should end before the API refuses a token that is needed.
        let rotation_tasks =
            rotation.clone().map(|rotation| rotation.watch(peers.clone(), peers::members(&users), health.clone()));

        let voters = users.raft().voters;
        let (log, old_store) = open_sessions(config, &voters, memory_bytes, health.clone()).await?;
        if has_lost_sessions && old_store.is_none() {
            warn!(
                "the node has a user store but no session store, and starts a new one; \
                 earlier bans and logouts have ended, unless another node has them"
            );
        }
        log.register_metrics(&metrics)?;
        parts.enter("sessions", log.clone());
        let loopback_ports = settings::cluster(config).as_ref().map(LoopbackPorts::reserve).transpose()?;
        let scx = engine::context(config, loopback_ports.as_ref()).await?;
        let node = Self {
            config,
            metrics,
            health,
            principals,
            rules,
            internal,
            parts,
            secrets,
            rotation,
            rotation_tasks,
            peers,
            certificates,
            auth,
            pool,
            memory_pool,
            requests: OpenRequests::default(),
            users,
            log,
            scx,
            listeners,
            loopback_ports,
        };
        Ok((node, gate, old_store))
    }
}

/// Whether the node has run before, and should have a session store but has none. Ask before the stores are created.
fn has_lost_sessions(config: &Config) -> bool {
    let log = settings::session_log(config);
    let has_user_store = config.db.url.path.read_dir().is_ok_and(|mut files| files.next().is_some());
    has_user_store && log.durability != Durability::Memory && !log.path.exists()
}

/// Opens the session stores off the network threads. `voters` are those of the user directory.
async fn open_sessions(
    config: &Config,
    voters: &[NodeId],
    memory_bytes: u64,
    health: Arc<Health>,
) -> anyhow::Result<(Arc<SessionLog>, Option<OldStore>)> {
    let settings = settings::session_log(config);
    let settings = LogConfig { memory_bytes, is_only_member: voters == [settings.node], ..settings };
    let expiry = Duration::from_secs(config.mqtt.message_expiry_secs.into());
    let opening = tokio::task::spawn_blocking(move || {
        let old_dir = settings.path.parent().filter(|_| settings.durability != Durability::Memory);
        let old = old_dir.map(|dir| OldStore::open(dir, settings.node, expiry, &health)).transpose()?.flatten();
        Ok((SessionLog::open(settings, health)?, old))
    });
    opening.await?
}
