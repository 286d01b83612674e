//! Settings of logins.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ciqadamq_core::{AuthBackends, LoginService, LoopbackUsers, Secret, TokenVerifier};

use crate::phc::HashParams;

/// The settings of authentication. The launcher validates the values.
#[derive(Debug, Clone)]
pub struct AuthConfig {
    /// Parameters of new password hashes.
    pub params: HashParams,
    /// Threads that hash passwords, each with `params.m_cost` KiB of memory of its own. At least 1.
    pub hash_concurrency: usize,
    /// The number of passwords that may wait for a thread. Further ones are refused at once.
    pub hash_queue: usize,
    /// A password that waited longer than this is not hashed any more.
    pub hash_deadline: Duration,
    /// How long a successful login is cached. Zero turns the cache off.
    pub cache_ttl: Duration,
    /// The key of the fast verifiers. `None` turns them off, because a fast hash on disk would be easy to crack without
    /// a secret that is stored elsewhere.
    pub pepper: Option<Secret>,
    /// The directory of the fast verifiers' sled database. Losing it costs one Argon2 hash per user.
    pub verifiers: PathBuf,
    /// How long the name of a deleted user may stay in that database's files. Zero sets no limit.
    pub erase_within: Duration,
    /// After this many failed logins of one user name within `brake_window`, further ones are refused without hashing.
    pub failures_per_user: u32,
    /// The same for one peer address.
    pub failures_per_address: u32,
    /// How long a failure counts.
    pub brake_window: Duration,
    /// Connections at a time; 0 is no limit. Only for [`crate::register`].
    pub max_connections: usize,
    /// Sessions of one user, online or not; 0 is no limit. Superusers have none. Only for [`crate::register`].
    pub sessions_per_user: usize,
    /// Set if another authentication plugin decides on names that are not built-in users. Otherwise such names are
    /// refused like wrong passwords.
    pub defer_unknown: bool,
}

/// Settings of logins that need `ciqadamq-connection`.
#[derive(Clone, Default)]
pub struct LoginOptions {
    /// Set in RabbitMQ compatibility mode, to the virtual host of logins that name none. That mode accepts `vhost:user`
    /// names, and judges a Will only when it is due.
    pub rabbitmq_vhost: Option<String>,
    /// The source of the userid of a client that another plugin accepts. `None`: it has none, so the ACL refuses it.
    pub external_userid: Option<ExternalUserid>,
    /// MQTT clients without a user name and a password act as this built-in user. They are refused while it is missing,
    /// disabled or a superuser. All nodes need the same name.
    pub anonymous_user: Option<String>,
    /// Whether MQTT clients with a name that no built-in user has act as the anonymous user too. No other plugin or
    /// service is then asked about such a name.
    pub accepts_unknown_names: bool,
    /// The imported users who may log in only from loopback.
    pub loopback_users: LoopbackUsers,
    /// Decides on the names that are not built-in users', and on all their actions. It needs the ACL plugin, and
    /// [`AuthConfig::defer_unknown`] must be off. The second value says which checks it makes, and must be the same on all nodes.
    pub service: Option<(Arc<dyn LoginService>, AuthBackends)>,
    /// Decides on the names that are not built-in users', if the password is a token. It cannot be combined with
    /// [`AuthConfig::defer_unknown`] or a service.
    pub token_verifier: Option<Arc<dyn TokenVerifier>>,
}

/// The source of an external user's userid. The other plugin must verify the user name in both cases.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExternalUserid {
    /// The user name.
    Username,
    /// This claim of the JSON Web Token in the password. The signature is not checked again, so `rmqtt-auth-jwt` must
    /// be the only other plugin.
    Claim(String),
}

impl Default for AuthConfig {
    fn default() -> Self {
        Self {
            params: HashParams::default(),
            hash_concurrency: std::thread::available_parallelism().map_or(1, std::num::NonZero::get),
            hash_queue: 1024,
            hash_deadline: Duration::from_secs(5),
            cache_ttl: Duration::from_secs(300),
            pepper: None,
            verifiers: PathBuf::from("data/verifiers"),
            erase_within: Duration::ZERO,
            failures_per_user: 10,
            failures_per_address: 100,
            brake_window: Duration::from_secs(60),
            max_connections: 0,
            sessions_per_user: 0,
            defer_unknown: false,
        }
    }
}
