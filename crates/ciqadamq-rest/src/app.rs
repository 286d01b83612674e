//! The state that all handlers share, and the function through which they change users.

use std::net::SocketAddr;
use std::sync::Arc;

use ciqadamq_core::{
    AUDIT, AccessRules, Applied, ClusterParts, Command, Health, InternalServices, LineBudgets, LogBudget, NewValues,
    Operations, PasswordHashing, Peers, SecretRefresh, SessionControl, User, UserDirectory, Userids,
};
use ciqadamq_http::{BodyReader, OpenRequests};
use ciqadamq_memory_pool::MemoryPool;
use salvo::Depot;
use salvo::http::{Method, StatusCode};
use tokio::sync::Semaphore;

use crate::bearer::Bearer;
use crate::brake::Brake;
use crate::config::{RestConfig, RestTransport};
use crate::error::ApiError;
use crate::metrics::Metrics;
use crate::state::ThisNode;
use crate::tokens::Tokens;
use crate::waiting::Waiting;

/// The most changes in progress at once. A further one gets 503 with Retry-After.
pub(crate) const CHANGES_MAX: u32 = 1024;

/// The other parts of the broker that the API uses. The launcher supplies them.
#[derive(Clone)]
pub struct RestDeps {
    /// The user directory.
    pub directory: Arc<dyn UserDirectory>,
    /// Hashes passwords.
    pub passwords: Arc<dyn PasswordHashing>,
    /// Lists and ends sessions.
    pub sessions: Arc<dyn SessionControl>,
    /// The ACL, for `POST /api/v1/acl/check`.
    pub rules: Arc<AccessRules>,
    /// The readiness conditions, for `GET /ready`.
    pub health: Arc<Health>,
    /// The services behind `/internal/v1/{service}`. The API adds its own.
    pub internal: Arc<InternalServices>,
    /// The other nodes, for `GET /api/v1/cluster`.
    pub peers: Arc<dyn Peers>,
    /// The replicated parts that `/api/v1/cluster` shows and changes.
    pub cluster: Arc<ClusterParts>,
    /// The accepted tokens. Keep a clone to rotate them.
    pub tokens: Arc<Tokens>,
    /// Rereads the secrets when a client presents an unknown token. With `None`, tokens do not rotate.
    pub refresh: Option<Arc<dyn SecretRefresh>>,
    /// The registry that `GET /metrics` shows. The API adds its own metrics.
    pub metrics: prometheus::Registry,
    /// Limits the memory of the large requests on their way in.
    pub memory_pool: Arc<MemoryPool>,
    /// Lets the launcher end the requests before the logs.
    pub requests: OpenRequests,
}

/// The state that all handlers share.
pub(crate) struct App {
    pub(crate) config: RestConfig,
    pub(crate) transport: RestTransport,
    pub(crate) deps: RestDeps,
    pub(crate) this: Arc<ThisNode>,
    pub(crate) metrics: Metrics,
    pub(crate) brake: Brake,
    pub(crate) waiting: Waiting,
    pub(crate) bodies: BodyReader,
    /// Limits the log lines about throttled addresses.
    pub(crate) braked: LogBudget,
    /// Limits the log lines about the forbidden requests of each token.
    pub(crate) forbidden: LineBudgets,
    pub(crate) openapi: String,
    pub(crate) changes: Arc<Semaphore>,
}

/// The context of one request, which the pipeline passes to its handler.
#[derive(Clone)]
pub(crate) struct Call {
    pub(crate) app: Arc<App>,
    pub(crate) peer: Option<SocketAddr>,
    pub(crate) bearer: Bearer,
    pub(crate) method: Method,
    /// The route's template.
    pub(crate) route: &'static str,
    /// The name of the token that authorised the request.
    pub(crate) by: &'static str,
    /// The path's parameter, decoded.
    pub(crate) parameter: String,
}

impl Call {
    pub(crate) fn of(depot: &Depot) -> Result<&Self, ApiError> {
        depot.obtain::<Self>().map_err(|_| ApiError::internal("a handler ran outside the pipeline"))
    }

    /// The peer for a log line.
    pub(crate) fn peer(&self) -> String {
        self.peer.map(|p| p.to_string()).unwrap_or_default()
    }

    /// Refuses the request while the node awaits a restore. It would find no user, or make the broker non-empty.
    pub(crate) fn require_data(&self) -> Result<(), ApiError> {
        if self.app.deps.health.awaits_restore() {
            return Err(ApiError::unavailable(
                "the node awaits a restore, or is still starting; see `ciqadamq status`",
            ));
        }
        Ok(())
    }

    pub(crate) fn operations(&self) -> Result<&dyn Operations, ApiError> {
        let missing = || ApiError::new(StatusCode::NOT_FOUND, "this route needs the plugin ciqadamq-connection");
        self.app.deps.sessions.operations().ok_or_else(missing)
    }

    pub(crate) fn userids(&self) -> Result<&dyn Userids, ApiError> {
        Ok(self.operations()?.userids())
    }

    pub(crate) fn user(&self, username: &str) -> Result<Option<Arc<User>>, ApiError> {
        Ok(self.app.deps.directory.get(username)?)
    }

    /// Reads a user after catching up with the cluster. A node that has just returned may lack recent changes.
    pub(crate) async fn latest(&self, username: &str) -> Result<Option<Arc<User>>, ApiError> {
        self.app.deps.directory.up_to_date().await?;
        self.user(username)
    }

    /// Makes a change, if the token may, and writes the audit line.
    ///
    /// It runs in its own task, so that a client that disconnects cannot separate the change from its audit event.
    /// [`App::changes_finished`] waits for these tasks.
    pub(crate) async fn change(
        &self,
        event: &'static str,
        detail: String,
        command: Command,
    ) -> Result<Applied, ApiError> {
        let command = self.confine(command).await?;
        let permit = self
            .app
            .changes
            .clone()
            .try_acquire_owned()
            .map_err(|_| ApiError::unavailable("too many user changes are in progress; try again"))?;
        let call = self.clone();
        let task = tokio::spawn(async move {
            let _permit = permit;
            call.execute(event, detail, command).await
        });
        task.await.map_err(|_| ApiError::internal("a user change was interrupted"))?
    }

    async fn execute(&self, event: &'static str, detail: String, command: Command) -> Result<Applied, ApiError> {
        let username = command.username().clone();
        let NewValues { userid, superuser, admin, disabled, permissions, .. } = command.new_values();
        let password = match &command {
            Command::Update { patch, .. } => patch.password.clone(),
            _ => None,
        };
        let applied = self.app.deps.directory.execute(command).await?;
        tracing::info!(
            target: AUDIT, event, %username, detail, revision = %applied.revision, by = self.by, peer = %self.peer(),
            userid, superuser, admin, disabled, permissions, "user changed"
        );
        if let Some(password) = password {
            self.undo_takeover(&username, &password).await?;
        }
        Ok(applied)
    }
}

impl App {
    /// Waits until no change is in progress. Call it once no request can start another.
    pub(crate) async fn changes_finished(&self) {
        // This fails only if the semaphore is closed, and then there is nothing to wait for.
        let _ = self.changes.acquire_many(CHANGES_MAX).await;
    }
}
