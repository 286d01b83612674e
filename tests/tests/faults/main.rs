//! A cluster under load while its nodes are killed, paused or given disk errors, and then recover.
//!
//! The parts are independent. The [`workload`] records what was acknowledged, the [`faults`] know nothing of it, and
//! the [`ledger`] checks for violations afterwards. [`Traffic`] checks persistent sessions, with no allowance for faults,
//! and the [`backlog`] does so for messages that wait in files.
//!
//! `CIQADAMQ_FAULTS_SEED` sets the seed, which is printed. The same seed repeats a run as far as threads and timing
//! allow. `CIQADAMQ_FAULTS_SECS` sets the duration. `cargo xtask faults --minutes N --seed S` sets both.
//! The seed also chooses the [`routing`] mode.
//!
//! `CIQADAMQ_FAULTS_ROUND_TRIP_MS` puts that round trip between the nodes. `CIQADAMQ_FAULTS_MIXED_BIN` names another
//! binary, which one or two nodes run. The flags are `--round-trip-ms` and `--mixed-with`.
//!
//! The [`week`] runs what honest people do, and the [`promise`] run fails the workers of a work queue. Both take the seed
//! and the duration. Their clients are [`actor`]s with a [`link`], and they collect [`violations`].
#![allow(clippy::unwrap_used)]

mod actor;
mod backlog;
mod distance;
mod faults;
mod ledger;
mod link;
mod promise;
mod routing;
mod violations;
mod week;
mod workload;

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ciqadamq_tests::{Cluster, Host, Random, Traffic, env_number};

use backlog::Backlog;
use ledger::Ledger;
use routing::Routing;
use workload::Workload;

/// The default duration, which every test run uses. It is long enough for a few faults.
const SHORT_SECS: u64 = 25;

#[test]
fn nothing_that_was_acknowledged_is_lost_whatever_node_fails() {
    let seed = env_number("CIQADAMQ_FAULTS_SEED").unwrap_or_else(|| {
        let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap();
        since.as_nanos() as u64 % 1_000_000
    });
    let secs = env_number("CIQADAMQ_FAULTS_SECS").unwrap_or(SHORT_SECS);
    let routing = Routing::of_seed(seed);
    println!("seed {seed}, {secs} s, routing {routing:?}");
    let mut random = Random::new(seed);
    let hosts = [(); 3].map(|()| Host::build());
    let options = routing.apply(Traffic::options()).set("mqtt.checkpoint_bytes", backlog::CHECKPOINT_BYTES);
    let round_trip = env_number("CIQADAMQ_FAULTS_ROUND_TRIP_MS").map(Duration::from_millis);
    let mut cluster = Cluster::prepare_with(3, round_trip, |node| hosts[usize::from(node) - 1].run(options.clone()));
    if let Some(zones) = cluster.zones() {
        println!("the round trip is {:.1?}", zones.measure_round_trip().unwrap());
    }
    if let Some(binary) = std::env::var_os("CIQADAMQ_FAULTS_MIXED_BIN") {
        mix(&mut cluster, binary.as_ref(), seed);
    }
    cluster.launch();
    let ledger = Arc::new(Ledger::default());
    let workload = Workload::start(&cluster, &ledger, &mut random);
    let traffic = Traffic::start(cluster.nodes(), &mut random);
    let backlog = Backlog::start(&cluster, &mut random);
    faults::each_disk_error(&mut cluster, &hosts, &ledger, &mut random);
    let end = Instant::now() + Duration::from_secs(secs);
    while Instant::now() < end {
        faults::one(&mut cluster, &hosts, &ledger, &mut random);
        traffic.wait_progress();
    }
    traffic.finish();
    backlog.finish(&cluster);
    let done = workload.stop();
    println!("{done}");
    ledger.check(&cluster);
}

/// Gives the binary to one node or two. Twelve consecutive seeds cover every choice in both routing modes.
fn mix(cluster: &mut Cluster, binary: &Path, seed: u64) {
    let choices = [&[1][..], &[2, 3], &[2], &[1, 3], &[3], &[1, 2]];
    let nodes = choices[seed as usize / 2 % choices.len()];
    println!("{nodes:?} run {}", binary.display());
    for node in nodes {
        cluster[*node].binary = Some(binary.into());
    }
}
