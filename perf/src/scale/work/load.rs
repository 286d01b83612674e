//! The scenarios of `perf work`, for any server.

use std::cell::Cell;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use futures_util::future::try_join_all;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use super::http::WebBackend;
use super::{Args, Figures, Scenario};
use crate::mqtt::ANSWER;
use crate::process;
use crate::scale::backend::PAYLOAD_BYTES;
use crate::scale::results::Results;
use crate::scale::site::MB;

pub const RATE: &str = "messages_per_s";
pub const RESIDENT: &str = "resident_mb";
pub const PAYLOAD: [u8; PAYLOAD_BYTES] = [b'x'; PAYLOAD_BYTES];
const LOGINS_AT_ONCE: usize = 32;
/// The messages that each sender has in flight while it fills a backlog.
const FILL_BATCH: usize = 10;
const POLL: Duration = Duration::from_millis(2);

/// A running server with one queue, which takes all messages.
pub trait Server {
    type Publisher: Publisher;

    fn pid(&self) -> u32;

    fn has_keys(&self) -> bool;

    /// The backend to which the server posts the queue's messages.
    fn web_backend(&self) -> Option<&WebBackend> {
        None
    }

    /// Logs in as this user, or as the backend.
    async fn publisher(&self, user: Option<usize>) -> anyhow::Result<Self::Publisher>;

    /// Joins the queue, and counts and acknowledges its messages. It ends only with an error.
    async fn work(&self, worker: u16, handled: &Cell<usize>) -> anyhow::Result<()>;

    /// The number of messages in a queue without workers.
    async fn stored(&self) -> anyhow::Result<usize>;

    /// Lets the server get ready for a measurement after it was filled.
    async fn finish_fill(&mut self, results: &Results) -> anyhow::Result<()>;
}

/// A connection with up to 1,000 unacknowledged messages.
pub trait Publisher {
    /// Adds a message to the next write. Its key, if it gets one, is [`key`] of the number.
    async fn queue(&mut self, number: usize) -> anyhow::Result<()>;

    /// Waits for all acknowledgements.
    async fn flush(&mut self) -> anyhow::Result<()>;
}

/// Measures the time and the server's CPU time.
pub struct Stopwatch {
    pid: u32,
    began: Instant,
    cpu: Duration,
}

/// It has the length of a UUID.
pub fn key(number: usize) -> String {
    format!("{number:036}")
}

pub async fn measure(
    server: &mut impl Server,
    args: &Args,
    scenario: Scenario,
    results: &Results,
) -> anyhow::Result<Figures> {
    results.status("running");
    match scenario {
        Scenario::Senders => send_to_workers(server, args).await,
        Scenario::Backlog => read_backlog(server, args, results).await,
        Scenario::Http => server.web_backend().context("the server has no HTTP group")?.measure(server, args).await,
        Scenario::Broken | Scenario::Repair => bail!("only our own broker has failure codes"),
        Scenario::Keys => publish(server, |_, secs| secs < args.secs).await,
        Scenario::KeyMemory => {
            publish(server, |sent, _| sent < args.messages as usize).await?;
            server.finish_fill(results).await?;
            Ok([(RESIDENT, megabytes(process::resident_kb(&[server.pid()]))?)].into())
        }
    }
}

/// The time includes that in which the workers catch up.
async fn send_to_workers(server: &impl Server, args: &Args) -> anyhow::Result<Figures> {
    let handled = Cell::new(0);
    let load = async {
        let mut senders = connect_senders(server, args).await?;
        let watch = Stopwatch::start(server.pid())?;
        let sent = send(&mut senders, 1, |_| watch.secs() < args.secs).await?;
        let behind = sent.saturating_sub(handled.get());
        wait_for_workers(&handled, || handled.get() >= sent).await?;
        let mut figures = watch.stop(sent)?;
        figures.insert("behind_messages", behind as f64);
        Ok(figures)
    };
    beside_workers(server, args, &handled, load).await
}

async fn read_backlog(server: &mut impl Server, args: &Args, results: &Results) -> anyhow::Result<Figures> {
    let backlog = args.messages as usize;
    send(&mut connect_senders(server, args).await?, FILL_BATCH, |sent| sent < backlog).await?;
    let peak_of_fill = process::peak_kb(server.pid());
    server.finish_fill(results).await?;
    check_stored(server, backlog).await?;
    let resident = megabytes(process::resident_kb(&[server.pid()]))?;

    let handled = Cell::new(0);
    let watch = Stopwatch::start(server.pid())?;
    let read = async {
        wait_for_workers(&handled, || handled.get() > 0).await?;
        wait_for_workers(&handled, || handled.get() >= backlog || watch.secs() >= args.secs).await?;
        watch.stop(handled.get())
    };
    let mut figures = beside_workers(server, args, &handled, read).await?;
    figures.insert(RESIDENT, resident);
    figures.insert("peak_mb", megabytes(process::peak_kb(server.pid()).max(peak_of_fill))?);
    Ok(figures)
}

/// `goes_on` gets the number of messages and the seconds so far.
async fn publish(server: &impl Server, goes_on: impl Fn(usize, u64) -> bool) -> anyhow::Result<Figures> {
    let mut backend = [server.publisher(None).await?];
    let watch = Stopwatch::start(server.pid())?;
    let sent = send(&mut backend, usize::MAX, |sent| goes_on(sent, watch.secs())).await?;
    let figures = watch.stop(sent)?;
    // A server that ignores the keys stores this repeat.
    backend[0].queue(sent - 1).await?;
    backend[0].flush().await?;
    check_stored(server, sent + usize::from(!server.has_keys())).await?;
    Ok(figures)
}

pub async fn connect_senders<S: Server>(server: &S, args: &Args) -> anyhow::Result<Vec<S::Publisher>> {
    let logins = stream::iter(0..args.senders.into()).map(|user| server.publisher(Some(user)));
    logins.buffered(LOGINS_AT_ONCE).try_collect().await
}

/// Each publisher awaits its acknowledgements after each batch. Returns the number of all messages, which `goes_on` gets too.
async fn send<P: Publisher>(
    publishers: &mut [P],
    batch: usize,
    goes_on: impl Fn(usize) -> bool,
) -> anyhow::Result<usize> {
    let sent = Cell::new(0);
    let run = async |publisher: &mut P| {
        while goes_on(sent.get()) {
            for _ in (0..batch).take_while(|_| goes_on(sent.get())) {
                publisher.queue(sent.replace(sent.get() + 1)).await?;
            }
            publisher.flush().await?;
        }
        anyhow::Ok(())
    };
    try_join_all(publishers.iter_mut().map(run)).await?;
    Ok(sent.get())
}

async fn beside_workers(
    server: &impl Server,
    args: &Args,
    handled: &Cell<usize>,
    load: impl Future<Output = anyhow::Result<Figures>>,
) -> anyhow::Result<Figures> {
    tokio::select! {
        // A work queue waits for each acknowledgement, so the workers must not wait for the senders.
        biased;
        ended = try_join_all((0..args.workers).map(|worker| server.work(worker, handled))) => {
            ended?;
            bail!("the workers have ended")
        }
        figures = load => figures,
    }
}

pub async fn wait_for_workers(handled: &Cell<usize>, is_done: impl Fn() -> bool) -> anyhow::Result<()> {
    let mut progressed = Instant::now();
    while !is_done() {
        let before = handled.get();
        tokio::time::sleep(POLL).await;
        if handled.get() > before {
            progressed = Instant::now();
        }
        ensure!(progressed.elapsed() < ANSWER, "the workers get nothing after {before} messages");
    }
    Ok(())
}

async fn check_stored(server: &impl Server, expected: usize) -> anyhow::Result<()> {
    let stored = server.stored().await?;
    ensure!(stored == expected, "the queue has {stored} messages instead of {expected}");
    Ok(())
}

fn megabytes(kb: Option<u64>) -> anyhow::Result<f64> {
    Ok(kb.context("the server has ended")? as f64 * 1024.0 / MB)
}

impl Stopwatch {
    pub fn start(pid: u32) -> anyhow::Result<Self> {
        Ok(Self { pid, began: Instant::now(), cpu: process::cpu(&[pid]).context("the server has ended")? })
    }

    fn secs(&self) -> u64 {
        self.began.elapsed().as_secs()
    }

    pub fn stop(&self, messages: usize) -> anyhow::Result<Figures> {
        ensure!(messages > 0, "no message has passed");
        let now = Self::start(self.pid)?;
        let rate = messages as f64 / (now.began - self.began).as_secs_f64();
        let cpu_us = now.cpu.saturating_sub(self.cpu).as_secs_f64() * 1e6 / messages as f64;
        Ok([(RATE, rate), ("cpu_us", cpu_us)].into())
    }
}
