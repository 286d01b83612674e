//! `cargo xtask perf storage`: what an absence, a lost disk and a purge cost in a large store on three nodes.
//!
//! Messages keep arriving throughout. The run fails if the node that lost its disk cannot deliver all of them in the end.

use std::cell::Cell;
use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::ensure;
use clap::value_parser;
use tokio::time::{interval, sleep};

use super::backend::{Backend, Message};
use super::chat::{Chat, beside};
use super::device::consume;
use super::ledger::{Ledger, join_group, resume_worker, wait_for_all};
use super::rehearsal::on_chat_site;
use super::results::Results;
use super::site::{MB, PATIENCE, Site};

/// The follower that fails. The chat and the load use the other nodes.
const VICTIM: usize = 2;
const KEPT: &str = "kept";
const PURGED: &str = "purged";
/// Of each twenty stored messages. Compaction rewrites a file only if more than half of it is garbage.
const PURGED_OF_TWENTY: usize = 11;
const STORED_BYTES: usize = 5000;
const LIVE_BYTES: usize = 600;
const WRITES_PER_SEC: u32 = 100;
const POLL: Duration = Duration::from_millis(500);
const RECEIVED: &str = "ciqadamq_sessions_received_bytes_total";
const ON_DISK: &str = "ciqadamq_session_store_disk_bytes";

/// The size of the store and of the load.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The broker's binary; `cargo xtask` builds and names it
    #[arg(long, env = "CIQADAMQ_BIN")]
    binary: PathBuf,
    /// Where the results go
    #[arg(long, default_value = ".")]
    out: PathBuf,
    /// Megabytes that each node stores
    #[arg(long, default_value_t = 5000, value_parser = value_parser!(u16).range(1..=6000))]
    stored_mb: u16,
    /// Messages a second that arrive meanwhile, rounded down to hundreds
    #[arg(long, default_value_t = 1000, value_parser = value_parser!(u32).range(100..))]
    rate: u32,
    /// Seconds for which the follower is down
    #[arg(long, default_value_t = 30)]
    away_secs: u64,
}

/// Numbers the messages that must survive.
struct Writer {
    backend: Backend,
    kept: usize,
}

/// Runs the benchmark, and writes `perf-storage.csv`.
pub async fn run(args: &Args) -> anyhow::Result<()> {
    let work = async |site: &mut Site, results: &mut Results| measure(args, site, results).await;
    on_chat_site("perf-storage", &args.binary, &args.out, 1, work).await
}

async fn measure(args: &Args, site: &mut Site, results: &mut Results) -> anyhow::Result<()> {
    let mut writer = fill(args, site, results).await?;
    if site.broker.leader().await? == VICTIM {
        site.broker.kill(VICTIM)?;
        // This returns under a new leader.
        writer.queue_kept(LIVE_BYTES).await?;
        writer.backend.flush().await?;
        site.broker.restart(VICTIM).await?;
    }
    site.settle(POLL, results).await?;
    let is_done = Cell::new(false);
    let away = Duration::from_secs(args.away_secs);
    let events = async {
        absence(site, away, results).await?;
        lost_disk(site, results).await?;
        purge(site, away / 3, results).await?;
        is_done.set(true);
        anyhow::Ok(())
    };
    tokio::try_join!(events, writer.write_until(&is_done, args.rate))?;
    drain(site, writer.kept, results).await
}

async fn fill(args: &Args, site: &Site, results: &mut Results) -> anyhow::Result<Writer> {
    results.enter("fill");
    for group in [KEPT, PURGED] {
        drop(join_group(site, group, group).await?);
    }
    let mut writer = Writer { backend: Backend::connect(site.addr(0), &site.backend).await?, kept: 0 };
    let count = (f64::from(args.stored_mb) * MB) as usize / STORED_BYTES;
    let began = Instant::now();
    for number in 0..count {
        results.count(number, count, "messages");
        if number % 20 < PURGED_OF_TWENTY {
            writer.backend.queue(&Message::new(PURGED, &[b'p'; STORED_BYTES])).await?;
        } else {
            writer.queue_kept(STORED_BYTES).await?;
        }
    }
    writer.backend.flush().await?;
    results.record("duration_s", began.elapsed().as_secs_f64())?;
    Ok(writer)
}

/// The follower has missed what the other follower has received in the same time.
async fn absence(site: &mut Site, away: Duration, results: &mut Results) -> anyhow::Result<()> {
    results.enter("absence");
    let witness = usize::from(site.broker.leader().await? == 0);
    let before = site.metrics().await?.values(RECEIVED)?;
    let chat = Chat::start(site, [0, 1]).await?;
    site.broker.kill(VICTIM)?;
    sleep(away).await;
    let began = Instant::now();
    site.broker.restart(VICTIM).await?;
    results.record("restart_s", began.elapsed().as_secs_f64())?;
    let after = site.metrics().await?.values(RECEIVED)?;
    results.record("missed_mb", (after[witness] - before[witness]) / MB)?;
    results.record("received_mb", after[VICTIM] / MB)?;
    chat.finish(results).await
}

/// Follows the manual's steps for a lost disk.
async fn lost_disk(site: &mut Site, results: &mut Results) -> anyhow::Result<()> {
    results.enter("lost_disk");
    let id = (VICTIM + 1).to_string();
    site.broker.kill(VICTIM)?;
    fs::remove_dir_all(site.broker.node_dir(VICTIM).join("data"))?;
    let logged = site.broker.log(VICTIM).len();
    let terms = site.metrics_of_first(VICTIM).await?.terms()?;
    let chat = Chat::start(site, [0, 1]).await?;
    let began = Instant::now();
    site.broker.start_again(VICTIM)?;
    site.command(&["cluster", "remove", &id]).await?;
    while site.broker.apis[VICTIM].request("GET /ready", "").await.is_err() {
        ensure!(began.elapsed() < PATIENCE, "the empty node does not open its API");
        sleep(POLL).await;
    }
    site.command(&["cluster", "add", &id, &format!("http://{}", site.broker.apis[VICTIM].addr)]).await?;
    site.broker.wait_until_ready(VICTIM).await?;
    results.record("join_s", began.elapsed().as_secs_f64())?;
    let metrics = site.metrics().await?;
    results.record("stored_mb", metrics.max("ciqadamq_session_store_bytes")? / MB)?;
    results.record("received_mb", metrics.values(RECEIVED)?[VICTIM] / MB)?;
    let installs = site.broker.log(VICTIM)[logged..].matches("installed a snapshot of the sessions").count();
    results.record("snapshots", installs as f64)?;
    results.record("elections", metrics.terms()? - terms)?;
    chat.finish(results).await
}

/// It lasts until the nodes have freed no disk space for `calm`.
async fn purge(site: &Site, calm: Duration, results: &mut Results) -> anyhow::Result<()> {
    results.enter("purge");
    results.record("disk_before_mb", site.disk_bytes()? / MB)?;
    beside(site, results, async |results| {
        let began = Instant::now();
        let route = format!("DELETE /api/v1/groups/{PURGED}%2F{PURGED}/messages");
        let status = site.broker.apis[0].request(&route, "").await?.status;
        ensure!(status == 200, "{route} returned status {status}");
        let mut least = f64::MAX;
        let mut shrunk = Instant::now();
        while shrunk.elapsed() < calm {
            sleep(POLL).await;
            let bytes = site.metrics().await?.sum(ON_DISK)?;
            if bytes < least {
                least = bytes;
                shrunk = Instant::now();
            }
        }
        results.record("compaction_s", (shrunk - began).as_secs_f64())
    })
    .await?;
    results.record("disk_after_mb", site.disk_bytes()? / MB)
}

async fn drain(site: &Site, count: usize, results: &mut Results) -> anyhow::Result<()> {
    results.enter("drain");
    let ledger = Ledger::new(count);
    let handle = |payload: &[u8]| ledger.add(str::from_utf8(payload.trim_ascii_end())?);
    tokio::select! {
        outcome = consume(resume_worker(site, KEPT).await?, handle) => outcome?,
        outcome = wait_for_all(|| ledger.missing(), results) => outcome?,
    }
    results.record("arrived", (count - ledger.missing()) as f64)
}

impl Writer {
    async fn queue_kept(&mut self, bytes: usize) -> anyhow::Result<()> {
        let mut payload = self.kept.to_string().into_bytes();
        payload.resize(bytes, b' ');
        self.kept += 1;
        self.backend.queue(&Message::new(KEPT, &payload)).await
    }

    async fn write_until(&mut self, is_done: &Cell<bool>, rate: u32) -> anyhow::Result<()> {
        let mut ticks = interval(Duration::from_secs(1) / WRITES_PER_SEC);
        while !is_done.get() {
            ticks.tick().await;
            for _ in 0..rate / WRITES_PER_SEC {
                self.queue_kept(LIVE_BYTES).await?;
            }
            self.backend.write().await?;
        }
        self.backend.flush().await
    }
}
