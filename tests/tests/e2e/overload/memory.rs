//! A node's memory does not depend on slow receivers, and its memory alarm stops the publishers.

mod alarm;
mod backend;
mod checkpoints;
mod crowds;
mod mid_packet;
mod order;
mod phones;
mod receivers;
mod rooms;
mod shared;
mod slow;
mod stalled;
mod uploads;

use ciqadamq_tests::amqp::Native;
use ciqadamq_tests::{Broker, BrokerOptions, Client, Connect, Version};

const LIMIT_BYTES: u64 = 256 << 20;

/// No timeout relieves the node of a client that has stopped reading.
fn options() -> BrokerOptions {
    BrokerOptions::new().set("limits.lag_secs", 0)
}

fn limited() -> BrokerOptions {
    options().set("limits.memory_bytes", LIMIT_BYTES as i64)
}

fn clean(node: &Native, client_id: &str) -> Connect {
    node.root.connect(Version::V5, client_id).keep_alive(0)
}

fn persistent(node: &Native, client_id: &str) -> Connect {
    clean(node, client_id).persistent(3600)
}

fn connect(node: &Native, login: &Connect) -> Client {
    node.broker.connect(login).accepted().0
}

fn subscriber(node: &Native, login: &Connect, filter: &str) -> Client {
    let mut client = connect(node, login);
    client.subscribe(&[filter]);
    client
}

fn shed_connections(node: &Native) -> f64 {
    node.broker.rest.metric("ciqadamq_queues_shed_total", &[])
}

/// A payload that names its stream and its number there.
fn payload(stream: usize, number: usize, bytes: usize) -> Vec<u8> {
    let mut payload = vec![(stream + number) as u8; bytes];
    payload[..8].copy_from_slice(&(number as u64).to_be_bytes());
    payload[8..16].copy_from_slice(&(stream as u64).to_be_bytes());
    payload
}

/// No piece of it equals the next, so a piece that is lost or repeated shows.
fn picture(bytes: usize) -> Vec<u8> {
    let mut picture = Vec::from_iter(0..251).repeat(bytes.div_ceil(251));
    picture.truncate(bytes);
    picture
}

/// Checks a payload, and returns its number.
#[track_caller]
fn number_of(received: &[u8], stream: usize, bytes: usize) -> usize {
    let number = u64::from_be_bytes(received[..8].try_into().unwrap()) as usize;
    assert!(received == payload(stream, number, bytes), "message {number} of stream {stream} has other content");
    number
}

#[track_caller]
fn assert_peak_within_limit(broker: &Broker) {
    let peak_kb = broker.peak_kb().unwrap();
    println!("peak resident memory: {peak_kb} kB");
    assert!(peak_kb << 10 < LIMIT_BYTES, "the node took {peak_kb} kB");
}
