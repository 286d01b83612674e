//! `cargo xtask perf rehearsal`: a chat service with `configs/chat.toml` on three nodes, while much goes wrong.
//!
//! The site is untidy, the backend and then the push worker are down, three users are greedy, and the leader is killed.
//! The run fails if an acknowledged message is lost, or an honest user is refused.

mod binder;
mod greed;
mod input;
mod output;
mod untidy;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use clap::value_parser;

use super::Size;
use super::results::{Results, Subject};
use super::site::{DEVICES, MB, Site, userid};
use crate::broker::Setup;
use crate::sweep::bar;

const CHAT_CONFIG: &str = include_str!("../../../configs/chat.toml");
const NODES: u8 = 3;
/// The size of every message.
const TEXT_BYTES: usize = 600;

/// The size of the rehearsal.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The broker's binary; `cargo xtask` builds and names it
    #[arg(long, env = "CIQADAMQ_BIN")]
    binary: PathBuf,
    /// Where the results go
    #[arg(long, default_value = ".")]
    out: PathBuf,
    /// Ordinary users, each with one device
    #[arg(long, default_value_t = 20_000, value_parser = value_parser!(u32).range(20..))]
    users: u32,
    /// Messages that each user sends while the backend is down, and gets while the push worker is down
    #[arg(long, default_value_t = 25, value_parser = value_parser!(u16).range(1..=500))]
    messages: u16,
    /// Messages a second, for all ordinary users together
    #[arg(long, default_value_t = 5000, value_parser = value_parser!(u32).range(1..))]
    rate: u32,
    /// Messages that the users with the most subscriptions and bindings each send to themselves
    #[arg(long, default_value_t = 1000)]
    wide_messages: u16,
    /// Messages that the fleet sends through its one login
    #[arg(long, default_value_t = 12_000)]
    fleet_messages: usize,
}

/// Runs the rehearsal, and writes `perf-rehearsal.csv`.
pub async fn run(args: &Args) -> anyhow::Result<()> {
    let work = async |site: &mut Site, results: &mut Results| rehearse(args, site, results).await;
    on_chat_site("perf-rehearsal", &args.binary, &args.out, args.fleet_user() + 1, work).await
}

/// Runs `work` on nodes with `configs/chat.toml`, and writes `TASK.csv` to `out`.
pub(super) async fn on_chat_site(
    task: &str,
    binary: &Path,
    out: &Path,
    users: usize,
    work: impl AsyncFnOnce(&mut Site, &mut Results) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    ensure!(cfg!(target_os = "linux"), "{task} needs Linux");
    let binary = binary.canonicalize().with_context(|| format!("cannot find `{}`", binary.display()))?;
    let env = vec![("RUST_LOG".into(), "warn,ciqadamq_session_log=info".into())];
    let setup = Setup { own: Some(binary), nodes: NODES, mqtt: chat_settings()?, has_amqp: true, env, ..Setup::of(0) };
    let progress = bar(1)?;
    let mut results = Results::create(out, task, progress.clone())?;
    let size = Size { sessions: users, nodes: NODES };
    results.begin(Subject { broker: "ciqadamq", version: String::new(), size });
    let mut site = Site::start(&setup, users * DEVICES, userid, &mut results).await?;
    if let Err(error) = work(&mut site, &mut results).await {
        results.print(&site.broker.last_log_lines());
        results.fail(&error);
    }
    progress.finish_and_clear();
    results.finish()
}

async fn rehearse(args: &Args, site: &mut Site, results: &mut Results) -> anyhow::Result<()> {
    untidy::leave_leftovers(site).await?;
    input::rehearse(args, site, results).await?;
    output::rehearse(args, site, results).await?;
    results.enter("end");
    results.record("peak_mb", site.peak_bytes()? / MB)?;
    results.record("disk_mb", site.disk_bytes()? / MB)
}

/// The file from the first key of `[mqtt]` on. The nodes' addresses are added in front of it.
fn chat_settings() -> anyhow::Result<String> {
    let (_, settings) = CHAT_CONFIG.split_once("\n[mqtt]\n").context("configs/chat.toml has no [mqtt]")?;
    Ok(settings.to_owned())
}

impl Args {
    fn users(&self) -> usize {
        self.users as usize
    }

    /// Its number follows those of the greedy users.
    fn fleet_user(&self) -> usize {
        self.users() + greed::USERS
    }

    /// The messages in each direction.
    fn total(&self) -> usize {
        self.users() * usize::from(self.messages)
    }

    /// The time that so many messages take at the chosen rate.
    fn time_for(&self, messages: usize) -> Duration {
        Duration::from_secs_f64(messages as f64 / f64::from(self.rate))
    }

    /// Waits until so many messages are due.
    async fn pace(&self, began: Instant, messages: usize) {
        tokio::time::sleep_until((began + self.time_for(messages)).into()).await;
    }
}

/// A payload that starts with `label`, which has no spaces.
fn text(label: impl std::fmt::Display) -> Vec<u8> {
    format!("{label:<TEXT_BYTES$}").into_bytes()
}
