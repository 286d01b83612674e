//! The orderly shutdown: stops accepting clients, disconnects the existing ones, and writes all data to disk.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use ciqadamq_auth::Authenticator;
use ciqadamq_backup::BackupAge;
use ciqadamq_broker::{Bridges, Connections, ResourceMonitor};
use ciqadamq_certificates::Certificates;
use ciqadamq_cli::Listeners;
use ciqadamq_cluster::Cluster;
use ciqadamq_core::{AccessRules, Condition, Health};
use ciqadamq_gate::GateHandle;
use ciqadamq_http_groups::HttpGroups;
use ciqadamq_rest::{OpenRequests, RestHandle};
use ciqadamq_secrets::Secrets;
use ciqadamq_session_log::SessionLog;
use ciqadamq_user_store::ReplicatedUsers;
use prometheus::IntGauge;
use tokio::task::JoinSet;
use tracing::{info, warn};

/// How long clients may take to disconnect.
const CLIENTS: Duration = Duration::from_secs(5);
/// Each connection extends that time by this much, up to [`CLIENTS_MAX`].
const PER_CLIENT: Duration = Duration::from_micros(50);
/// Leaves time to close the logs within the 90 s that the files in `deploy/` allow.
const CLIENTS_MAX: Duration = Duration::from_secs(60);
/// How long bridges may take to finish what they have sent, and to leave their consumer groups.
const BRIDGES: Duration = Duration::from_secs(5);
/// How long the HTTP requests in progress may take once the clients are gone.
const REQUESTS: Duration = Duration::from_secs(2);
/// How long the gate may take to forward the data that it still holds.
const GATE: Duration = Duration::from_secs(2);
/// rmqtt-retainer writes to disk every half a second and cannot be asked to do it now.
const RETAINER_FLUSH: Duration = Duration::from_millis(600);

/// The parts of a running node, which must be stopped in a certain order.
pub struct Running {
    pub health: Arc<Health>,
    pub connections: Arc<Connections>,
    pub bridges: Arc<Bridges>,
    pub http_groups: HttpGroups,
    pub auth: Option<Arc<Authenticator>>,
    pub gate: Option<GateHandle>,
    pub rest: Option<RestHandle>,
    pub requests: OpenRequests,
    pub listeners: Listeners,
    pub log: Arc<SessionLog>,
    /// A plugin may be keeping the Retained Messages.
    pub has_retainer: bool,
    pub users: Arc<ReplicatedUsers>,
    pub rules: Arc<AccessRules>,
    pub certificates: Arc<Certificates>,
    pub backup_age: Arc<BackupAge>,
    pub reload_failed: IntGauge,
    pub secrets: Arc<Secrets>,
    pub cluster: Option<Arc<Cluster>>,
    pub _monitor: ResourceMonitor,
    pub _rotation_tasks: Option<JoinSet<()>>,
}

impl Running {
    /// Makes `/ready` fail while the node still serves everything, so that load balancers drop it before the drain.
    pub fn announce_stop(&self) {
        self.health.set(Health::SHUTDOWN_DELAY, Condition::Unmet("about to shut down, but still serving".into()));
    }

    /// Stops all parts. The constants above limit the waits.
    pub async fn drain(self) -> anyhow::Result<()> {
        // `/ready` fails from now on, so that a load balancer sends no more clients.
        self.health.set(Health::RUNNING, Condition::Unmet("shutting down".into()));
        self.health.remove(Health::SHUTDOWN_DELAY);
        if !self.bridges.drain(BRIDGES).await {
            warn!("a bridge did not stop in time, and may repeat messages");
        }
        self.log.hand_over().await;
        if let Some(cluster) = &self.cluster {
            cluster.leave();
        }
        if let Some(gate) = &self.gate {
            gate.stop_accepting();
        }
        let limit = CLIENTS + PER_CLIENT.mul_f64(self.connections.count() as f64);
        if !self.connections.drain(limit.min(CLIENTS_MAX)).await {
            warn!("some clients did not disconnect in time");
        }
        // A request may wait for the broker's tasks and for both logs, so it must end before them.
        if !self.requests.finish(REQUESTS).await {
            warn!("some HTTP requests did not end in time, and got 503");
        }
        self.connections.stop().await;
        if let Some(gate) = &self.gate {
            gate.shutdown(GATE).await;
        }
        if let Some(cluster) = &self.cluster {
            cluster.report_drained().await;
        }
        // The logs reach the other nodes through the API.
        self.users.hand_over().await;
        self.log.leave().await;
        self.users.leave().await;
        if let Some(rest) = &self.rest {
            rest.shutdown().await;
        }
        self.secrets.close().await;
        self.users.close().await;
        if let Some(auth) = self.auth {
            tokio::task::spawn_blocking(move || auth.flush()).await.context("the login cache did not close")?;
        }
        if self.has_retainer {
            tokio::time::sleep(RETAINER_FLUSH).await;
        }
        info!("stopped");
        Ok(())
    }
}
