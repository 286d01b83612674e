//! A single node: `ciqadamq-connection` runs the connections and sessions.

use std::sync::Arc;

use anyhow::Context as _;
use ciqadamq_auth::{AdmissionDeps, Authenticator};
use ciqadamq_connection::{ConnectionDeps, Connections};
use ciqadamq_core::{Admission, Condition};
use ciqadamq_gate::Gate;
use ciqadamq_session_store::Store;
use ciqadamq_session_store::engine::register_storage;

use super::{LISTENERS, Node, has_acl};
use crate::drain::{Clients, Running};
use crate::{official, settings};

impl Node<'_> {
    /// Registers the plugins, restores the sessions and serves the gate's listeners.
    pub(super) async fn start_single(self, gate: Option<Gate>, store: Option<Arc<Store>>) -> anyhow::Result<Running> {
        let (scx, metrics) = (&self.scx, &self.metrics);
        let deps = ConnectionDeps { store: store.clone(), principals: self.principals.clone() };
        let connections = ciqadamq_connection::register(scx, settings::connection(self.config), deps, metrics);
        let connections = connections.await.context("ciqadamq-connection")?;
        let rest = self.open_api(connections.clone()).await?;
        self.secrets.watch();
        #[cfg(target_os = "linux")]
        if self.starts("ciqadamq-delivery") {
            ciqadamq_delivery::register_name(scx).await.context("ciqadamq-delivery")?;
        }
        if self.starts("ciqadamq-router") {
            ciqadamq_router::register(scx, metrics).await.context("ciqadamq-router")?;
        }
        official::register(scx, self.config).await?;
        if let Some(cap) = self.expiry_cap() {
            ciqadamq_expiry::register_cap(scx, cap).await.context("ciqadamq-expiry")?;
        }
        if let Some(store) = store.clone() {
            let registered = register_storage(scx, store, self.health.clone(), self.stores_retained(), metrics);
            registered.await.context("ciqadamq-session-store")?;
        }
        let retained = self.register_common_plugins().await?;
        let auth = self.register_admission(&connections).await.context("ciqadamq-auth")?;

        // Before the directory has caught up, every stored session would look revoked.
        self.users.caught_up().await;
        connections.restore(auth.clone().map(|auth| auth as Arc<dyn Admission>)).await.context("restoring sessions")?;
        if let Some(retained) = retained {
            retained.settle();
        }
        let gate = gate.map(|gate| connections.serve(gate));
        self.health.set(LISTENERS, Condition::Met);
        let Self { health, users, secrets, .. } = self;
        Ok(Running {
            health,
            clients: Clients::Single { connections, auth },
            gate,
            rest,
            store,
            users,
            secrets,
            cluster: None,
        })
    }

    /// `None` if the built-in users are not in use.
    async fn register_admission(&self, connections: &Arc<Connections>) -> anyhow::Result<Option<Arc<Authenticator>>> {
        if !self.starts("ciqadamq-auth") {
            return Ok(None);
        }
        if self.config.auth.disabled {
            ciqadamq_auth::register_open_admission(&self.scx).await?;
            return Ok(None);
        }
        let deps = AdmissionDeps {
            directory: self.users.clone(),
            rules: has_acl(self.config).then(|| self.rules.clone()),
            principals: self.principals.clone(),
            pool: self.pool.clone(),
            sessions: connections.clone(),
        };
        Ok(Some(ciqadamq_auth::register_admission(&self.scx, &self.auth, deps, &self.metrics).await?))
    }
}
