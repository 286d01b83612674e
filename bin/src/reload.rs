//! Applies a changed configuration at SIGHUP.

use std::convert::Infallible;
use std::time::Duration;

use anyhow::anyhow;
use ciqadamq_cli::Global;
use ciqadamq_config::reload::{self, applies};
use ciqadamq_config::{Config, SharedSettings, changed_keys, load, settings};
use ciqadamq_core::Condition;
use ciqadamq_metric_table as table;
use prometheus::{IntGauge, Registry};
use tokio::sync::Notify;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tracing::{error, info, warn};

use crate::drain::Running;

/// The condition of `/ready` that exists while the last reload has failed.
const CONDITION: &str = "reload";
/// The condition that exists while the file differs from the running node in keys that only a restart applies.
const RESTART_CONDITION: &str = "restart";
const REPAIR_POLL: Duration = Duration::from_secs(1);

/// The result of a reload.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Applied,
    /// Everything else is applied.
    CertificateRefused,
    Failed,
}

/// Registers the gauge that shows whether the last reload failed.
pub fn failure_gauge(registry: &Registry) -> prometheus::Result<IntGauge> {
    table::CONFIG_RELOAD_FAILED.register(registry)
}

/// Reloads at each request, until it is cancelled. `started` is the configuration that the process began with.
pub async fn run(requests: &Notify, global: &Global, started: &Config, running: &Running) -> Infallible {
    let mut outcome = Outcome::Applied;
    let mut in_force = started.clone();
    compare_with_other_nodes(&in_force, running);
    loop {
        tokio::select! {
            () = requests.notified() => {}
            () = clear_when_repaired(running), if outcome == Outcome::CertificateRefused => requests.notified().await,
        }
        outcome = reload(global.clone(), started, &mut in_force, running).await.unwrap_or_else(|error| {
            report(running, Outcome::Failed);
            error!(error = format!("{error:#}"), "configuration not reloaded; the previous one stays in use");
            Outcome::Failed
        });
    }
}

/// Ends the report of a refused certificate. The node loads repaired files by itself, without a further reload.
async fn clear_when_repaired(running: &Running) {
    loop {
        sleep(REPAIR_POLL).await;
        let certificates = running.certificates.clone();
        if let Ok(false) = spawn_blocking(move || certificates.has_refused_files()).await {
            return report(running, Outcome::Applied);
        }
    }
}

async fn reload(global: Global, started: &Config, in_force: &mut Config, running: &Running) -> anyhow::Result<Outcome> {
    let config =
        spawn_blocking(move || load(&global.overrides())).await?.map_err(|problems| anyhow!("{problems}"))?.config;
    let rules = settings::access_rules(&config)?;
    let for_backends = config.clone();
    let backends = spawn_blocking(move || settings::http_backends(&for_backends)).await??;
    let headers = settings::webhook_headers(&config);
    let next = reload::in_force(in_force, &config)?;
    ciqadamq_logging::set_filter(&config.log.0)?;
    let mut changed = changed_keys(started, &config);
    changed.retain(|key| !applies(key, started, &config));
    let fanout_prefixes = settings::cluster_settings(&config).fanout_prefixes;
    let certificates = running.certificates.clone();
    let tls = spawn_blocking(move || certificates.reload(&config)).await?;
    *in_force = next;
    let reloaded = settings::cluster_settings(in_force);
    running.log.change_settings(|settings| {
        settings.fanout_prefixes = fanout_prefixes;
        settings.account_bytes = reloaded.account_bytes;
        settings.input_messages = reloaded.input_messages;
        settings.input_bytes = reloaded.input_bytes;
        settings.quorum_delivery_limit = reloaded.quorum_delivery_limit;
        settings.delayed_per_user = reloaded.delayed_per_user;
    });
    running.connections.reload(settings::broker(in_force));
    running.backup_age.set_max_age(in_force.backup_max_age_secs);
    running.secrets.follow_webhook_headers(&headers).await;
    running.http_groups.reload(backends);
    if running.rules.replace(&rules) {
        running.connections.forget_denied_publishes();
        running.connections.remove_forbidden_subscriptions().await;
    }
    compare_with_other_nodes(in_force, running);
    changed.retain(|key| !tls.keys.contains(key));
    report_waiting_keys(running, &changed);
    let outcome = if tls.has_failed { Outcome::CertificateRefused } else { Outcome::Applied };
    report(running, outcome);
    info!("configuration reloaded");
    Ok(outcome)
}

/// Hands the settings to the comparison. The fingerprints follow the nodes' token, which may rotate.
fn compare_with_other_nodes(in_force: &Config, running: &Running) {
    if in_force.cluster.enabled {
        let shared = SharedSettings::of(in_force);
        let tokens = settings::credentials(&running.secrets);
        let config = in_force.clone();
        let secrets = running.secrets.clone();
        running.connections.compare_settings(move || {
            tokens().first().map(|token| shared.with_secret_files(&config, &secrets).fingerprints(token))
        });
    }
}

/// The report has only the names of the keys, which are the same on every site. It shows none of their values.
fn report_waiting_keys(running: &Running, keys: &[&'static str]) {
    if keys.is_empty() {
        return running.health.remove(RESTART_CONDITION);
    }
    let keys = keys.join(", ");
    running.health.set(RESTART_CONDITION, Condition::Degraded(format!("these changed keys need a restart: {keys}")));
    warn!(keys, "changed keys need a restart");
}

/// `/ready` needs no token, so the report must not quote the configuration.
fn report(running: &Running, outcome: Outcome) {
    let failure = match outcome {
        Outcome::Applied => None,
        Outcome::CertificateRefused => Some("the last reload refused a certificate, and the previous one stays in use"),
        Outcome::Failed => Some("the last reload failed, and the previous configuration stays in use"),
    };
    running.reload_failed.set(failure.is_some().into());
    match failure {
        Some(failure) => running.health.set(CONDITION, Condition::Degraded(failure.into())),
        None => running.health.remove(CONDITION),
    }
}
