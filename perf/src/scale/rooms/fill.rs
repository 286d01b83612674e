//! `cargo xtask perf-rooms --fill`: the memory of a store that rooms have filled, beside the estimate of `check-config`.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use anyhow::ensure;

use super::{Args, LISTS_PER_SEC, TOPIC};
use crate::scale::backend::{Backend, Message, PAYLOAD_BYTES};
use crate::scale::device::Device;
use crate::scale::estimate::Estimate;
use crate::scale::fill::visit;
use crate::scale::ledger::join_group;
use crate::scale::pauses::write_until_snapshot;
use crate::scale::rehearsal::{ChatSite, on_chat_site};
use crate::scale::results::Results;
use crate::scale::site::{DEVICES, MB, Site, uuid};

const CALM: Duration = Duration::from_secs(2);

/// The backend's side of the rooms.
struct Rooms {
    backend: Backend,
    /// The userids of each room, separated by commas.
    lists: Vec<String>,
}

pub(super) async fn run(args: &Args, store_part: f64) -> anyhow::Result<()> {
    ensure!(store_part > 0.0, "--fill must be above 0");
    let users = usize::from(args.rooms) * usize::from(args.members);
    let chat = ChatSite { nodes: 1, userid: uuid, store_part, ..ChatSite::cluster(users) };
    let work = async |site: &mut Site, results: &mut Results| measure(args, store_part, site, results).await;
    on_chat_site("perf-rooms", &args.binary, &args.out, chat, work).await
}

async fn measure(args: &Args, store_part: f64, site: &Site, results: &mut Results) -> anyhow::Result<()> {
    results.enter("check_config");
    let estimate = Estimate::of(site)?;
    let allowed = estimate.largest_store()? + estimate.node(site.users, 0)?;
    results.record("allowed_mb", allowed / MB)?;

    results.enter("empty");
    let mut rooms = Rooms::join(args, site, results).await?;
    site.settle(CALM, results).await?;
    let empty = site.resident_bytes()?;
    results.record("resident_mb", empty / MB)?;

    results.enter("full");
    let lists = rooms.fill(site, results).await?;
    results.record("lists", lists as f64)?;
    results.record("stored_mb", site.stored_bytes().await? / MB)?;
    site.settle(CALM, results).await?;
    results.record("resident_mb", site.resident_bytes()? / MB)?;
    let mut peak = take_peak(site, results)?;

    results.enter("checkpoint");
    tokio::select! {
        written = write_until_snapshot(site, 1, results) => drop(written?),
        Err(error) = rooms.keep_sending() => return Err(error),
    }
    results.record("disk_mb", site.disk_bytes()? / MB)?;
    peak = peak.max(take_peak(site, results)?);

    results.enter("backup");
    site.command(&["backup", "backup"]).await?;
    peak = peak.max(take_peak(site, results)?);

    results.enter("summary");
    results.record("peak_mb", peak / MB)?;
    results.record("peak_of_allowed_percent", peak / allowed * 100.0)?;
    results.record("extrapolated_whole_store_mb", (empty + (peak - empty) / store_part) / MB)
}

impl Rooms {
    /// Gives each member one device, which stays away, and subscribes the workers, which stay away too.
    async fn join(args: &Args, site: &Site, results: &Results) -> anyhow::Result<Self> {
        let phone = |user| Device {
            filters: vec![format!("chat/{}/#", uuid(user))],
            ..Device::returning(site, user * DEVICES)
        };
        visit(site, site.users, phone, results).await?;
        join_group(site, "receipts", "$events/delivered/+").await?;
        if !args.no_push_events {
            join_group(site, "push", "$events/offline/+").await?;
        }
        let userids: Vec<_> = (0..site.users).map(uuid).collect();
        let lists = userids.chunks(args.members.into()).map(|members| members.join(",")).collect();
        Ok(Self { backend: Backend::connect(site.addr(0), &site.backend).await?, lists })
    }

    /// Sends each room a message in turn, until the store has stopped growing. Returns the number of messages.
    async fn fill(&mut self, site: &Site, results: &Results) -> anyhow::Result<usize> {
        let mut sent = 0;
        let mut stored = site.stored_bytes().await?;
        loop {
            for list in &self.lists {
                self.backend.queue_to_list(&Message::new(TOPIC, &[b'x'; PAYLOAD_BYTES]), list).await?;
            }
            self.backend.flush().await?;
            sent += self.lists.len();
            let before = std::mem::replace(&mut stored, site.stored_bytes().await?);
            results.status(format!("{:.0} MB stored", stored / MB));
            if stored <= before {
                return Ok(sent);
            }
        }
    }

    /// Each message replaces the oldest, so a checkpoint cannot share all its memory with the running state.
    async fn keep_sending(&mut self) -> anyhow::Result<Infallible> {
        loop {
            for list in &self.lists {
                let next = Instant::now() + Duration::from_secs(1) / LISTS_PER_SEC;
                self.backend.queue_to_list(&Message::new(TOPIC, &[b'x'; PAYLOAD_BYTES]), list).await?;
                self.backend.flush().await?;
                tokio::time::sleep_until(next.into()).await;
            }
        }
    }
}

/// Records the peak since the last call.
fn take_peak(site: &Site, results: &mut Results) -> anyhow::Result<f64> {
    let peak = site.peak_bytes()?;
    results.record("peak_mb", peak / MB)?;
    site.reset_peak()?;
    Ok(peak)
}
