//! A single node is killed at random moments under [`Traffic`]. `replication/crashes.rs` does the same to a cluster.
//!
//! `CIQADAMQ_CRASHES` and `CIQADAMQ_SEED` select the number of crashes and their moments.

use std::{slice, thread};

use ciqadamq_tests::{Broker, Random, Traffic, env_number};

fn one_node(crashes: u64, durability: &str) {
    let mut broker = Broker::start(Traffic::options().set("mqtt.durability", durability));
    let mut random = Random::from_env();
    let traffic = Traffic::start(slice::from_ref(&broker), &mut random);
    for _ in 0..env_number("CIQADAMQ_CRASHES").unwrap_or(crashes) {
        thread::sleep(random.millis(50, 550));
        broker.kill9();
        broker.start_again();
    }
    traffic.finish();
}

#[test]
fn nothing_acknowledged_is_lost_in_a_few_crashes() {
    one_node(5, "fsync");
}

#[test]
fn nothing_acknowledged_is_lost_in_a_few_crashes_of_the_process_with_interval_durability() {
    one_node(3, "interval");
}

#[test]
#[ignore = "takes minutes: a hundred crashes"]
fn nothing_acknowledged_is_lost_in_a_hundred_crashes() {
    one_node(100, "fsync");
}
