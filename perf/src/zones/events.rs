//! Stops or kills one node of a loaded cluster, and starts it again.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use tokio::time::{sleep, sleep_until};

use super::audience::{Audience, LATECOMER};
use super::publisher::{BURST_BYTES, Publisher};
use super::runs::{Event, Measure, Run};
use super::watch::{Plan, observe};
use crate::broker::Broker;
use crate::metrics::Metrics;

const MB: usize = 1_000_000;
/// The time that the load runs before the signal, and after the node's exit or start.
const MARGIN: Duration = Duration::from_millis(500);
/// The load runs at least this long after the signal, so that it meets the timeouts of leases and elections.
const AFTERMATH: Duration = Duration::from_secs(2);
/// Each run adds its traffic to a filled log, so a cluster serves only this many.
const RUNS_PER_FILL: usize = 10;

/// The setting that keeps our broker's log short for 0, and otherwise prevents checkpoints under load.
pub fn checkpoint_setting(log_mb: u16) -> String {
    let size = if log_mb == 0 { "1MB" } else { "16GB" };
    format!("checkpoint_bytes = \"{size}\"\n")
}

/// A cluster that serves for many runs.
pub struct Series {
    audience: Audience,
    pub broker: Broker,
    log_bytes: usize,
    rate: u32,
    runs: usize,
    /// Each node's count of checkpoints before the fill. The logs have the fill until a count rises.
    checkpoints: Vec<f64>,
}

impl Series {
    /// Fills the logs of a fresh cluster.
    pub async fn prepare(broker: Broker, audience: Audience, log_mb: u16, rate: u32) -> anyhow::Result<Self> {
        let log_bytes = usize::from(log_mb) * MB;
        let mut series = Self { audience, broker, log_bytes, rate, runs: 0, checkpoints: Vec::new() };
        if log_bytes > 0 {
            series.fill().await?;
        }
        ensure!(series.is_usable().await?, "a node has taken a checkpoint during the fill");
        Ok(series)
    }

    /// Whether the logs still have about the wanted size. The size on disk cannot tell, because files are preallocated.
    pub async fn is_usable(&self) -> anyhow::Result<bool> {
        if self.log_bytes == 0 || !self.broker.kind.is_own() {
            return Ok(true);
        }
        let checkpoints = Metrics::scrape(&self.broker.apis).await?.checkpoints()?;
        Ok(self.runs < RUNS_PER_FILL && checkpoints == self.checkpoints)
    }

    /// Measures one event, and leaves the cluster complete.
    pub async fn run(&mut self, event: Event) -> anyhow::Result<Run> {
        let mut run = Run::new();
        let is_own = self.broker.kind.is_own();
        if is_own {
            let metrics = Metrics::scrape(&self.broker.apis).await?;
            run.insert(Measure::Disk, metrics.max("ciqadamq_sessions_raft_log_bytes")? / MB as f64);
        }
        let victim = self.victim(event).await?;
        let others = [1, 2].map(|step| (victim + step) % self.audience.nodes.len());
        let apis = others.iter().filter(|_| is_own).map(|node| self.broker.apis[*node].addr).collect();
        let plan = Plan { others, apis, rate: self.rate };
        self.lose(victim, event, &plan, &mut run).await?;
        if is_own {
            self.restart_under_load(victim, &plan, &mut run).await?;
        } else {
            self.broker.restart(victim).await?;
        }
        self.audience.move_to(&self.audience.residents(victim), victim).await?;
        self.runs += 1;
        Ok(run)
    }

    async fn victim(&self, event: Event) -> anyhow::Result<usize> {
        let nodes = self.audience.nodes.len();
        if !self.broker.kind.is_own() {
            // A node of RabbitMQ leads no queue after its restart, so this takes the one that has run the longest.
            return Ok(self.runs % nodes);
        }
        let step = if event == Event::StopFollower { 1 + self.runs % (nodes - 1) } else { 0 };
        Ok((self.broker.leader().await? + step) % nodes)
    }

    async fn lose(&mut self, victim: usize, event: Event, plan: &Plan, run: &mut Run) -> anyhow::Result<()> {
        let _connection = self.audience.resume(LATECOMER, victim).await?;
        let action = async |audience: &Audience| {
            sleep(MARGIN).await;
            let signalled = Instant::now();
            match event {
                Event::KillLeader => self.broker.process(victim).kill()?,
                Event::StopLeader | Event::StopFollower => self.broker.process(victim).terminate(),
            }
            self.broker.process(victim).exited().await?;
            let exited = Instant::now();
            let mut connection = audience.resume(LATECOMER, plan.others[0]).await?;
            while connection.subscribe(&audience.users.topic(LATECOMER), 1).await.is_err() {
                connection = audience.resume(LATECOMER, plan.others[0]).await?;
            }
            run.insert(Measure::LateResume, exited.elapsed().as_secs_f64() * 1e3);
            sleep_until((exited + MARGIN).max(signalled + AFTERMATH).into()).await;
            Ok((signalled, exited))
        };
        let ((signalled, exited), seen) = observe(&mut self.audience, plan, action).await?;
        for wanted in Measure::WAITS {
            let longest = seen.longest_ms(|measure, end| measure == wanted && end >= signalled);
            run.insert(wanted, longest.with_context(|| format!("no sample of `{}`", wanted.name()))?);
        }
        run.extend(seen.longest_ms(|_, end| end < signalled).map(|longest| (Measure::Before, longest)));
        run.insert(Measure::Exit, (exited - signalled).as_secs_f64() * 1e3);
        run.insert(Measure::Dropped, seen.dropped_clients() as f64);
        if !plan.apis.is_empty() {
            run.insert(Measure::Unready, seen.unready_nodes() as f64);
        }
        Ok(())
    }

    /// Without the load, the other nodes would become idle and purge their logs.
    async fn restart_under_load(&mut self, victim: usize, plan: &Plan, run: &mut Run) -> anyhow::Result<()> {
        if let Some(count) = self.checkpoints.get_mut(victim) {
            *count = 0.0;
        }
        let action = async |_: &Audience| {
            self.broker.restart(victim).await?;
            sleep(MARGIN).await;
            Ok(())
        };
        let ((), seen) = observe(&mut self.audience, plan, action).await?;
        run.extend(seen.longest_ms(|_, _| true).map(|longest| (Measure::Return, longest)));
        run.insert(Measure::ReturnFaults, (seen.unready_nodes() + seen.dropped_clients()) as f64);
        Ok(())
    }

    async fn fill(&mut self) -> anyhow::Result<()> {
        eprintln!("  filling the log");
        if self.broker.kind.is_own() {
            self.checkpoints = Metrics::scrape(&self.broker.apis).await?.checkpoints()?;
        }
        let node = if self.broker.kind.is_own() { self.broker.leader().await? } else { 0 };
        let mut publisher = Publisher::connect(&self.audience, node, BURST_BYTES).await?;
        publisher.run_while(Instant::now(), Duration::ZERO, |sent| sent * BURST_BYTES < self.log_bytes).await?;
        self.audience.wait_for_all().await
    }
}
