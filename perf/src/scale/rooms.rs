//! `cargo xtask perf rooms`: one message for a list of users, beside a separate publish for each of them.

use std::cell::Cell;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::value_parser;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use super::backend::{Backend, Message};
use super::chat::beside;
use super::device::{Device, consume};
use super::ledger::{join_group, wait_for_all};
use super::rehearsal::on_chat_site;
use super::results::Results;
use super::site::{DEVICES, Site, userid};

const TOPIC: &str = "chat/{userid}/room";
const DEVICES_OF_MEMBER: usize = 2;
const LOGINS_AT_ONCE: usize = 64;
const PAYLOAD_BYTES: usize = 2000;
const LARGER_PAYLOAD_BYTES: usize = 20_000;
const LISTS_PER_SEC: u32 = 20;
const RECEIVED_BYTES: &str = "ciqadamq_sessions_received_bytes_total";

/// The size of the room and of the run.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The broker's binary; `cargo xtask` builds and names it
    #[arg(long, env = "CIQADAMQ_BIN")]
    binary: PathBuf,
    /// Where the results go
    #[arg(long, default_value = ".")]
    out: PathBuf,
    /// Members of a room, each with two offline devices
    #[arg(long, default_value_t = 500, value_parser = value_parser!(u16).range(1..=1000))]
    members: u16,
    /// Messages to the room in each scenario
    #[arg(long, default_value_t = 100, value_parser = value_parser!(u32).range(1..=1000))]
    messages: u32,
}

/// How the backend addresses the members.
#[derive(Clone, Copy)]
enum Way {
    Separate,
    List,
}

/// The backend's side of the room.
struct Room<'a> {
    site: &'a Site,
    backend: Backend,
    userids: Vec<String>,
    /// The push events that the worker has not got yet.
    unpushed: &'a Cell<usize>,
}

/// Runs the scenarios, and writes `perf-rooms.csv`.
pub async fn run(args: &Args) -> anyhow::Result<()> {
    let work = async |site: &mut Site, results: &mut Results| compare(args, site, results).await;
    on_chat_site("perf-rooms", &args.binary, &args.out, args.members.into(), work).await
}

async fn compare(args: &Args, site: &Site, results: &mut Results) -> anyhow::Result<()> {
    join_members(site).await?;
    let worker = join_group(site, "push", "$events/offline/+").await?;
    let unpushed = Cell::new(0_usize);
    let backend = Backend::connect(site.addr(site.broker.leader().await?), &site.backend).await?;
    let mut room = Room { site, backend, userids: (0..site.users).map(userid).collect(), unpushed: &unpushed };
    let scenarios = async {
        results.enter("separate");
        room.measure(Way::Separate, PAYLOAD_BYTES, args.messages, results).await?;
        results.enter("list");
        room.measure(Way::List, PAYLOAD_BYTES, args.messages, results).await?;
        results.enter("list_larger_payload");
        room.measure(Way::List, LARGER_PAYLOAD_BYTES, args.messages, results).await?;
        results.enter("busy_room");
        beside(site, results, async |results| room.send_paced(args.messages, results).await).await
    };
    let count = |_: &[u8]| {
        unpushed.set(unpushed.get().saturating_sub(1));
        Ok(())
    };
    tokio::select! {
        outcome = scenarios => outcome,
        outcome = consume(worker, count) => outcome,
    }
}

async fn join_members(site: &Site) -> anyhow::Result<()> {
    let join = async |(user, device): (usize, usize)| {
        let filters = vec![format!("chat/{}/#", userid(user))];
        let device = Device { filters, ..Device::returning(site, user * DEVICES + device) };
        device.connect(site.addr(user)).await?.leave().await
    };
    let devices = (0..site.users).flat_map(|user| (0..DEVICES_OF_MEMBER).map(move |device| (user, device)));
    stream::iter(devices).map(join).buffer_unordered(LOGINS_AT_ONCE).try_collect().await
}

impl Room<'_> {
    /// Records the cost of one message to the room, until the worker has all its push events.
    async fn measure(&mut self, way: Way, bytes: usize, count: u32, results: &mut Results) -> anyhow::Result<()> {
        let site = self.site;
        site.settle(Duration::from_secs(1), results).await?;
        let follower = (site.broker.leader().await? + 1) % site.nodes();
        let sizes = async || {
            let received = site.metrics().await?.values(RECEIVED_BYTES)?[follower];
            anyhow::Ok((site.stored_bytes().await?, received))
        };
        let (stored_before, received_before) = sizes().await?;
        let cpu = site.cpu()?;
        for _ in 0..count {
            self.queue(way, &vec![b'x'; bytes]).await?;
            self.backend.flush().await?;
        }
        wait_for_all(|| self.unpushed.get(), results).await?;
        let count = f64::from(count);
        results.record("cpu_ms", site.cpu()?.saturating_sub(cpu).as_secs_f64() * 1e3 / count)?;
        site.settle(Duration::from_secs(1), results).await?;
        let (stored, received) = sizes().await?;
        results.record("stored_kb", (stored - stored_before) / 1e3 / count)?;
        results.record("to_follower_kb", (received - received_before) / 1e3 / count)
    }

    async fn send_paced(&mut self, count: u32, results: &mut Results) -> anyhow::Result<()> {
        let began = Instant::now();
        for number in 0..count {
            tokio::time::sleep_until((began + Duration::from_secs(1) * number / LISTS_PER_SEC).into()).await;
            self.queue(Way::List, &[b'x'; PAYLOAD_BYTES]).await?;
            self.backend.write().await?;
        }
        self.backend.flush().await?;
        wait_for_all(|| self.unpushed.get(), results).await
    }

    async fn queue(&mut self, way: Way, payload: &[u8]) -> anyhow::Result<()> {
        self.unpushed.set(self.unpushed.get() + self.userids.len());
        if let Way::List = way {
            return self.backend.queue_to_list(&Message::new(TOPIC, payload), &self.userids.join(",")).await;
        }
        for userid in &self.userids {
            self.backend.queue(&Message::new(&TOPIC.replace("{userid}", userid), payload)).await?;
        }
        Ok(())
    }
}
