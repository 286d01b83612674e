//! `cargo xtask perf storms`: how long a well-behaved client waits while others misbehave.
//!
//! Each scenario gets a fresh node with the default cost of password hashes. One device logs in, subscribes and receives
//! a QoS 1 message, again and again.

use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use hdrhistogram::Histogram;
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use crate::broker::{Broker, Kind, Setup};
use crate::mqtt::{self, ANSWER, Connection, Login, within};
use crate::table;

const DEVICE: &str = "perf-device";
const GUESS_PAUSE: Duration = Duration::from_millis(20);
/// With [`STALL_PAYLOAD_BYTES`], more than the sockets on both sides hold.
const STALL_MESSAGES: usize = 200;
const STALL_PAYLOAD_BYTES: usize = 128 * 1024;

const HEAD: [&str; 6] = ["scenario", "rounds", "login_p50_ms", "login_p99_ms", "message_p50_ms", "message_p99_ms"];

/// How to measure.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The broker's binary; `cargo xtask` builds and names it
    #[arg(long, env = "CIQADAMQ_BIN")]
    binary: Option<PathBuf>,
    /// Where the results go
    #[arg(long, default_value = ".")]
    out: PathBuf,
    /// Duration of each scenario
    #[arg(long, default_value_t = 10)]
    secs: u64,
    /// Sockets that send nothing; the broker allows 256 from one address
    #[arg(long, default_value_t = 250)]
    silent: usize,
    /// Connections that try wrong passwords at once
    #[arg(long, default_value_t = 200)]
    guessers: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scenario {
    Calm,
    Silent,
    Guesses,
    /// Each login takes over a connection that has stopped reading.
    Stalled,
}

/// Measures every scenario, and writes `perf-storms.csv`.
pub async fn run(args: &Args) -> anyhow::Result<()> {
    println!("{}", HEAD.join("  "));
    let mut rows = Vec::new();
    for scenario in [Scenario::Calm, Scenario::Silent, Scenario::Guesses, Scenario::Stalled] {
        let row = measure(scenario, args).await.with_context(|| format!("scenario {scenario:?}"))?;
        println!("{}", row.join("  "));
        rows.push(row);
    }
    fs::create_dir_all(&args.out).with_context(|| args.out.display().to_string())?;
    table::write(&args.out.join("perf-storms.csv"), &HEAD, &rows)
}

async fn measure(scenario: Scenario, args: &Args) -> anyhow::Result<Vec<String>> {
    let setup = Setup {
        own: args.binary.clone(),
        env: vec![("ARGON2_M_COST".into(), "9216".into()), ("ARGON2_T_COST".into(), "2".into())],
        // The silent sockets must outlast the measurement.
        mqtt: "connect_timeout_secs = 3600\n".into(),
        ..Setup::of(1)
    };
    let broker = Broker::start(Kind::Own, &setup).await?;
    let addr = broker.listeners.tcp[0];
    let login = broker.users.login(0).context("the broker has no user")?;
    let topic = broker.users.topic(0);
    let mut backend = Connection::open(addr, "perf-backend", broker.users.backend()).await?;
    // The first login costs a hash, and exempts the user from throttling.
    let mut device = Connection::open(addr, DEVICE, Some(login)).await?;
    device.subscribe(&topic, 1).await?;

    let mut silent = Vec::new();
    let mut guessers = JoinSet::new();
    match scenario {
        Scenario::Silent => {
            for _ in 0..args.silent {
                silent.push(TcpStream::connect(addr).await?);
            }
        }
        Scenario::Guesses => {
            for guesser in 0..args.guessers {
                guessers.spawn_local(guess(addr, guesser, login.username.clone()));
            }
        }
        Scenario::Calm | Scenario::Stalled => {}
    }

    let mut logins = Histogram::<u64>::new(3)?;
    let mut messages = Histogram::<u64>::new(3)?;
    let end = Instant::now() + Duration::from_secs(args.secs);
    while logins.is_empty() || Instant::now() < end {
        if scenario == Scenario::Stalled {
            let filling = vec![0; STALL_PAYLOAD_BYTES];
            for _ in 0..STALL_MESSAGES {
                publish(&mut backend, &topic, &filling).await?;
            }
        }
        let began = Instant::now();
        // The old connection stays open until this one has replaced it.
        device = Connection::open(addr, DEVICE, Some(login)).await?;
        logins.record(began.elapsed().as_micros() as u64)?;
        device.subscribe(&topic, 1).await?;

        let began = Instant::now();
        publish(&mut backend, &topic, b"hello").await?;
        let delivery = within(ANSWER, device.next()).await?;
        ensure!(delivery.kind() == mqtt::PUBLISH, "the device got a packet of type {}", delivery.kind());
        messages.record(began.elapsed().as_micros() as u64)?;
    }
    guessers.shutdown().await;
    drop((silent, device, backend));
    broker.stop().await?;

    let ms = |times: &Histogram<u64>, quantile| table::number(Some(times.value_at_quantile(quantile) as f64 / 1000.0));
    Ok(vec![
        format!("{scenario:?}").to_lowercase(),
        logins.len().to_string(),
        ms(&logins, 0.5),
        ms(&logins, 0.99),
        ms(&messages, 0.5),
        ms(&messages, 0.99),
    ])
}

/// Publishes at QoS 1 and waits for the acknowledgement.
async fn publish(backend: &mut Connection, topic: &str, payload: &[u8]) -> anyhow::Result<()> {
    let mut packet = Vec::new();
    mqtt::publish(topic, 1, 1, payload, &mut packet);
    within(ANSWER, backend.send(&packet)).await?;
    let response = within(ANSWER, backend.next()).await?;
    ensure!(response.kind() == mqtt::PUBACK, "the backend got a packet of type {}", response.kind());
    Ok(())
}

/// Tries wrong passwords until it is cancelled, for `victim` and for users that do not exist.
async fn guess(addr: SocketAddr, guesser: usize, victim: String) {
    for n in 0u64.. {
        let client_id = format!("guess-{guesser}-{n}");
        let username = if n % 2 == 0 { client_id.clone() } else { victim.clone() };
        let login = Login { username, password: client_id.clone() };
        // The broker refuses it, which is the point.
        let _ = Connection::open(addr, &client_id, Some(&login)).await;
        tokio::time::sleep(GUESS_PAUSE).await;
    }
}
