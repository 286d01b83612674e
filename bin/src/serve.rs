//! Starts the broker, runs it, and drains it.

use std::time::Duration;

use ciqadamq_cli::{Global, TestSite};
use ciqadamq_config::Config;
use tracing::info;

use crate::restart::lost::{Lost, lost};
use crate::{listeners, reload, signals, start};

/// Why the broker ended.
#[derive(Debug)]
pub enum End {
    /// A signal asked for it.
    Asked,
    /// The process must restart, for this reason.
    Restart(String),
}

/// Runs the broker until a signal asks for a drain, or the cluster requires a restart.
pub async fn serve(global: &Global, config: Config, test_site: Option<&TestSite>) -> anyhow::Result<End> {
    let delay = Duration::from_secs(config.shutdown_delay_secs.into());
    let mut shutdown = signals::listen(delay)?;
    // A node may wait for its cluster for a long time.
    let running = tokio::select! {
        running = start::start(&config) => running,
        () = shutdown.requested() => return Ok(End::Asked),
    };
    let running = match running {
        Ok(running) => running,
        Err(error) => {
            let restart = error.downcast().map(|Lost(why)| End::Restart(why));
            return restart.map_err(|error| start::data_directory::explain(&config, error));
        }
    };
    if let Some(Err(error)) = test_site.map(|site| site.announce(&running.listeners)) {
        running.drain().await?;
        return Err(error);
    }
    if !running.health.awaits_restore() {
        info!("ready");
    }
    let drain_due = async {
        shutdown.requested().await;
        if !delay.is_zero() {
            running.announce_stop();
            info!(delay_secs = delay.as_secs(), "serving until the shutdown delay ends");
            shutdown.due().await;
        }
    };
    let end = tokio::select! {
        () = drain_due => End::Asked,
        never = reload::run(&signals::RELOAD, global, &config, &running) => match never {},
        Lost(why) = lost(running.cluster.as_ref()) => End::Restart(why),
    };
    listeners::forget(&config);
    running.drain().await?;
    Ok(end)
}
