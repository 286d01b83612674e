//! The backend writes to the users while the push worker is down. Every message must end in a receipt or a push event.

use std::cell::Cell;
use std::time::Instant;

use anyhow::{Context as _, ensure};
use futures_util::future;
use serde_json::Value;

use super::{Args, text};
use crate::scale::backend::{Backend, Message};
use crate::scale::chat::beside;
use crate::scale::device::{Device, consume};
use crate::scale::ledger::{Ledger, join_group, resume_worker, wait_for_all};
use crate::scale::results::Results;
use crate::scale::site::{DEVICES, Site, userid};

const PUSH_WORKER: &str = "push";
/// One of so many users is online.
const ONLINE_STEP: usize = 20;
/// Messages in one write.
const BATCH: usize = 50;
/// The level in front of a message's number. A receipt has no payload, so the topic carries that.
const INBOX: &str = "/inbox/";

pub async fn rehearse(args: &Args, site: &Site, results: &mut Results) -> anyhow::Result<()> {
    results.enter("push_worker_down");
    drop(join_group(site, PUSH_WORKER, "$events/offline/+").await?);
    let receipt_worker = join_group(site, "receipts", "$events/delivered/+").await?;
    let mut devices = Vec::new();
    for user in (0..args.users()).step_by(ONLINE_STEP) {
        let online = Device::returning(site, user * DEVICES).connect(site.addr(devices.len())).await?.resumed()?;
        devices.push(tokio::task::spawn_local(consume(online.connection, |_| Ok(()))));
    }

    let ledger = Ledger::new(args.total());
    let [receipts, push_events] = [Cell::new(0), Cell::new(0)];
    let work = async {
        beside(site, results, async |results| publish(args, site, results).await).await?;
        results.enter("push_worker_returns");
        beside(site, results, async |results| {
            let began = Instant::now();
            let worker = resume_worker(site, PUSH_WORKER).await?;
            tokio::select! {
                outcome = consume(worker, |event| record(event, &ledger, &push_events)) => outcome?,
                outcome = wait_for_all(|| ledger.missing(), results) => outcome?,
            }
            results.record("drain_s", began.elapsed().as_secs_f64())
        })
        .await
    };
    tokio::select! {
        outcome = work => outcome?,
        outcome = consume(receipt_worker, |event| record(event, &ledger, &receipts)) => outcome?,
        (outcome, ..) = future::select_all(devices) => outcome??,
    }
    ensure!(receipts.get() > 0 && push_events.get() > 0, "one kind of event is missing");
    results.record("reported", (args.total() - ledger.missing()) as f64)?;
    results.record("receipts", receipts.get() as f64)?;
    results.record("push_events", push_events.get() as f64)
}

async fn publish(args: &Args, site: &Site, results: &mut Results) -> anyhow::Result<()> {
    let mut backend = Backend::connect(site.addr(0), &site.backend).await?;
    let began = Instant::now();
    let payload = text("hello");
    for number in 0..args.total() {
        if number.is_multiple_of(BATCH) {
            backend.write().await?;
            args.pace(began, number).await;
        }
        results.count(number, args.total(), "messages");
        let topic = format!("chat/{}{INBOX}{number}", userid(number % args.users()));
        backend.queue(&Message::new(&topic, &payload)).await?;
    }
    backend.flush().await?;
    results.record("messages_per_s", args.total() as f64 / began.elapsed().as_secs_f64())
}

/// Ignores the events of the uninvolved chat.
fn record(event: &[u8], ledger: &Ledger, count: &Cell<usize>) -> anyhow::Result<()> {
    let event: Value = serde_json::from_slice(event).context("an event is not JSON")?;
    let topic = event["topic"].as_str().context("an event has no topic")?;
    let Some((_, number)) = topic.split_once(INBOX) else { return Ok(()) };
    count.set(count.get() + 1);
    ledger.add(number)
}
