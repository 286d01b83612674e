//! The settings of the HTTP groups.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::time::Duration;

use anyhow::Context as _;
use ciqadamq_broker::QueueLimits;
use ciqadamq_core::Secret;
use ciqadamq_http_groups::{Backend, Settings};
use ciqadamq_os::pem::read_authorities;
use ciqadamq_secrets::headers::ConfiguredHeaders;

use crate::values::{Config, HTTP_GROUPS, HttpGroup};

/// The backend of each group, with its CA file read.
pub fn http_backends(config: &Config) -> anyhow::Result<Vec<Backend>> {
    let backend = |(name, group): (&String, &HttpGroup)| {
        Backend::new(settings(name, group)).with_context(|| format!("{HTTP_GROUPS}.{name}"))
    };
    config.http_groups.iter().map(backend).collect()
}

/// The name of each group, with the secret that the file or the environment gives it.
pub(super) fn webhook_secrets(config: &Config) -> BTreeMap<String, Option<Secret>> {
    config.http_groups.iter().map(|(name, group)| (name.clone(), group.secret.clone())).collect()
}

/// The name of each group, with its key `headers` or its variable.
pub fn webhook_headers(config: &Config) -> BTreeMap<String, ConfiguredHeaders> {
    config.http_groups.iter().map(|(name, group)| (name.clone(), group.headers.clone())).collect()
}

/// The CA files that cannot be used.
pub(crate) fn http_group_problems(config: &Config) -> impl Iterator<Item = (&'static str, String)> {
    config.http_groups.iter().filter_map(|(name, group)| {
        let path = group.ca_file.as_ref()?;
        let reason = read_authorities(path).err()?;
        Some((HTTP_GROUPS, format!("`{name}`: `ca_file`: `{}`: {reason}", path.display())))
    })
}

fn settings(name: &str, group: &HttpGroup) -> Settings {
    Settings {
        name: name.into(),
        filters: group.filters.clone(),
        url: group.url.expose(),
        headers: group.headers.clone(),
        ca_file: group.ca_file.clone(),
        has_batches: group.batches != Some(false),
        requests_max: group.max_requests,
        event_requests_max: group.max_event_requests,
        timeout: Duration::from_secs(group.timeout_secs),
        is_ordered: group.ordered,
        park_after_secs: group.park_after_secs,
        limits: QueueLimits { is_durable: group.durable, messages_max: NonZeroU64::new(group.max_messages) },
    }
}
