//! Applies a changed configuration at SIGHUP.

use std::convert::Infallible;

use anyhow::anyhow;
use ciqadamq_cli::Global;
use ciqadamq_config::reload::always_applies;
use ciqadamq_config::{Config, changed_keys, load, quotas, settings};
use ciqadamq_core::Condition;
use prometheus::{IntGauge, Registry};
use tokio::sync::Notify;
use tokio::task::spawn_blocking;
use tracing::{error, info, warn};

use crate::drain::Running;

/// The condition of `/ready` that exists while the last reload has failed.
const CONDITION: &str = "reload";

/// Registers the gauge that shows whether the last reload failed.
pub fn failure_gauge(registry: &Registry) -> prometheus::Result<IntGauge> {
    let gauge = IntGauge::new("ciqadamq_config_reload_failed", "1 if the last reload of the configuration failed")?;
    registry.register(Box::new(gauge.clone()))?;
    Ok(gauge)
}

/// Reloads at each request, until it is cancelled. `started` is the configuration that the process began with.
pub async fn run(requests: &Notify, global: &Global, started: &Config, running: &Running) -> Infallible {
    loop {
        requests.notified().await;
        if let Err(error) = reload(global.clone(), started, running).await {
            report(running, Some("the last reload failed, and the previous configuration stays in use"));
            error!(error = format!("{error:#}"), "configuration not reloaded; the previous one stays in use");
        }
    }
}

async fn reload(global: Global, started: &Config, running: &Running) -> anyhow::Result<()> {
    let config =
        spawn_blocking(move || load(&global.overrides())).await?.map_err(|problems| anyhow!("{problems}"))?.config;
    let rules = settings::access_rules(&config)?;
    let with_quotas = quotas::reloaded(started, &config)?;
    ciqadamq_logging::set_filter(&config.log.0)?;
    let mut changed = changed_keys(started, &config);
    let fanout_prefixes = settings::policy(&config).fanout_prefixes;
    let certificates = running.certificates.clone();
    let tls = spawn_blocking(move || certificates.reload(&config)).await?;
    running.log.change_policies(|policies| {
        policies.policy.fanout_prefixes = fanout_prefixes;
        policies.accounts = settings::account_policy(&with_quotas);
        policies.delivery.delayed_per_user = with_quotas.limits.delayed_per_user;
    });
    running.connections.reload(settings::broker(&with_quotas));
    if running.rules.replace(&rules) {
        running.connections.remove_forbidden_subscriptions().await;
    }
    changed.retain(|key| !always_applies(key) && !tls.keys.contains(key));
    if !changed.is_empty() {
        warn!(keys = changed.join(", "), "changed keys need a restart");
    }
    report(
        running,
        tls.has_failed.then_some("the last reload refused a certificate, and the previous one stays in use"),
    );
    info!("configuration reloaded");
    Ok(())
}

/// `/ready` needs no token, so `failure` must not quote the configuration.
fn report(running: &Running, failure: Option<&str>) {
    running.reload_failed.set(failure.is_some().into());
    match failure {
        Some(failure) => running.health.set(CONDITION, Condition::Degraded(failure.into())),
        None => running.health.remove(CONDITION),
    }
}
