//! The settings of ciqadamq-auth-http.

use std::time::Duration;

use ciqadamq_auth_http::{AuthHttpConfig, Method, SetupError, Urls};
use ciqadamq_secrets::parse_address;

use crate::values::{AUTH_HTTP_PLUGIN, Config, HttpMethod};

/// `None` if the plugin is off. A configuration without problems has all its URLs and its method.
pub fn auth_http(config: &Config) -> Option<AuthHttpConfig> {
    if !config.plugins.starts_own(AUTH_HTTP_PLUGIN) {
        return None;
    }
    let section = &config.auth_http;
    let url = |text: &Option<String>| parse_address(text.as_deref()?).ok();
    let mut settings = AuthHttpConfig::new(Urls {
        user: url(&section.user_path)?,
        vhost: url(&section.vhost_path)?,
        resource: url(&section.resource_path)?,
        topic: url(&section.topic_path)?,
    });
    settings.method = match section.http_method? {
        HttpMethod::Get => Method::Get,
        HttpMethod::Post => Method::Post,
    };
    settings.authorization.clone_from(&section.authorization);
    settings.ca_file.clone_from(&section.ca_file);
    settings.vhost.clone_from(&config.rabbitmq.default_vhost);
    settings.exchange.clone_from(&config.rabbitmq.mqtt_exchange);
    settings.sparkplug = config.rabbitmq.sparkplug;
    settings.timeout = Duration::from_secs(section.timeout_secs);
    settings.requests_max = section.max_requests;
    settings.cache_ttl = Duration::from_secs(section.cache_ttl_secs);
    settings.cache_entries_max = section.cache_entries;
    settings.login_cache_ttl = Duration::from_secs(section.login_cache_ttl_secs);
    Some(settings)
}

/// The key that the plugin cannot use, and why. It reads the CA file.
pub(crate) fn auth_http_problem(config: &Config) -> Option<(&'static str, String)> {
    let error = ciqadamq_auth_http::check(&auth_http(config)?).err()?;
    let key = match error {
        SetupError::CaFile { .. } => "auth_http.ca_file",
        SetupError::Authorization => "auth_http.authorization",
        _ => "auth_http.user_path",
    };
    Some((key, error.to_string()))
}
