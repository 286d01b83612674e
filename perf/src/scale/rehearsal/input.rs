//! The users write to a backend that is down. It must get every acknowledged message when it returns.

use std::cell::Cell;
use std::net::SocketAddr;
use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use super::{Args, greed, text, untidy};
use crate::mqtt::{self, ANSWER, within};
use crate::scale::chat::beside;
use crate::scale::device::{Device, consume};
use crate::scale::ledger::{Ledger, join_group, resume_worker, wait_for_all};
use crate::scale::results::Results;
use crate::scale::site::{DEVICES, PATIENCE, Site, userid};

const WORKER: &str = "backend";
const VISITS_AT_ONCE: usize = 64;
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Devices that each log in, send their messages and leave.
struct Visits<'a> {
    args: &'a Args,
    devices: Vec<Device>,
    nodes: Vec<SocketAddr>,
    /// How long a device tries the nodes in turn. It then sends all its messages again.
    patience: Duration,
}

pub async fn rehearse(args: &Args, site: &mut Site, results: &mut Results) -> anyhow::Result<()> {
    drop(join_group(site, WORKER, "chatsync/+").await?);
    let [first, last] = [args.users() / 2, args.users() / 2 + args.users() / 10];

    results.enter("backend_down_with_greed");
    let is_done = Cell::new(false);
    let greed = beside(site, results, async |results| {
        let ordinary = async {
            let outcome = Visits::new(args, site, 0..first).run(results).await;
            is_done.set(true);
            outcome
        };
        tokio::try_join!(greed::run(args, site, &is_done, results), ordinary).map(|(greed, ())| greed)
    })
    .await?;
    results.record("greedy_accepted", greed.accepted as f64)?;
    results.record("greedy_refused", greed.refused as f64)?;

    results.enter("failover");
    kill_the_leader_during(args, site, first..last, results).await?;

    results.enter("backend_down");
    beside(site, results, async |results| Visits::new(args, site, last..args.users()).run(results).await).await?;

    results.enter("backend_returns");
    beside(site, results, async |results| drain(args, site, greed.accepted, results).await).await?;

    results.enter("fleet");
    beside(site, results, async |results| untidy::run_fleet(args, site, WORKER, results).await).await
}

async fn kill_the_leader_during(
    args: &Args,
    site: &mut Site,
    users: Range<usize>,
    results: &mut Results,
) -> anyhow::Result<()> {
    let leader = site.broker.leader().await?;
    let delay = args.time_for(users.len() * usize::from(args.messages) / 4);
    let visits = Visits { patience: PATIENCE, ..Visits::new(args, site, users) };
    let kill = async {
        tokio::time::sleep(delay).await;
        site.broker.kill(leader)
    };
    tokio::try_join!(visits.run(results), kill)?;
    let began = Instant::now();
    site.broker.restart(leader).await?;
    results.record("restart_s", began.elapsed().as_secs_f64())
}

async fn drain(args: &Args, site: &Site, greedy_messages: usize, results: &mut Results) -> anyhow::Result<()> {
    let ledger = Ledger::new(args.total());
    let greedy_missing = Cell::new(greedy_messages);
    let handle = |payload: &[u8]| match str::from_utf8(payload)?.trim_end() {
        greed::LABEL => {
            greedy_missing.set(greedy_missing.get().checked_sub(1).context("a refused message has arrived")?);
            Ok(())
        }
        number => ledger.add(number),
    };
    let began = Instant::now();
    tokio::select! {
        outcome = consume(resume_worker(site, WORKER).await?, handle) => outcome?,
        outcome = wait_for_all(|| ledger.missing() + greedy_missing.get(), results) => outcome?,
    }
    results.record("arrived", (args.total() - ledger.missing()) as f64)?;
    results.record("repeated", ledger.repeated() as f64)?;
    results.record("drain_s", began.elapsed().as_secs_f64())
}

impl<'a> Visits<'a> {
    fn new(args: &'a Args, site: &Site, users: Range<usize>) -> Self {
        let device = |user| Device {
            filters: vec![format!("chat/{}/#", userid(user))],
            ..Device::returning(site, user * DEVICES)
        };
        let nodes = (0..site.nodes()).map(|node| site.addr(node)).collect();
        Self { args, devices: users.map(device).collect(), nodes, patience: Duration::ZERO }
    }

    async fn run(&self, results: &Results) -> anyhow::Result<()> {
        let began = Instant::now();
        let visit = async |turn: usize| {
            self.args.pace(began, turn * usize::from(self.args.messages)).await;
            results.count(turn, self.devices.len(), "users");
            self.visit_any_node(&self.devices[turn], turn).await
        };
        stream::iter(0..self.devices.len()).map(visit).buffer_unordered(VISITS_AT_ONCE).try_collect().await
    }

    async fn visit_any_node(&self, device: &Device, mut node: usize) -> anyhow::Result<()> {
        let began = Instant::now();
        loop {
            let outcome = self.visit(device, self.nodes[node % self.nodes.len()]).await;
            if outcome.is_ok() || began.elapsed() >= self.patience {
                return outcome.with_context(|| format!("`{}` cannot send its messages", device.client_id));
            }
            node += 1;
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    async fn visit(&self, device: &Device, addr: SocketAddr) -> anyhow::Result<()> {
        let user = device.number / DEVICES;
        let topic = format!("chatsync/{}", userid(user));
        let mut packets = Vec::new();
        for turn in 0..self.args.messages {
            let number = usize::from(turn) * self.args.users() + user;
            mqtt::publish(&topic, 1, turn + 1, &text(number), &mut packets);
        }
        let mut online = device.connect(addr).await?;
        within(ANSWER, online.connection.send(&packets)).await?;
        for _ in 0..self.args.messages {
            let kind = within(ANSWER, online.connection.next()).await?.kind();
            ensure!(kind == mqtt::PUBACK, "PUBLISH was answered with type {kind}");
        }
        online.leave().await
    }
}
