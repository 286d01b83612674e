//! Routine operations that touch all sessions, each beside a chat: scrapes, a snapshot and a backup.

use std::fs;
use std::time::{Duration, Instant};

use anyhow::ensure;
use tokio::time::{MissedTickBehavior, interval, sleep};

use super::backend::{Backend, Message};
use super::chat::beside;
use super::results::Results;
use super::site::{MB, PATIENCE, Site};

const QUIET: Duration = Duration::from_secs(2);
const SCRAPES: u32 = 10;
const SCRAPE_GAP: Duration = Duration::from_millis(50);
/// With [`FILLER_GAP`], at most 16 MB a second. More would itself delay the chat, and pile up during the snapshot.
const FILLER_BYTES: usize = 64 * 1024;
const FILLER_GAP: Duration = Duration::from_millis(4);
const FILLERS_PER_SCRAPE: usize = 64;

/// The chat alone, for comparison.
pub async fn quiet(site: &Site, results: &mut Results) -> anyhow::Result<()> {
    results.enter("quiet");
    site.settle(Duration::from_millis(500), results).await?;
    beside(site, results, async |_| {
        sleep(QUIET).await;
        Ok(())
    })
    .await
}

/// Scrapes every node several times.
pub async fn scrape(site: &Site, results: &mut Results) -> anyhow::Result<()> {
    results.enter("scrape");
    beside(site, results, async |results| {
        let mut took = Duration::ZERO;
        for _ in 0..SCRAPES {
            let began = Instant::now();
            site.metrics().await?;
            took += began.elapsed();
            sleep(SCRAPE_GAP).await;
        }
        results.record("scrape_ms", (took / SCRAPES).as_secs_f64() * 1e3 / site.nodes() as f64)
    })
    .await
}

/// Makes every node take a snapshot.
pub async fn snapshot(site: &Site, results: &mut Results) -> anyhow::Result<()> {
    results.enter("snapshot");
    // A snapshot that is already running would be measured only in part.
    site.settle(Duration::from_millis(500), results).await?;
    with_peak(site, results, async |results| {
        let written_mb = write_until_snapshot(site, site.nodes(), results).await?;
        results.record("written_mb", written_mb)
    })
    .await
}

/// No command takes a snapshot, so this replaces one retained message until the log has grown enough on the first
/// `nodes`. Returns the megabytes written.
pub async fn write_until_snapshot(site: &Site, nodes: usize, results: &Results) -> anyhow::Result<f64> {
    let snapshots = async || site.metrics_of_first(nodes).await?.checkpoints();
    let before = snapshots().await?;
    let mut backend = Backend::connect(site.addr(0), &site.backend).await?;
    let filler = vec![b'f'; FILLER_BYTES];
    let message = Message { retain: true, ..Message::new("filler", &filler) };
    let began = Instant::now();
    let mut ticks = interval(FILLER_GAP);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut written_mb = 0.0;
    while snapshots().await?.iter().zip(&before).any(|(now, before)| now <= before) {
        ensure!(began.elapsed() < PATIENCE, "a node has taken no snapshot after {written_mb:.0} MB of messages");
        for _ in 0..FILLERS_PER_SCRAPE {
            ticks.tick().await;
            backend.publish(&message).await?;
        }
        written_mb += (FILLERS_PER_SCRAPE * FILLER_BYTES) as f64 / MB;
        results.status(format!("{written_mb:.0} MB written"));
    }
    backend.publish(&Message { payload: &[], ..message }).await?;
    Ok(written_mb)
}

/// Runs `ciqadamq backup` against the first node.
pub async fn backup(site: &Site, results: &mut Results) -> anyhow::Result<()> {
    results.enter("backup");
    with_peak(site, results, async |results| {
        let began = Instant::now();
        site.command(&["backup", "backup"]).await?;
        results.record("duration_s", began.elapsed().as_secs_f64())
    })
    .await?;
    results.record("file_mb", fs::metadata(site.file("backup"))?.len() as f64 / MB)?;
    Ok(fs::remove_file(site.file("backup"))?)
}

/// Runs `work` beside a chat, and records the memory before it and at its peak.
async fn with_peak(
    site: &Site,
    results: &mut Results,
    work: impl AsyncFnOnce(&mut Results) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    site.reset_peak()?;
    results.record("before_mb", site.resident_bytes()? / MB)?;
    beside(site, results, work).await?;
    results.record("peak_mb", site.peak_bytes()? / MB)
}
