//! One nats-server with a JetStream work queue in files, and one pull consumer that the workers share.

mod client;

use std::cell::Cell;
use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use serde_json::json;
use tempfile::TempDir;

use self::client::Client;
use super::load::{PAYLOAD, Publisher, Server, key};
use super::{Args, Scenario, Variant};
use crate::config::Place;
use crate::process::Started;
use crate::scale::backend::WINDOW;
use crate::scale::results::Results;
use crate::scale::site::{PATIENCE, userid};

/// A worker has asked for up to twice this many messages.
const PULL_BATCH: usize = 128;
const HOUR_NANOS: u64 = 3_600_000_000_000;
const POLL: Duration = Duration::from_millis(20);

pub struct Nats {
    pub version: String,
    program: PathBuf,
    addr: SocketAddr,
    scenario: Scenario,
    has_ids: bool,
    // It ends before its directory is deleted.
    running: Started,
    dir: TempDir,
}

pub struct Sender {
    client: Client,
    subject: String,
    has_ids: bool,
    unacknowledged: usize,
}

impl Nats {
    pub async fn start(args: &Args, scenario: Scenario, variant: Variant) -> anyhow::Result<Self> {
        let program = args.nats.clone().context("no nats-server is given")?;
        let addr = Place::several(1)?[0].mqtt;
        let dir = tempfile::Builder::new().prefix("ciqadamq-perf-").tempdir()?;
        // A fill is not timed, and would take many minutes with a sync for each message.
        let syncs = matches!(scenario, Scenario::Senders | Scenario::Keys);
        let running = launch(&program, dir.path(), addr, syncs).await?;
        let mut client = Client::connect(addr).await?;
        let stream = json!({
            "name": "chat", "subjects": ["chatsync.*"], "retention": "workqueue", "storage": "file",
            "duplicate_window": HOUR_NANOS,
        });
        client.request("$JS.API.STREAM.CREATE.chat", &stream).await?;
        let config = json!({"durable_name": "workers", "ack_policy": "explicit", "ack_wait": HOUR_NANOS});
        let consumer = json!({"stream_name": "chat", "config": config});
        client.request("$JS.API.CONSUMER.CREATE.chat.workers", &consumer).await?;
        Ok(Self { version: client.server_version, program, addr, scenario, has_ids: variant.has_keys, running, dir })
    }
}

impl Server for Nats {
    type Publisher = Sender;

    fn pid(&self) -> u32 {
        self.running.id()
    }

    fn has_keys(&self) -> bool {
        self.has_ids
    }

    async fn publisher(&self, user: Option<usize>) -> anyhow::Result<Sender> {
        let subject = format!("chatsync.{}", userid(user.unwrap_or_default()));
        Ok(Sender { client: Client::connect(self.addr).await?, subject, has_ids: self.has_ids, unacknowledged: 0 })
    }

    async fn work(&self, _: u16, handled: &Cell<usize>) -> anyhow::Result<()> {
        let mut client = Client::connect(self.addr).await?;
        let mut requested = 0;
        loop {
            while requested <= PULL_BATCH {
                client.queue("$JS.API.CONSUMER.MSG.NEXT.chat.workers", None, PULL_BATCH.to_string().as_bytes())?;
                requested += PULL_BATCH;
            }
            let message = client.next().await?;
            client.acknowledge(&message)?;
            requested -= 1;
            handled.set(handled.get() + 1);
        }
    }

    async fn stored(&self) -> anyhow::Result<usize> {
        let info = Client::connect(self.addr).await?.request("$JS.API.STREAM.INFO.chat", &json!({})).await?;
        Ok(info["state"]["messages"].as_u64().context("the stream has no count")? as usize)
    }

    /// Restarts with syncs before the workers read a backlog.
    async fn finish_fill(&mut self, _: &Results) -> anyhow::Result<()> {
        if self.scenario != Scenario::Backlog {
            return Ok(());
        }
        self.running.terminate();
        let began = Instant::now();
        while self.running.try_wait()?.is_none() {
            ensure!(began.elapsed() < PATIENCE, "nats-server does not stop");
            tokio::time::sleep(POLL).await;
        }
        self.running = launch(&self.program, self.dir.path(), self.addr, true).await?;
        Ok(())
    }
}

impl Publisher for Sender {
    async fn queue(&mut self, number: usize) -> anyhow::Result<()> {
        self.client.queue(&self.subject, self.has_ids.then(|| key(number)).as_deref(), &PAYLOAD)?;
        self.unacknowledged += 1;
        if self.unacknowledged >= WINDOW {
            self.wait(WINDOW / 2).await?;
        }
        Ok(())
    }

    async fn flush(&mut self) -> anyhow::Result<()> {
        self.wait(0).await
    }
}

impl Sender {
    async fn wait(&mut self, unacknowledged_max: usize) -> anyhow::Result<()> {
        while self.unacknowledged > unacknowledged_max {
            self.client.response().await?;
            self.unacknowledged -= 1;
        }
        Ok(())
    }
}

/// Starts the server, and waits until it takes clients. With `syncs`, it syncs each message before it acknowledges it.
async fn launch(program: &Path, dir: &Path, addr: SocketAddr, syncs: bool) -> anyhow::Result<Started> {
    let config = dir.join("nats.conf");
    let log = dir.join("log");
    let interval = if syncs { "always" } else { "2m" };
    fs::write(
        &config,
        format!("listen: \"{addr}\"\njetstream {{ store_dir: {dir:?}, sync_interval: \"{interval}\" }}\n"),
    )?;
    let mut command = Command::new(program);
    command.arg("-c").arg(config).stdin(Stdio::null()).stdout(Stdio::null()).stderr(File::create(&log)?);
    let mut running = Started::new(&mut command).with_context(|| format!("cannot start `{}`", program.display()))?;
    let began = Instant::now();
    while Client::connect(addr).await.is_err() {
        let is_starting = running.try_wait()?.is_none() && began.elapsed() < PATIENCE;
        ensure!(is_starting, "nats-server does not start; it must be 2.10 or later: {}", fs::read_to_string(&log)?);
        tokio::time::sleep(POLL).await;
    }
    Ok(running)
}
