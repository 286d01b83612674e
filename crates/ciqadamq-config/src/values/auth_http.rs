//! `[auth_http]`: the service that ciqadamq-auth-http asks, and what that plugin needs.

use std::net::IpAddr;
use std::path::PathBuf;

use ciqadamq_core::{AuthBackends, Secret};
use ciqadamq_secrets::parse_address;

use super::checks::OTHER_AUTHENTICATION;
use super::model::Config;
use super::problem::Place;
use super::read::Reading;

/// The only plugin of ours that is off by default.
pub(crate) const AUTH_HTTP_PLUGIN: &str = "ciqadamq-auth-http";

const METHOD: &str = "auth_http.http_method";
const METHOD_CHOICE: &str = "set it to \"post\" if the service accepts a form; \"get\", which is RabbitMQ's default, puts \
    each password into a URL, where an access log can record it";

/// `[auth_http]`
#[derive(Debug, Clone)]
pub struct AuthHttp {
    /// The URL that checks passwords.
    pub user_path: Option<String>,
    /// The URL that checks access to the virtual host.
    pub vhost_path: Option<String>,
    /// The URL that checks queues and exchanges.
    pub resource_path: Option<String>,
    /// The URL that checks topics.
    pub topic_path: Option<String>,
    /// How a request carries its fields. The plugin requires it, because only the service knows what it accepts.
    pub http_method: Option<HttpMethod>,
    /// The value of the `Authorization` header.
    pub authorization: Option<Secret>,
    /// The only authorities that HTTPS trusts, in PEM format.
    pub ca_file: Option<PathBuf>,
    /// The longest time for one request. Seconds.
    pub timeout_secs: u64,
    /// Concurrent requests for logins, and as many for permissions.
    pub max_requests: usize,
    /// How long an allowed permission is cached. Seconds; 0 = not at all.
    pub cache_ttl_secs: u64,
    /// Cached permissions of all connections.
    pub cache_entries: u64,
    /// How long an allowed login is cached. Seconds; 0 = not at all.
    pub login_cache_ttl_secs: u64,
    /// Which checks the service makes.
    pub backends: AuthBackends,
}

/// `auth_http.http_method`
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HttpMethod {
    /// The fields are in the URL.
    Get,
    /// The fields are in the body.
    Post,
}

impl Default for AuthHttp {
    fn default() -> Self {
        Self {
            user_path: None,
            vhost_path: None,
            resource_path: None,
            topic_path: None,
            http_method: None,
            authorization: None,
            ca_file: None,
            timeout_secs: 5,
            max_requests: 64,
            cache_ttl_secs: 60,
            cache_entries: 100_000,
            login_cache_ttl_secs: 0,
            backends: AuthBackends::default(),
        }
    }
}

impl AuthHttp {
    fn urls(&self) -> [(&'static str, Option<&str>); 4] {
        [
            ("auth_http.user_path", self.user_path.as_deref()),
            ("auth_http.vhost_path", self.vhost_path.as_deref()),
            ("auth_http.resource_path", self.resource_path.as_deref()),
            ("auth_http.topic_path", self.topic_path.as_deref()),
        ]
    }
}

pub(super) fn check(reading: &mut Reading) {
    let config = &reading.config;
    if !config.plugins.starts_own(AUTH_HTTP_PLUGIN) {
        if config.auth_http.backends != AuthBackends::default() {
            let text =
                format!("needs `{AUTH_HTTP_PLUGIN}` in plugins.enable, or imported users would bypass the service");
            reading.complain("auth_http.backends", text);
        }
        return;
    }
    let mut found = Vec::new();
    let urls = config.auth_http.urls().map(|(key, url)| (key, url.is_some(), "set it to the service's URL"));
    let method = (METHOD, config.auth_http.http_method.is_some(), METHOD_CHOICE);
    for (key, is_set, remedy) in urls.into_iter().chain([method]) {
        // An invalid value has been reported already.
        let is_reported = reading.problems.iter().any(|problem| problem.key == key);
        if !is_set && !is_reported {
            let place = if reading.place(key) == Place::Default { "plugins.enable" } else { key };
            found.push((place, format!("`{AUTH_HTTP_PLUGIN}` needs {key}; {remedy}")));
        }
    }
    if !config.acl.enabled {
        found.push(("acl.enabled", format!("must be true, or `{AUTH_HTTP_PLUGIN}` would check no permission")));
    }
    if config.auth.disabled {
        found.push(("auth.disabled", format!("must be false, or `{AUTH_HTTP_PLUGIN}` would check no login")));
    }
    for other in OTHER_AUTHENTICATION.iter().filter(|other| config.plugins.starts(other, false)) {
        let text = format!("`{AUTH_HTTP_PLUGIN}` and `{other}` both decide on unknown names; disable one of them");
        found.push(("plugins.enable", text));
    }
    for (key, text) in found {
        reading.complain(key, text);
    }
}

pub(super) fn warning(config: &Config) -> Option<String> {
    let url = config.auth_http.user_path.as_deref()?;
    if !config.plugins.starts_own(AUTH_HTTP_PLUGIN) {
        return Some(format!("[auth_http] has no effect until `{AUTH_HTTP_PLUGIN}` is in plugins.enable"));
    }
    is_unencrypted(url).then(|| "auth_http.user_path: passwords cross the network unencrypted; use https".into())
}

/// Warns if no user is trusted, because the broker cannot tell a backend from a device if another plugin decides on
/// both.
pub(super) fn unnamed_backend(config: &Config) -> Option<String> {
    let mut plugins = OTHER_AUTHENTICATION.iter().chain([&AUTH_HTTP_PLUGIN]);
    let plugin = plugins.find(|plugin| config.plugins.starts(plugin, false))?;
    let has_amqp = config.rabbitmq.amqp_listeners().next().is_some();
    (has_amqp && config.limits.trusted_users.is_empty()).then(|| {
        format!(
            "limits.trusted_users is empty, so an AMQP backend that logs in through `{plugin}` has a device's quotas; \
             add its user name"
        )
    })
}

/// Whether a request to this URL leaves the machine without TLS.
pub(crate) fn is_unencrypted(url: &str) -> bool {
    parse_address(url).is_ok_and(|url| {
        let host = url.host_str().unwrap_or_default();
        let is_loopback = host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
        url.scheme() == "http" && host != "localhost" && !is_loopback
    })
}
