//! A running broker with its users, and what can be observed of it from outside.

use std::fs::{self, File};
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use tokio::time::sleep;

use super::results::Results;
use crate::broker::{Broker, Kind, Setup};
use crate::metrics::Metrics;
use crate::mqtt::Login;
use crate::process::{self, Started};

/// Devices of each user.
pub const DEVICES: usize = 3;
/// Bytes of a megabyte in the results.
pub const MB: f64 = 1e6;
/// The longest that an operation on all sessions may take.
pub const PATIENCE: Duration = Duration::from_secs(300);
/// A broker that is not calm after this much extra time is measured as it is.
const SETTLE_MAX: Duration = Duration::from_secs(30);
const SETTLE_STEP: Duration = Duration::from_millis(250);

/// The broker of one size.
pub struct Site {
    pub broker: Broker,
    pub sessions: usize,
    /// Users with devices. One more user, with this number, holds the unrelated chat.
    pub users: usize,
    /// The superuser. All users share its password.
    pub backend: Login,
    pub binary: PathBuf,
}

impl Site {
    /// Starts the nodes and imports the users for `sessions` devices.
    pub async fn start(
        setup: &Setup,
        sessions: usize,
        userid: fn(usize) -> String,
        results: &mut Results,
    ) -> anyhow::Result<Self> {
        let broker = Broker::start(Kind::Own, setup).await?;
        results.set_version(&broker.version);
        let backend = broker.users.backend().context("the broker has no superuser")?.clone();
        let binary = setup.own.clone().context("no binary is given")?;
        let site = Self { broker, sessions, users: sessions.div_ceil(DEVICES), backend, binary };
        fs::write(site.file("token"), &site.broker.apis[0].token)?;
        results.status(format!("importing {} users", site.users));
        site.import_users(userid).await.context("cannot import the users")?;
        Ok(site)
    }

    /// Gives every user the superuser's hash, so that the import hashes nothing.
    async fn import_users(&self, userid: fn(usize) -> String) -> anyhow::Result<()> {
        self.command(&["users", "export", "backend.csv", "--with-hashes"]).await?;
        let mut export = csv::Reader::from_path(self.file("backend.csv"))?;
        let column = export.headers()?.iter().position(|name| name == "password_hash");
        let row = export.records().next().context("the export has no user")??;
        let hash = column.and_then(|column| row.get(column)).context("the export has no hash")?;
        let mut import = csv::Writer::from_path(self.file("users.csv"))?;
        import.write_record(["username", "userid", "password_hash"])?;
        for user in 0..=self.users {
            import.write_record([&self.login(user).username, &userid(user), hash])?;
        }
        import.flush()?;
        self.command(&["users", "import", "users.csv"]).await
    }

    /// Runs the broker's command line against the first node. File names are relative to [`Self::file`].
    pub async fn command(&self, args: &[&str]) -> anyhow::Result<()> {
        let log = self.file("command.log");
        let mut command = Command::new(&self.binary);
        command.args(args).args(["--token-file", "token", "--api", &format!("http://{}", self.broker.apis[0].addr)]);
        command.current_dir(self.broker.node_dir(0)).env_clear();
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(File::create(&log)?);
        let mut running = Started::new(&mut command)?;
        let began = Instant::now();
        let name = args.join(" ");
        loop {
            if let Some(status) = running.try_wait()? {
                ensure!(status.success(), "`{name}` ended with {status}: {}", fs::read_to_string(&log)?.trim());
                return Ok(());
            }
            ensure!(began.elapsed() < PATIENCE, "`{name}` has not ended after {PATIENCE:?}");
            sleep(Duration::from_millis(10)).await;
        }
    }

    /// A temporary file.
    pub fn file(&self, name: &str) -> PathBuf {
        self.broker.node_dir(0).join(name)
    }

    pub fn login(&self, user: usize) -> Login {
        Login { username: format!("user-{user}"), password: self.backend.password.clone() }
    }

    pub fn nodes(&self) -> usize {
        self.broker.apis.len()
    }

    /// The MQTT address of a node. Higher numbers wrap around.
    pub fn addr(&self, node: usize) -> SocketAddr {
        self.broker.listeners.tcp[node % self.nodes()]
    }

    /// The CPU time of all nodes together.
    pub fn cpu(&self) -> anyhow::Result<Duration> {
        process::cpu(&self.broker.pids()).context("cannot read a node's CPU time")
    }

    /// The cores that all nodes together use during the next `period`.
    pub async fn cores_used(&self, period: Duration) -> anyhow::Result<f64> {
        let began = Instant::now();
        let before = self.cpu()?;
        sleep(period).await;
        Ok(self.cpu()?.saturating_sub(before).div_duration_f64(began.elapsed()))
    }

    /// The resident memory of the largest node.
    pub fn resident_bytes(&self) -> anyhow::Result<f64> {
        self.largest(|pid| process::resident_kb(&[pid]))
    }

    /// The highest resident memory of any node since [`Self::reset_peak`].
    pub fn peak_bytes(&self) -> anyhow::Result<f64> {
        self.largest(process::peak_kb)
    }

    pub fn reset_peak(&self) -> anyhow::Result<()> {
        self.broker.pids().into_iter().try_for_each(process::reset_peak).context("cannot reset the peak memory")
    }

    fn largest(&self, kb: impl Fn(u32) -> Option<u64>) -> anyhow::Result<f64> {
        let sizes: Option<Vec<u64>> = self.broker.pids().into_iter().map(kb).collect();
        Ok(sizes.and_then(|sizes| sizes.into_iter().max()).context("a node has ended")? as f64 * 1024.0)
    }

    /// The disk space of the largest data directory.
    pub fn disk_bytes(&self) -> anyhow::Result<f64> {
        let mut largest = 0;
        for node in 0..self.nodes() {
            largest = file_bytes(&self.broker.node_dir(node).join("data"))?.max(largest);
        }
        Ok(largest as f64)
    }

    /// Waits until the nodes have used little CPU time and kept their size for `calm`.
    pub async fn settle(&self, calm: Duration, results: &Results) -> anyhow::Result<()> {
        results.status("waiting for the broker to be calm");
        let deadline = Instant::now() + calm + SETTLE_MAX;
        let mut since = Instant::now();
        let mut size = self.resident_bytes()?;
        while since.elapsed() < calm {
            let is_busy = self.cores_used(SETTLE_STEP).await? > 0.25 * self.nodes() as f64;
            let resident = self.resident_bytes()?;
            // The allocator returns freed memory over several seconds.
            if is_busy || (resident - size).abs() > 0.02 * size {
                since = Instant::now();
                size = resident;
            }
            if Instant::now() > deadline {
                results.note("the broker does not become calm, so the next figures include other work");
                break;
            }
        }
        results.status("running");
        Ok(())
    }

    pub async fn metrics(&self) -> anyhow::Result<Metrics> {
        self.metrics_of_first(self.nodes()).await
    }

    pub async fn metrics_of_first(&self, nodes: usize) -> anyhow::Result<Metrics> {
        Metrics::scrape(&self.broker.apis[..nodes]).await
    }

    /// The bytes that count against the store's limit.
    pub async fn stored_bytes(&self) -> anyhow::Result<f64> {
        let response = self.broker.apis[0].request("GET /api/v1/store", "").await?;
        let status: serde_json::Value = serde_json::from_str(&response.body)?;
        status["bytes"].as_f64().with_context(|| format!("/api/v1/store returned status {}", response.status))
    }
}

pub fn userid(user: usize) -> String {
    format!("u{user}")
}

/// A userid in the form of a UUID, which ends with the user's number.
pub fn uuid(user: usize) -> String {
    format!("{:08x}-7c1e-4b6a-9d3f-{user:012x}", (user as u32).wrapping_mul(0x9E37_79B9))
}

/// A topic that only this user's devices receive.
pub fn private_topic(user: usize) -> String {
    format!("chat/{}/m/all", userid(user))
}

fn file_bytes(path: &Path) -> io::Result<u64> {
    let metadata = match fs::symlink_metadata(path) {
        // The broker deletes files while it runs.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
        other => other?,
    };
    if !metadata.is_dir() {
        return Ok(metadata.len());
    }
    fs::read_dir(path)?.map(|entry| file_bytes(&entry?.path())).sum()
}
