//! The orderly end: no new clients, goodbye to the old ones, everything on disk.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use ciqadamq_auth::{Auth, Authenticator, Sessions};
use ciqadamq_cluster::Cluster;
use ciqadamq_connection::Connections;
use ciqadamq_core::{Condition, Health};
use ciqadamq_gate::GateHandle;
use ciqadamq_rest::RestHandle;
use ciqadamq_secrets::Secrets;
use ciqadamq_session_store::Store;
use ciqadamq_user_store::ReplicatedUsers;
use tokio::task::JoinHandle;
use tracing::{info, warn};

/// How long clients may take to go.
const CLIENTS: Duration = Duration::from_secs(5);
/// How long the gate may take to forward what is on its way.
const GATE: Duration = Duration::from_secs(2);
/// rmqtt-retainer writes to disk every half a second and cannot be asked to do it now.
const RETAINER_FLUSH: Duration = Duration::from_millis(600);

/// What runs, and must end in order.
pub struct Running {
    pub health: Arc<Health>,
    pub clients: Clients,
    pub gate: Option<GateHandle>,
    pub rest: Option<RestHandle>,
    pub store: Option<Arc<Store>>,
    pub users: Arc<ReplicatedUsers>,
    pub secrets: Arc<Secrets>,
    pub cluster: Option<Arc<Cluster>>,
}

/// The parts that run and authenticate client connections.
pub enum Clients {
    Single { connections: Arc<Connections>, auth: Option<Arc<Authenticator>> },
    Clustered { server: JoinHandle<()>, sessions: Arc<Sessions>, auth: Option<Arc<Auth>> },
}

impl Clients {
    /// Closes all connections. Returns `false` if that takes too long.
    async fn drain(&self) -> bool {
        match self {
            Self::Single { connections, .. } => connections.drain(CLIENTS).await,
            Self::Clustered { server, sessions, .. } => {
                // The listeners live in the server's task.
                server.abort();
                sessions.drain(CLIENTS).await
            }
        }
    }

    fn flush(&self) {
        match self {
            Self::Single { auth: Some(auth), .. } => auth.flush(),
            Self::Clustered { auth: Some(auth), .. } => auth.flush(),
            _ => {}
        }
    }
}

impl Running {
    /// Ends everything; bounded by the deadlines above.
    pub async fn drain(self) -> anyhow::Result<()> {
        // `/ready` says no from here on; a load balancer sends nobody any more.
        self.health.set("running", Condition::Unmet("shutting down".into()));
        if let Some(cluster) = &self.cluster {
            cluster.leave();
        }
        if let Some(gate) = &self.gate {
            gate.stop_accepting();
        }
        if !self.clients.drain().await {
            warn!("some clients did not go in time");
        }
        if let Some(gate) = &self.gate {
            gate.shutdown(GATE).await;
        }
        if let Some(rest) = &self.rest {
            rest.shutdown().await;
        }
        self.secrets.stop();
        self.users.close().await;
        let (clients, sessions) = (self.clients, self.store);
        let retainer_flush = if sessions.is_some() { Duration::ZERO } else { RETAINER_FLUSH };
        tokio::task::spawn_blocking(move || {
            clients.flush();
            if let Some(sessions) = sessions {
                sessions.close();
            }
        })
        .await
        .context("stores did not close")?;
        tokio::time::sleep(retainer_flush).await;
        info!("stopped");
        Ok(())
    }
}
