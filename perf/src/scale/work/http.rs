//! The scenario `http`: the rate of an HTTP group, beside the rate that its limit on concurrent requests allows.

use std::cell::Cell;
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use futures_util::StreamExt as _;
use futures_util::future::try_join_all;
use futures_util::stream::FuturesUnordered;
use tokio::io::{AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::sleep;

use super::load::{self, Publisher, Server, Stopwatch};
use super::{Args, Figures};

/// The messages that wait in the group, on average. More would only measure how fast a backlog grows.
const WAITING_PER_SENDER: usize = 2;
/// The backend verifies no signature.
const SECRET: &str = "whsec_00000000000000000000000000000000";

/// A web application that takes the same time for each request.
pub struct WebBackend {
    listener: TcpListener,
    delay: Duration,
    /// Each response lets the next sender publish.
    turns: Semaphore,
    handled: Cell<usize>,
    /// The sum over all handled requests.
    busy: Cell<Duration>,
    running: Cell<u16>,
    running_max: Cell<u16>,
}

impl WebBackend {
    pub async fn bind(args: &Args) -> anyhow::Result<Self> {
        Ok(Self {
            listener: TcpListener::bind("127.0.0.1:0").await?,
            delay: Duration::from_millis(args.backend_ms),
            turns: Semaphore::new(usize::from(args.senders) * WAITING_PER_SENDER),
            handled: Cell::default(),
            busy: Cell::default(),
            running: Cell::default(),
            running_max: Cell::default(),
        })
    }

    /// Its section in the broker's configuration.
    pub fn section(&self, args: &Args) -> anyhow::Result<String> {
        Ok(format!(
            "[http_groups.backend]\nurl = \"http://{}/\"\nfilters = [\"chatsync/+\"]\n\
             batches = false\nsecret = \"{SECRET}\"\nmax_requests = {}\n",
            self.listener.local_addr()?,
            args.max_requests
        ))
    }

    pub async fn measure(&self, server: &impl Server, args: &Args) -> anyhow::Result<Figures> {
        let mut senders = load::connect_senders(server, args).await?;
        let sending = try_join_all(senders.iter_mut().map(|sender| self.send(sender)));
        tokio::select! {
            ended = async { tokio::try_join!(self.serve(), sending) } => {
                ended?;
                bail!("the load has ended")
            }
            figures = self.watch(server.pid(), args) => figures,
        }
    }

    /// The time starts after as many responses as there are senders, when the broker has opened its connections.
    async fn watch(&self, pid: u32, args: &Args) -> anyhow::Result<Figures> {
        load::wait_for_workers(&self.handled, || self.handled.get() >= args.senders.into()).await?;
        self.handled.take();
        self.busy.take();
        let watch = Stopwatch::start(pid)?;
        sleep(Duration::from_secs(args.secs)).await;
        let mut figures = watch.stop(self.handled.get())?;

        let at_once = self.running_max.get();
        ensure!(at_once <= args.max_requests, "the backend has had {at_once} requests at once");
        let allowed = f64::from(args.max_requests) / self.delay.as_secs_f64();
        figures.insert("allowed_per_s", allowed);
        figures.insert("allowed_ratio", figures[load::RATE] / allowed);
        figures.insert("backend_ms", self.busy.get().as_secs_f64() * 1e3 / self.handled.get() as f64);
        figures.insert("peak_requests", at_once.into());
        Ok(figures)
    }

    async fn send(&self, sender: &mut impl Publisher) -> anyhow::Result<()> {
        for number in 0.. {
            self.turns.acquire().await?.forget();
            sender.queue(number).await?;
            sender.flush().await?;
        }
        Ok(())
    }

    async fn serve(&self) -> anyhow::Result<()> {
        let mut connections = FuturesUnordered::new();
        loop {
            tokio::select! {
                accepted = self.listener.accept() => connections.push(self.respond(accepted?.0)),
                Some(ended) = connections.next() => ended?,
            }
        }
    }

    async fn respond(&self, stream: TcpStream) -> anyhow::Result<()> {
        let mut stream = BufReader::new(stream);
        while crate::http::read(&mut stream).await?.is_some() {
            let began = Instant::now();
            self.running.update(|running| running + 1);
            self.running_max.update(|highest| highest.max(self.running.get()));
            sleep(self.delay).await;
            self.running.update(|running| running - 1);
            self.busy.update(|busy| busy + began.elapsed());
            self.handled.update(|handled| handled + 1);
            stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok").await?;
            self.turns.add_permits(1);
        }
        Ok(())
    }
}
