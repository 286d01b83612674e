//! The plugin on a stock rmqtt server, which runs the connections itself. It uses hooks only.

mod attach;
mod compat;
mod hooks;
mod sessions;

use std::sync::Arc;

use ciqadamq_core::{
    AccessRules, DirectoryError, Principals, RemoteOwners, Revision, Subject, UserDirectory, login_tag,
};
use moka::sync::Cache;
use prometheus::{IntCounter, Registry};
use rmqtt::Result;
use rmqtt::context::ServerContext;
use rmqtt::types::{Id, SubscriptionOptions, TopicFilter};
use tracing::warn;

use crate::admission::plugin;
use crate::{AdmissionDeps, AuthConfig, Authenticator, HashPool};

#[allow(deprecated)]
pub use compat::Connection;
pub use sessions::{EnginePeer, Sessions};

/// Whether a subject may have a subscription.
pub type MaySubscribe = Arc<dyn Fn(&Subject<'_>, &TopicFilter, &SubscriptionOptions) -> bool + Send + Sync>;

/// What [`register`] works with.
pub struct AuthDeps {
    /// The users.
    pub directory: Arc<dyn UserDirectory>,
    /// For Wills. `None` if the ACL is off.
    pub rules: Option<Arc<AccessRules>>,
    /// A session with a subscription that this refuses is not resumed. `None` if the ACL is off.
    pub may_subscribe: Option<MaySubscribe>,
    /// Filled here, and read by the ACL plugin.
    pub principals: Arc<Principals>,
    /// The hashing threads, shared with the REST API.
    pub pool: Arc<HashPool>,
    /// The sessions of this server.
    pub sessions: Arc<Sessions>,
    /// The sessions of other servers that share the client ids.
    pub remote: Option<Arc<dyn RemoteOwners>>,
}

/// The running plugin, as [`register`] returns it.
pub struct Auth {
    authenticator: Arc<Authenticator>,
    sessions: Arc<Sessions>,
    may_subscribe: Option<MaySubscribe>,
    remote: Option<Arc<dyn RemoteOwners>>,
    /// By client id. One entry for each accepted login whose session rmqtt has not created yet.
    reservations: Cache<String, attach::Reservation>,
    max_connections: usize,
    sessions_per_user: usize,
    throttled: IntCounter,
    too_many_sessions: IntCounter,
}

impl Auth {
    /// Gives a restored session its principal. Returns `false` if the login is revoked. A session without a `userid` is
    /// not checked.
    ///
    /// # Errors
    /// If the user directory is unavailable.
    pub fn adopt(
        &self,
        id: &Id,
        username: &str,
        userid: Option<&str>,
        login: Revision,
    ) -> std::result::Result<bool, DirectoryError> {
        let Some(userid) = userid else { return Ok(true) };
        let (judge, principals) = (&self.authenticator.judge, &self.sessions.principals);
        Ok(judge.restore(principals, &id.client_id, login_tag(id), username, userid, login)?.is_some())
    }

    /// Writes the fast verifiers to disk. Call it at shutdown.
    pub fn flush(&self) {
        self.authenticator.flush();
    }
}

/// Registers and starts the plugin. The listeners must have `allow_anonymous(false)`, or rmqtt skips authentication.
pub async fn register(
    scx: &ServerContext,
    config: &AuthConfig,
    deps: AuthDeps,
    registry: &Registry,
) -> Result<Arc<Auth>> {
    if config.silent.is_some() || !config.lag_max.is_zero() {
        warn!("`silent` and `lag_max` have no effect on rmqtt's listeners; use ciqadamq-connection for these limits");
    }
    let counter = |name: &str, help: &str| -> Result<IntCounter> {
        let counter = IntCounter::new(format!("ciqadamq_auth_{name}_total"), help)?;
        registry.register(Box::new(counter.clone()))?;
        Ok(counter)
    };
    let AuthDeps { directory, rules, may_subscribe, principals, pool, sessions, remote } = deps;
    let deps =
        AdmissionDeps { directory, rules, principals, pool, sessions: sessions.clone(), options: Default::default() };
    let auth = Arc::new(Auth {
        authenticator: plugin::authenticator(config, deps, registry).await?,
        sessions,
        may_subscribe,
        remote,
        reservations: Cache::builder().time_to_live(attach::RESERVATION_TIME).build(),
        max_connections: config.max_connections,
        sessions_per_user: config.sessions_per_user,
        throttled: counter("throttled", "Pauses in reading from clients that exceed their publish rate")?,
        too_many_sessions: counter("too_many_sessions", "Connections refused at the user's session limit")?,
    });
    plugin::register(scx, Some(auth.authenticator.clone()), Some(auth.clone())).await?;
    Ok(auth)
}

/// Like [`register`], but accepts every client as a superuser. For tests only.
pub async fn register_disabled(scx: &ServerContext) -> Result<()> {
    crate::register_open_admission(scx).await
}
