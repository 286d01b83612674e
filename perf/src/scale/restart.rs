//! The time that a killed node needs to serve again.

use std::time::{Duration, Instant};

use tokio::time::sleep;

use super::backend::{Backend, Message};
use super::pauses::write_until_snapshot;
use super::results::Results;
use super::site::{MB, Site};

/// Longer than an election, and than a follower waits before it purges its log.
const CLUSTER_SETTLES: Duration = Duration::from_secs(4);

/// Kills the last node, and records as `figure` the time from its new start until it has stored a message.
pub async fn measure(site: &mut Site, figure: &'static str, results: &mut Results) -> anyhow::Result<()> {
    results.enter("restart");
    let node = site.nodes() - 1;
    site.broker.kill(node)?;
    restart(site, node, figure, results).await
}

/// Kills the last node of a cluster, and starts it when the others have purged the entries that it lacks.
pub async fn catch_up(site: &mut Site, results: &mut Results) -> anyhow::Result<()> {
    results.enter("catch_up");
    let node = site.nodes() - 1;
    site.settle(Duration::from_millis(500), results).await?;
    results.record("before_mb", site.resident_bytes()? / MB)?;
    site.reset_peak()?;
    site.broker.kill(node)?;
    sleep(CLUSTER_SETTLES).await;
    write_until_snapshot(site, node, results).await?;
    sleep(CLUSTER_SETTLES).await;
    restart(site, node, "duration_s", results).await?;
    results.record("peak_mb", site.peak_bytes()? / MB)
}

async fn restart(site: &mut Site, node: usize, figure: &'static str, results: &mut Results) -> anyhow::Result<()> {
    let began = Instant::now();
    site.broker.restart(node).await?;
    let mut backend = Backend::connect(site.addr(node), &site.backend).await?;
    backend.publish(&Message { retain: true, ..Message::new("marker", b"m") }).await?;
    results.record(figure, began.elapsed().as_secs_f64())
}
