//! Decides whether to accept a CONNECT. It uses the user directory and passwords, but no rmqtt types.

mod anonymous;
mod external;
mod freshness;
pub(crate) mod rabbitmq;
mod service;
mod token;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ciqadamq_core::{
    AUDIT, AccessRules, Account, Command, DirectoryError, HashError, LOGIN_PASSWORD_BYTES_MAX, LineBudgets,
    PasswordHash, PasswordHashing, Principal, PublishRefusal, Revision, Secret, ServiceRights, USER_PROPERTIES_MAX,
    User, UserDirectory, Username, excerpt,
};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tracing::{debug, warn};

use crate::config::{AuthConfig, LoginOptions};
use crate::fast::FastVerdicts;
use crate::imported;
use crate::metrics::AuthMetrics;
use crate::phc;
use crate::pool::HashPool;
use crate::throttle::{Permit, Throttle};
use crate::upkeep::Upkeep;

pub(crate) use external::{ExternalVerdict, has_expired};

/// How long a login waits for an unavailable directory, and the interval between tries. Clients wait longer than this
/// for CONNACK.
const DIRECTORY_WAIT: Duration = Duration::from_secs(2);
const DIRECTORY_RETRY: Duration = Duration::from_millis(20);

/// The parts of a CONNECT that a login needs.
pub struct Login<'a> {
    /// The User Name, if any.
    pub username: Option<&'a str>,
    /// The Password, if any.
    pub password: Option<&'a [u8]>,
    /// The Client Identifier.
    pub client_id: &'a str,
    /// The client speaks AMQP, so the broker has chosen its Client Identifier.
    pub is_amqp: bool,
    /// The client's address.
    pub address: Option<IpAddr>,
    /// The Will Message, if any.
    pub will: Option<WillOf<'a>>,
    /// The number of User Properties, including those of the Will.
    pub user_properties: usize,
    /// Identifies this login. See [`Principal::tag`].
    pub tag: u64,
    /// Notified when the client disconnects, which cancels the login.
    pub gone: &'a Notify,
    /// A sentence for the operator, once the login is refused for a cause that its [`Refusal`] does not name.
    pub detail: Mutex<Option<String>>,
}

impl Login<'_> {
    /// The user name for the log.
    fn logged_name(&self) -> &str {
        ciqadamq_core::jwt::redact(self.username.unwrap_or_default())
    }

    /// Notes the detail of a refusal. It must not contain the password.
    fn refuse(&self, refusal: Refusal, detail: impl Into<String>) -> Refusal {
        *self.detail.lock() = Some(detail.into());
        refusal
    }
}

/// The parts of a Will Message that a login checks.
#[derive(Debug, Clone, Copy)]
pub(crate) struct WillOf<'a> {
    /// Topic Name
    pub topic: &'a str,
    /// Will Retain
    pub retain: bool,
    /// A property has a value that the standard forbids.
    pub is_malformed: bool,
}

/// Why a CONNECT is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// The user name or the password is missing or empty.
    MissingCredentials,
    /// The user does not exist.
    UnknownUser,
    /// The password is wrong.
    WrongPassword,
    /// Another authentication plugin refused the login.
    External,
    /// Another plugin accepted the login, but it has no valid userid.
    InvalidUserid,
    /// The name or the address is throttled after too many recent failures.
    Braked,
    /// The hashing pool is full, or the plugin or service that checks the login gave no verdict.
    Busy,
    /// The client disconnected while its password waited to be hashed.
    Gone,
    /// The user directory is unavailable.
    DirectoryUnavailable,
    /// The user is disabled.
    Disabled,
    /// The user has no access to the RabbitMQ virtual host.
    NoVhostAccess,
    /// The client id belongs to another user's session.
    ForeignClientId,
    /// The client id contains U+0000.
    InvalidClientId,
    /// The packet has too many User Properties.
    TooManyProperties,
    /// The Will may not be published.
    Will(PublishRefusal),
}

impl Refusal {
    /// Stable name for counters and logs.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::MissingCredentials => "missing_credentials",
            Self::UnknownUser => "unknown_user",
            Self::WrongPassword => "wrong_password",
            Self::External => "external_refused",
            Self::InvalidUserid => "invalid_userid",
            Self::Braked => "braked",
            Self::Busy => "busy",
            Self::Gone => "gone",
            Self::DirectoryUnavailable => "directory_unavailable",
            Self::Disabled => "disabled",
            Self::NoVhostAccess => "no_vhost_access",
            Self::ForeignClientId => "foreign_client_id",
            Self::InvalidClientId => "invalid_client_id",
            Self::TooManyProperties => "too_many_properties",
            Self::Will(_) => "will_not_allowed",
        }
    }

    /// Whether the client is told "bad user name or password" (v5 0x86, v3 4) rather than "not authorized" (0x87, 5).
    ///
    /// This is the result of rmqtt's hook. `ciqadamq-connection` reports throttling as "server unavailable" instead.
    pub(crate) fn is_credentials(self) -> bool {
        matches!(self, Self::MissingCredentials | Self::UnknownUser | Self::WrongPassword | Self::Braked)
    }
}

/// Judges logins.
pub(crate) struct Judge {
    directory: Arc<dyn UserDirectory>,
    /// `None` if the ACL is off.
    rules: Option<Arc<AccessRules>>,
    pool: Arc<HashPool>,
    fast: Arc<FastVerdicts>,
    throttle: Throttle,
    options: LoginOptions,
    /// See [`AuthConfig::defer_unknown`].
    defers_unknown: bool,
    /// Verified when the user does not exist, so that both take the same time.
    decoy: PasswordHash,
    /// The time that the decoy's hash took, divided by the hashing threads that can run at once.
    time_per_login: Duration,
    metrics: Arc<AuthMetrics>,
    log: LineBudgets,
    /// A separate log budget for faults that need an operator, so that refused logins cannot suppress them.
    faults: LineBudgets,
}

impl Judge {
    /// Creates a judge. It hashes one random password as the decoy.
    pub async fn new(
        config: &AuthConfig,
        directory: Arc<dyn UserDirectory>,
        rules: Option<Arc<AccessRules>>,
        pool: Arc<HashPool>,
        metrics: Arc<AuthMetrics>,
    ) -> Result<Self, HashError> {
        let began = Instant::now();
        let decoy = pool.hash(Secret::new(rand::random::<[u8; 16]>())).await?;
        let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        Ok(Self {
            time_per_login: began.elapsed().div_f64(config.hash_concurrency.clamp(1, cores) as f64),
            fast: Arc::new(FastVerdicts::open(config.cache_ttl, config.pepper.clone(), &config.verifiers)),
            throttle: Throttle::new(config),
            options: LoginOptions::default(),
            defers_unknown: config.defer_unknown,
            directory,
            rules,
            pool,
            decoy,
            metrics,
            log: LineBudgets::default(),
            faults: LineBudgets::default(),
        })
    }

    pub(crate) fn with_options(self, options: LoginOptions) -> Self {
        Self { options, ..self }
    }

    pub(crate) fn upkeep(&self) -> Upkeep {
        Upkeep {
            fast: self.fast.clone(),
            directory: self.directory.clone(),
            metrics: self.metrics.clone(),
            time_per_login: self.time_per_login,
        }
    }

    /// Counts and logs the result of a login.
    pub(crate) fn record<T>(
        &self,
        login: &Login<'_>,
        since: Instant,
        verdict: Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        self.metrics.seconds.observe(since.elapsed().as_secs_f64());
        match &verdict {
            Ok(_) => {
                self.metrics.logins.with_label_values(&["ok"]).inc();
                debug!(username = excerpt(login.logged_name()), client_id = login.client_id, "login");
            }
            Err(refusal) => {
                self.metrics.logins.with_label_values(&[refusal.as_str()]).inc();
                self.explain_username(login);
                if let Some(suppressed) = self.log.spend_for(refusal.as_str()) {
                    let detail = login.detail.lock().clone();
                    warn!(
                        target: AUDIT,
                        event = "login_refused",
                        reason = refusal.as_str(),
                        detail = detail.as_deref(),
                        username = excerpt(login.logged_name()),
                        client_id = login.client_id,
                        address = login.address.map(tracing::field::display),
                        check = self.setting_behind(*refusal, login),
                        suppressed,
                        "login refused"
                    );
                }
            }
        }
        verdict
    }

    /// The configuration keys that an operator should look at after this refusal.
    fn setting_behind(&self, refusal: Refusal, login: &Login<'_>) -> Option<&'static str> {
        match refusal {
            _ if login.detail.lock().is_some() => None,
            Refusal::Braked => Some("auth.brake_failures_per_user, auth.brake_failures_per_address"),
            Refusal::Busy if self.options.service.is_some() => {
                Some("auth_http.max_requests, auth_http.timeout_secs, auth.hash_queue, auth.hash_deadline_secs")
            }
            Refusal::Busy => Some("auth.hash_queue, auth.hash_deadline_secs"),
            Refusal::NoVhostAccess if self.is_too_remote(login) => Some("rabbitmq.loopback_users"),
            Refusal::Will(refusal) => refusal.limit(),
            _ => None,
        }
    }

    /// Decides on a built-in user, a service user or a token. `is_foreign` tells whether a client id belongs to somebody other than a userid.
    pub(crate) async fn decide(
        &self,
        login: &Login<'_>,
        is_foreign: impl AsyncFnOnce(&str, &str) -> bool,
    ) -> Result<Arc<Principal>, Refusal> {
        // Check this first: many properties make a waiting login use several times its packet size in memory.
        if login.user_properties > USER_PROPERTIES_MAX {
            return Err(Refusal::TooManyProperties);
        }
        if let Some(username) = self.stand_in_for(login) {
            let principal = self.enter_anonymously(login, username).await?;
            return self.authorize(principal, login, is_foreign).await;
        }
        let username = login.username.unwrap_or_default();
        let password = login.password.unwrap_or_default();
        let verifier = self.verifier_for(login);
        // The verifier says which user name a token needs.
        if username.is_empty() && verifier.is_none() || password.is_empty() {
            return Err(Refusal::MissingCredentials);
        }
        // MQTT-1.5.4-2 forbids U+0000, but rmqtt's decoder accepts it.
        if login.client_id.contains('\0') {
            return Err(Refusal::InvalidClientId);
        }
        let (vhost, username) = self.split_vhost(username)?;
        if let Some((_, backends)) = self.options.service.as_ref()
            && backends.delegates_unknown_names()
            && self.look_up(username).await?.1.is_none()
        {
            let principal = Box::pin(self.ask_service(login, vhost, username)).await?;
            return self.authorize(principal, login, is_foreign).await;
        }
        let principal = match verifier {
            Some(verifier) if self.look_up(username).await?.1.is_none() => {
                Box::pin(self.enter_with_token(verifier, login)).await?
            }
            _ => {
                let entered = self.enter_with_password(login, vhost, username, password).await;
                entered.map_err(|refusal| self.explain_password(login, refusal))?
            }
        };
        self.authorize(principal, login, is_foreign).await
    }

    /// Authenticates a built-in user. `username` is without the virtual host.
    async fn enter_with_password(
        &self,
        login: &Login<'_>,
        vhost: Option<&str>,
        username: &str,
        password: &[u8],
    ) -> Result<Principal, Refusal> {
        // Skip the hash for an impossible name or password. A quick refusal of those reveals nothing about any user.
        if Username::new(username).is_err() {
            return Err(Refusal::UnknownUser);
        }
        if password.len() > LOGIN_PASSWORD_BYTES_MAX {
            return Err(Refusal::WrongPassword);
        }
        let (revision, user) = self.look_up(username).await?;
        let (user, rights) = match user {
            Some(user) if self.backends().delegates_password(&user) => {
                (user, Some(Box::pin(self.ask_about_password(login, username)).await?))
            }
            user => (self.authenticate(username, user, &Secret::new(password), login).await?, None),
        };
        self.enter(&user, revision, login, vhost, rights).await
    }

    /// Checks that an authenticated built-in user may connect. It has `rights` if the service has checked its password.
    async fn enter(
        &self,
        user: &Account,
        revision: Revision,
        login: &Login<'_>,
        vhost: Option<&str>,
        rights: Option<Arc<dyn ServiceRights>>,
    ) -> Result<Principal, Refusal> {
        if user.disabled {
            return Err(Refusal::Disabled);
        }
        let mut principal = admit(user, login, revision);
        if self.is_anonymous_user(user) && !user.superuser {
            principal = principal.ending_at_promotion();
        }
        if !self.may_enter(user, vhost, login) {
            return Err(Refusal::NoVhostAccess);
        }
        if self.backends().delegates_permissions(user) {
            return Box::pin(self.delegate(principal, user, login, rights)).await;
        }
        Ok(principal)
    }

    /// Checks the Will and the client id of an authenticated login.
    async fn authorize(
        &self,
        principal: Principal,
        login: &Login<'_>,
        is_foreign: impl AsyncFnOnce(&str, &str) -> bool,
    ) -> Result<Arc<Principal>, Refusal> {
        if let Some(will) = login.will {
            self.judge_will(&principal, will).map_err(Refusal::Will)?;
        }
        if is_foreign(login.client_id, principal.userid.as_str()).await {
            return Err(Refusal::ForeignClientId);
        }
        Ok(Arc::new(principal))
    }

    /// Reads a user, and the revision that a login of that user is based on.
    pub(crate) async fn look_up(&self, username: &str) -> Result<(Revision, Option<Account>), Refusal> {
        // Read the revision before the user. A change in between then makes the login look older, which is the safe
        // error.
        let since = Instant::now();
        loop {
            let revision = self.directory.revision();
            match self.directory.account(username) {
                Ok(user) => return Ok((revision, user)),
                // A node that was briefly paused usually catches up within this wait.
                Err(_) if since.elapsed() < DIRECTORY_WAIT => tokio::time::sleep(DIRECTORY_RETRY).await,
                Err(error) => {
                    if let Some(suppressed) = self.faults.spend() {
                        warn!(%error, suppressed, "user directory does not respond");
                    }
                    return Err(Refusal::DirectoryUnavailable);
                }
            }
        }
    }

    fn judge_will(&self, principal: &Principal, will: WillOf<'_>) -> Result<(), PublishRefusal> {
        // The ACL checks every Will again when it is due.
        if let Some(rules) = self.rules.as_ref().filter(|_| self.options.rabbitmq_vhost.is_none()) {
            // A service has been asked about the topic already.
            if principal.service().is_none() {
                rules.may_publish_with(&principal.subject(), principal.permissions().as_deref(), will.topic)?;
            }
            if will.retain {
                rules.may_retain(&principal.subject())?;
            }
        }
        if will.is_malformed { Err(PublishRefusal::Malformed) } else { Ok(()) }
    }

    async fn authenticate(
        &self,
        username: &str,
        user: Option<Account>,
        password: &Secret,
        login: &Login<'_>,
    ) -> Result<Account, Refusal> {
        // An unknown name waits like a known one, so that the delay does not reveal the users.
        let knows = || user.as_ref().is_some_and(|user| self.fast.knows(user, password));
        if self.throttle.try_quickly(username, login.address, password.expose(), knows).await {
            return user.ok_or(Refusal::UnknownUser);
        }
        let stored = user.as_ref().map_or(&self.decoy, |u| &u.password);
        let permit =
            self.permit(username, login, &[username.as_bytes(), stored.0.as_bytes(), password.expose()]).await?;
        let wrong = if user.is_some() { Refusal::WrongPassword } else { Refusal::UnknownUser };
        // After throttling, or a throttled client could search for the user's old and mistyped passwords without limit.
        if permit.is_repeated() {
            permit.cancel();
            return Err(wrong);
        }
        self.metrics.hashed.inc();
        let verdict = tokio::select! {
            verdict = self.pool.verify(stored, password) => verdict,
            // The pool discards a job whose caller has gone.
            () = login.gone.notified() => {
                permit.cancel();
                return Err(Refusal::Gone);
            }
        };
        match verdict {
            // Guessing the decoy's random password must not log anybody in.
            Ok(true) if user.is_some() => permit.succeed(),
            Ok(_) => {
                permit.fail();
                return Err(wrong);
            }
            Err(HashError::Busy) => {
                permit.cancel();
                return Err(Refusal::Busy);
            }
            Err(HashError::Failed) => {
                permit.cancel();
                if let Some(suppressed) = self.faults.spend() {
                    warn!(username, suppressed, "stored password hash cannot be verified; set the password again");
                }
                return Err(Refusal::WrongPassword);
            }
        }
        let Some(user) = user else { return Err(Refusal::UnknownUser) };
        self.throttle.excuse(username, password.expose());
        // An imported hash is not remembered, so the next login repeats an upgrade that failed.
        let is_imported = imported::is_imported(&user.password);
        if !is_imported {
            self.fast.learn(&user, password);
        }
        if is_imported || phc::is_outdated(user.password.verifier(), self.pool.params()) {
            self.upgrade(user.record().clone(), password.clone());
        }
        Ok(user)
    }

    /// Waits for permission to try a password, unless the client leaves.
    async fn permit(&self, name: &str, login: &Login<'_>, credentials: &[&[u8]]) -> Result<Permit<'_>, Refusal> {
        tokio::select! {
            permit = self.throttle.permit(name, login.address, credentials) => permit,
            () = login.gone.notified() => Err(Refusal::Gone),
        }
    }

    /// Rehashes the password with the current parameters, in the background.
    ///
    /// If the hashing pool's queue is full, the upgrade is skipped and tried again at the next login.
    fn upgrade(&self, user: Arc<User>, password: Secret) {
        let (pool, directory, fast) = (self.pool.clone(), self.directory.clone(), self.fast.clone());
        tokio::spawn(async move {
            let Ok(hash) = pool.rehash(&user.password, password.clone()).await else { return };
            let rehash = Command::Rehash { username: user.username.clone(), expected: user.revision, password: hash };
            match directory.execute(rehash).await {
                Ok(_) => {
                    debug!(username = %user.username, "password hash upgraded");
                    if let Ok(Some(now)) = directory.get(user.username.as_str())
                        && now.valid_from == user.valid_from
                    {
                        fast.learn(&now, &password);
                    }
                }
                Err(error) => debug!(username = %user.username, %error, "password hash not upgraded"),
            }
        });
    }

    /// Drops a user's outdated verifier. It also clears the user's failures, so that a new password works at once.
    pub fn forget(&self, username: &str, valid_from: Option<Revision>) {
        self.throttle.reset(username);
        self.fast.forget(username, valid_from);
    }

    /// Brings a principal up to date with the directory; `false` if it may not act any more.
    ///
    /// # Errors
    /// If the directory cannot answer.
    pub(crate) fn confirm(&self, principal: &Principal) -> Result<bool, DirectoryError> {
        if principal.login.is_external() && self.has_disabled_user(&principal.userid)? {
            principal.withdraw();
        }
        let user = || self.directory.account(&principal.username);
        let mut now = user()?;
        loop {
            if now.as_ref().is_some_and(|user| self.predates_promotion(principal, user)) {
                principal.withdraw();
                return Ok(false);
            }
            // A principal that was rebuilt from a stored session does not know this yet.
            if now.as_ref().is_some_and(|user| self.backends().delegates_permissions(user)) {
                principal.delegate();
            }
            if !principal.follow_account(now.as_ref()) {
                return Ok(false);
            }
            // Read again: a concurrent change may have updated the principal before the older record above overwrote
            // it.
            let again = user()?;
            let revision = |user: &Option<Account>| user.as_ref().map(|user| user.revision);
            if revision(&again) == revision(&now) {
                return Ok(true);
            }
            now = again;
        }
    }

    /// A user by name.
    ///
    /// # Errors
    /// If the directory cannot answer.
    pub fn user(&self, username: &str) -> Result<Option<Account>, DirectoryError> {
        self.directory.account(username)
    }

    /// The userid behind a user name. Any other name gets a prefix that no userid can have.
    pub fn person(&self, username: &str) -> String {
        self.user(username).ok().flatten().map_or_else(|| format!("/{username}"), |user| user.userid.to_string())
    }

    /// Writes what is only in memory to disk.
    pub fn flush(&self) {
        self.fast.flush();
    }
}

fn admit(user: &Account, login: &Login<'_>, revision: Revision) -> Principal {
    Principal::new(
        user.username.as_str(),
        user.userid.clone(),
        login.client_id,
        login.tag,
        revision,
        user.superuser,
        user.admin,
    )
    .with_account(user)
}

#[cfg(test)]
pub(crate) mod tests;
