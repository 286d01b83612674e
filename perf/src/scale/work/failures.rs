//! The scenarios `broken` and `repair`, whose workers respond with a failure code.

use std::cell::Cell;
use std::collections::VecDeque;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use futures_util::future::try_join_all;
use tokio::time::{Instant, interval, sleep, sleep_until};

use super::load::{Publisher as _, connect_senders, wait_for_workers};
use super::own::{FILTER, Own, Sender};
use super::{Args, Figures};
use crate::mqtt::{self, ANSWER, Connection, within};
use crate::scale::backend::log_in;

const UNSPECIFIED_ERROR: u8 = 0x80;
const SEND_EVERY: Duration = Duration::from_millis(2);
const JOB_BESIDE_BROKEN: Duration = Duration::from_millis(50);
const JOB_AFTER_REPAIR: Duration = Duration::from_millis(100);
/// The lanes' waits have reached their limit after this many times `--secs`, with its default.
const FAILING_FACTOR: u32 = 8;

/// Workers that handle all their messages concurrently.
#[derive(Default)]
struct Workers {
    job: Duration,
    /// So many of them refuse each message at once.
    broken: Cell<u16>,
    refused: Cell<usize>,
    handled: Cell<usize>,
}

/// One worker is broken, while the senders take turns to publish.
pub async fn share_of_broken(own: &Own, args: &Args) -> anyhow::Result<Figures> {
    ensure!(args.workers > 1, "this scenario needs two workers");
    let workers = Workers { job: JOB_BESIDE_BROKEN, broken: 1.into(), ..Workers::default() };
    let mut senders = connect_senders(own, args).await?;
    let load = async {
        let end = Instant::now() + Duration::from_secs(args.secs);
        let mut ticks = interval(SEND_EVERY);
        let mut sent = 0;
        while Instant::now() < end {
            ticks.tick().await;
            let turn = sent % senders.len();
            send_one_each(&mut senders[turn..=turn]).await?;
            sent += 1;
        }
        wait_for_workers(&workers.handled, || workers.handled.get() >= sent).await?;
        let refused = workers.refused.get();
        Ok([("broken_percent", 100.0 * refused as f64 / (refused + sent) as f64)].into())
    };
    workers.beside(own, args, load).await
}

/// Each sender has one message waiting, first while no worker runs, and then while all refuse it.
pub async fn time_to_drain(own: &Own, args: &Args) -> anyhow::Result<Figures> {
    let workers = Workers { job: JOB_AFTER_REPAIR, ..Workers::default() };
    let mut senders = connect_senders(own, args).await?;
    send_one_each(&mut senders).await?;
    let load = async {
        let after_stop = workers.secs_until_handled(senders.len()).await?;
        workers.broken.set(args.workers);
        send_one_each(&mut senders).await?;
        sleep(Duration::from_secs(args.secs) * FAILING_FACTOR).await;
        workers.broken.set(0);
        let after_failures = workers.secs_until_handled(2 * senders.len()).await?;
        let ratio = after_failures / after_stop;
        Ok([("after_stop_s", after_stop), ("after_failures_s", after_failures), ("drain_ratio", ratio)].into())
    };
    workers.beside(own, args, load).await
}

async fn send_one_each(senders: &mut [Sender]) -> anyhow::Result<()> {
    let send = async |sender: &mut Sender| {
        sender.queue(0).await?;
        sender.flush().await
    };
    try_join_all(senders.iter_mut().map(send)).await.map(drop)
}

impl Workers {
    async fn beside(
        &self,
        own: &Own,
        args: &Args,
        load: impl Future<Output = anyhow::Result<Figures>>,
    ) -> anyhow::Result<Figures> {
        let connections = try_join_all((0..args.workers).map(|_| join(own))).await?;
        tokio::select! {
            biased;
            ended = try_join_all((0..).zip(connections).map(|(number, connection)| self.work(number, connection))) => {
                ended?;
                bail!("the workers have ended")
            }
            figures = load => figures,
        }
    }

    async fn secs_until_handled(&self, count: usize) -> anyhow::Result<f64> {
        let began = Instant::now();
        wait_for_workers(&self.handled, || self.handled.get() >= count).await?;
        Ok(began.elapsed().as_secs_f64())
    }

    async fn work(&self, number: u16, mut connection: Connection) -> anyhow::Result<()> {
        let mut jobs = VecDeque::<(Instant, [u8; 2])>::new();
        loop {
            let due = jobs.front().map(|(at, _)| *at);
            let mut responses = Vec::new();
            tokio::select! {
                packet = connection.next() => {
                    let packet = packet?;
                    if packet.kind() != mqtt::PUBLISH {
                        continue;
                    }
                    let id @ [high, low] = packet.message()?.0.context("a worker has got a message at QoS 0")?;
                    if number < self.broken.get() {
                        self.refused.update(|refused| refused + 1);
                        mqtt::frame(mqtt::PUBACK << 4, &[high, low, UNSPECIFIED_ERROR], &mut responses);
                    } else {
                        jobs.push_back((Instant::now() + self.job, id));
                    }
                }
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {
                    while let Some((_, id)) = jobs.front().copied().filter(|(at, _)| *at <= Instant::now()) {
                        jobs.pop_front();
                        self.handled.update(|handled| handled + 1);
                        mqtt::acknowledge(mqtt::PUBACK, id, &mut responses);
                    }
                }
            }
            connection.send(&responses).await?;
        }
    }
}

/// Only MQTT 5 has failure codes.
async fn join(own: &Own) -> anyhow::Result<Connection> {
    let mut connection = log_in(own.site.addr(0), &own.site.backend).await?;
    // A Packet Identifier, no properties, and the filter at QoS 1.
    let mut body = vec![0, 1, 0];
    mqtt::put(&mut body, FILTER.as_bytes());
    body.push(1);
    let mut packet = Vec::new();
    mqtt::frame(0x82, &body, &mut packet);
    connection.send(&packet).await?;
    let response = within(ANSWER, connection.next()).await?;
    ensure!(response.kind() == mqtt::SUBACK && response.body.last() == Some(&1), "a worker cannot subscribe");
    Ok(connection)
}
