//! The plugin's settings. The launcher validates their ranges.

use std::path::PathBuf;
use std::time::Duration;

use ciqadamq_core::{MQTT_EXCHANGE, Secret};
use reqwest::Url;

/// Where the service is, and the limits on asking it.
#[derive(Debug, Clone)]
pub struct AuthHttpConfig {
    /// The service's endpoints.
    pub urls: Urls,
    /// How a request carries its fields.
    pub method: Method,
    /// The value of the `Authorization` header of every request.
    pub authorization: Option<Secret>,
    /// A PEM file with the only authorities that HTTPS trusts. `None` trusts the system's.
    pub ca_file: Option<PathBuf>,
    /// The virtual host that requests name.
    pub vhost: String,
    /// The exchange that requests name for MQTT topics.
    pub exchange: String,
    /// The timeout of one request. Before it is sent, a request may wait equally long for `requests_max` to allow it.
    pub timeout: Duration,
    /// Concurrent requests for logins. As many again are allowed for permissions.
    pub requests_max: usize,
    /// How long a connection may rely on a permission that the service has allowed. Zero turns the cache off.
    pub cache_ttl: Duration,
    /// The most cached permissions, for all connections together. A full cache evicts the least recently used entry.
    pub cache_entries_max: u64,
    /// How long an allowed login may be repeated without asking the service. Zero turns this cache off. The cache has
    /// up to `cache_entries_max` entries of its own, two for each login.
    pub login_cache_ttl: Duration,
    /// Whether the routing key of a Sparkplug topic starts like `spBv1___0`.
    pub sparkplug: bool,
}

/// The four endpoints of the protocol. None may have a query.
#[derive(Debug, Clone)]
pub struct Urls {
    /// Checks a password.
    pub user: Url,
    /// Checks access to the virtual host.
    pub vhost: Url,
    /// Checks the use of a queue or an exchange.
    pub resource: Url,
    /// Checks a routing key or a binding key.
    pub topic: Url,
}

/// The HTTP method of the requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Method {
    /// The fields are the URL's query.
    Get,
    /// The fields are a form in the body.
    Post,
}

impl AuthHttpConfig {
    /// The default settings for a service at these URLs.
    pub fn new(urls: Urls) -> Self {
        Self {
            urls,
            method: Method::Get,
            authorization: None,
            ca_file: None,
            vhost: "/".into(),
            exchange: MQTT_EXCHANGE.into(),
            timeout: Duration::from_secs(5),
            requests_max: 64,
            cache_ttl: Duration::from_secs(60),
            cache_entries_max: 100_000,
            login_cache_ttl: Duration::ZERO,
            sparkplug: false,
        }
    }
}
