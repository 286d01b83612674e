//! A cluster under load while its nodes are killed, paused or given disk errors, and then recover.
//!
//! The parts are independent. The [`workload`] records what was acknowledged, the [`faults`] know nothing of it, and
//! the [`ledger`] checks for violations afterwards. [`Traffic`] checks persistent sessions, with no allowance for faults,
//! and the [`backlog`] does so for messages that wait in files.
//!
//! `CIQADAMQ_FAULTS_SEED` sets the seed, which is printed. The same seed repeats a run as far as threads and timing
//! allow. `CIQADAMQ_FAULTS_SECS` sets the duration. `cargo xtask faults --minutes N --seed S` sets both.
//!
//! The [`week`] has no such faults. It runs what honest people do, and takes the same two variables.
#![allow(clippy::unwrap_used)]

mod backlog;
mod faults;
mod ledger;
mod week;
mod workload;

use std::sync::Arc;
use std::time::{Duration, Instant};

use ciqadamq_tests::{Cluster, Host, Random, Traffic, env_number};

use backlog::Backlog;
use ledger::Ledger;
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
    println!("seed {seed}, {secs} s");
    let mut random = Random::new(seed);
    let hosts = [(); 3].map(|()| Host::build());
    let options = Traffic::options().set("mqtt.checkpoint_bytes", backlog::CHECKPOINT_BYTES);
    let mut cluster = Cluster::start(3, |node| hosts[usize::from(node) - 1].run(options.clone()));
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
