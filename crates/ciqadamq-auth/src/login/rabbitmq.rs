//! RabbitMQ's rules for logins: `vhost:user` names, access to the virtual host, and management API logins.

use std::net::IpAddr;
use std::sync::Arc;

use async_trait::async_trait;
use ciqadamq_core::{
    Account, HashError, LOGIN_PASSWORD_BYTES_MAX, PasswordHash, PasswordHashing as _, PasswordLogins, Secret,
    UserChange, UserDirectory, UserObserver, Username,
};
use prometheus::Registry;
use tokio::sync::Notify;

use super::{Judge, Login, Refusal};
use crate::config::AuthConfig;
use crate::metrics::AuthMetrics;
use crate::pool::HashPool;

impl Judge {
    /// Splits `vhost:user` in compatibility mode. Names of native users and of other plugins' users may contain colons.
    pub(crate) fn split_vhost<'a>(&self, name: &'a str) -> Result<(Option<&'a str>, &'a str), Refusal> {
        let Some((vhost, username)) = self.options.rabbitmq_vhost.as_ref().and_then(|_| name.rsplit_once(':')) else {
            return Ok((None, name));
        };
        let user = |name| self.user(name).map_err(|_| Refusal::DirectoryUnavailable);
        let is_native = user(name)?.is_some_and(|user| user.is_native());
        // An external name such as `f:1:bo` may end like a built-in user's. Only a real virtual host makes it that user's.
        let has_external_names = self.defers_unknown || self.options.token_verifier.is_some();
        let is_meant = |user: Account| {
            !has_external_names
                || self.options.rabbitmq_vhost.as_deref() == Some(vhost)
                || user.profile().is_some_and(|profile| profile.vhost == vhost)
        };
        let is_split = !is_native && (self.options.service.is_some() || user(username)?.is_some_and(is_meant));
        Ok(if is_split { (Some(vhost), username) } else { (None, name) })
    }

    /// Whether a user may connect to the virtual host that it named, or else to the default one.
    pub(super) fn may_enter(&self, user: &Account, vhost: Option<&str>, login: &Login<'_>) -> bool {
        let default = self.options.rabbitmq_vhost.as_deref();
        let is_default = vhost.is_none() || vhost == default;
        let Some(profile) = user.profile() else { return is_default };
        // The service is asked only about the default virtual host.
        let has_access =
            if self.backends().delegates_permissions(user) { is_default } else { profile.resources.is_some() };
        // An operator who names `guest` as the anonymous user means it for other machines too.
        let is_anonymous = self.stand_in_for(login).is_some();
        has_access
            && vhost.or(default).is_none_or(|vhost| vhost == profile.vhost)
            && (is_anonymous || self.options.loopback_users.accepts_login(user.username.as_str(), login.address))
    }

    /// Whether the name of a login may be used only from loopback, and this is another address.
    pub(super) fn is_too_remote(&self, login: &Login<'_>) -> bool {
        let split = self.split_vhost(login.username.unwrap_or_default());
        split.is_ok_and(|(_, username)| self.options.loopback_users.excludes(username, login.address))
    }
}

/// Checks the passwords of HTTP requests. It throttles like MQTT logins but counts separately, so that failures on the
/// public MQTT port cannot lock an administrator out.
pub struct HttpLogins(Judge);

impl HttpLogins {
    /// Hashes one password, so that unknown users take as long as known ones.
    pub async fn new(
        config: &AuthConfig,
        directory: Arc<dyn UserDirectory>,
        pool: Arc<HashPool>,
    ) -> rmqtt::Result<Arc<Self>> {
        // The verifier database and the login metrics belong to MQTT.
        let config = AuthConfig { pepper: None, ..config.clone() };
        let metrics = Arc::new(AuthMetrics::new(&Registry::new())?);
        let logins = Arc::new(Self(Judge::new(&config, directory.clone(), None, pool, metrics).await?));
        directory.observe(logins.clone());
        Ok(logins)
    }
}

#[async_trait]
impl PasswordLogins for HttpLogins {
    async fn log_in(&self, username: &str, password: &Secret, address: IpAddr) -> Result<Option<Account>, HashError> {
        if Username::new(username).is_err() || password.is_empty() || password.len() > LOGIN_PASSWORD_BYTES_MAX {
            return Ok(None);
        }
        let login = Login {
            username: Some(username),
            password: None,
            client_id: "",
            is_amqp: false,
            address: Some(address),
            will: None,
            user_properties: 0,
            tag: 0,
            gone: &Notify::new(),
            detail: Default::default(),
        };
        let decide = async || {
            let (_, user) = self.0.look_up(username).await?;
            let user = self.0.authenticate(username, user, password, &login).await?;
            if user.disabled { Err(Refusal::Disabled) } else { Ok(user) }
        };
        let seen = self.0.revision();
        let mut decision = decide().await;
        if decision.as_ref().is_err_and(|refusal| refusal.may_be_outdated())
            && self.0.has_changed_since(username, seen).await.map_err(|_| HashError::Busy)?
        {
            decision = decide().await;
        }
        match decision {
            Ok(user) => Ok(Some(user)),
            Err(Refusal::Busy | Refusal::DirectoryUnavailable) => Err(HashError::Busy),
            Err(_) => Ok(None),
        }
    }

    async fn matches(&self, stored: &PasswordHash, password: &Secret) -> Result<bool, HashError> {
        self.0.pool.is_hash_of(stored, password).await
    }
}

impl UserObserver for HttpLogins {
    fn user_changed(&self, change: &UserChange) {
        self.0.forget(change.username.as_str(), None);
    }
}
