//! The plugin on a stock rmqtt server, which runs the connections itself. It uses hooks only.

mod attach;
mod hooks;
mod sessions;

use std::sync::Arc;

use ciqadamq_core::{AccessRules, Principals, RemoteOwners, Subject, UserDirectory};
use moka::sync::Cache;
use prometheus::{IntCounter, Registry};
use rmqtt::Result;
use rmqtt::context::ServerContext;
use rmqtt::types::{SubscriptionOptions, TopicFilter};

use crate::admission::plugin;
use crate::{AdmissionDeps, AuthConfig, Authenticator, HashPool};

pub use sessions::Sessions;

/// Whether a subject may have a subscription.
pub(crate) type MaySubscribe = Arc<dyn Fn(&Subject<'_>, &TopicFilter, &SubscriptionOptions) -> bool + Send + Sync>;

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
