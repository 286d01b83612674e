//! Three nodes bridge both ways while one is killed, Kafka is down for a minute, and another is drained.

use std::net::SocketAddr;
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use ciqadamq_tests::kafka::{Record, Script};
use ciqadamq_tests::mqtt::{self, Answer, Event, Packet, Publish, kind};
use ciqadamq_tests::{Account, BrokerOptions, Client, Cluster, Connect, Version, eventually_within};

use super::{EGRESS, INGRESS, Kafka, WAIT, queue_session, repeats_in, sample, start_cluster, wait_for_log};

/// The number of publishers, and also of partitions.
const STREAMS: usize = 4;
const EACH: usize = 25_000;
/// Each stream sends this many messages at a time, evenly over [`DURATION`].
const STEP: usize = 250;
const DURATION: Duration = Duration::from_secs(150);
const OUTAGE: Duration = Duration::from_secs(60);
const GROWTH_MAX_MB: u64 = 100;

#[test]
#[ignore = "takes minutes"]
fn three_nodes_lose_nothing_and_keep_the_order() {
    let (mut from_mqtt, mut to_mqtt) = (Kafka::start(), Kafka::start());
    // The mock keeps only 5 MB of each partition.
    let compression = ("[bridges.properties]", "[bridges.properties]\n'compression.type' = 'gzip'");
    let files = [(EGRESS, sample(EGRESS, &from_mqtt, &[compression])), (INGRESS, sample(INGRESS, &to_mqtt, &[]))];
    let mut cluster = start_cluster(&BrokerOptions::new(), &files);
    let root = cluster[1].superuser("root");
    let nodes: Vec<_> = cluster.nodes().iter().map(|node| node.tcp).collect();
    let worker = root.connect(Version::V5, "worker").persistent(3600).keep_alive(0);
    let mut client = connect(&nodes, &worker);
    client.subscribe(&["$share/workers/fanout/#"]);
    cluster.nodes().iter().for_each(|node| wait_for_log(node, "this node reads from Kafka"));
    to_mqtt.wait_for_offsets(4, 0);
    let writer = Script::start(&mut to_mqtt.client(&["write"]));

    let began = Instant::now();
    let (nodes, root) = (&nodes, &root);
    let (resent, records, (received, redelivered), warm) = thread::scope(|scope| {
        let publishers: Vec<_> = (0..STREAMS).map(|id| scope.spawn(move || publish(nodes, root, id, began))).collect();
        let receiver = scope.spawn(|| receive(client, nodes, &worker));
        scope.spawn(move || write(writer, began));

        sleep(DURATION / 10);
        let warm = memory(&cluster, "before the faults");
        let killed = writing_node(&cluster);
        cluster.kill(killed);
        sleep(DURATION / 15);
        cluster[killed].start_again();
        sleep(DURATION / 15);
        [&mut from_mqtt, &mut to_mqtt].into_iter().for_each(|kafka| kafka.order("down"));
        sleep(OUTAGE);
        memory(&cluster, "at the end of the outage");
        [&mut from_mqtt, &mut to_mqtt].into_iter().for_each(|kafka| kafka.order("up"));
        let reader = scope.spawn(from_mqtt.reader(STREAMS * EACH));
        sleep(DURATION / 8);
        let drained = Some(writing_node(&cluster)).filter(|node| *node != killed).unwrap_or(killed % 3 + 1);
        println!("killed node {killed}; draining node {drained} after {:.0?}", began.elapsed());
        cluster[drained].restart();
        let resent: usize = publishers.into_iter().map(|publisher| publisher.join().unwrap()).sum();
        (resent, reader.join().unwrap(), receiver.join().unwrap(), warm)
    });

    let numbers = |id: usize| {
        let own = records.iter().filter_map(move |record| record.value.strip_prefix(&format!("{id} ")));
        own.map(|number| number.parse().unwrap())
    };
    let egress: usize = (0..STREAMS).map(|id| repeats_in(numbers(id), EACH)).sum();
    println!("to Kafka: {} messages, {egress} repeats; the publishers sent {resent} again", STREAMS * EACH);
    let ingress: usize = received.into_iter().map(|numbers| repeats_in(numbers, EACH)).sum();
    println!(
        "from Kafka: {} records, {ingress} repeats; {redelivered} were in flight when the subscriber moved",
        STREAMS * EACH
    );
    cluster.nodes().iter().for_each(|node| assert!(!node.log().contains("panicked"), "{}", node.log()));
    let last = memory(&cluster, "at the end");
    assert!(last < warm + GROWTH_MAX_MB, "a node grew from {warm} to {last} MB");
}

/// Prints each node's resident memory, and returns the largest in megabytes.
fn memory(cluster: &Cluster, when: &str) -> u64 {
    let all: Vec<_> = cluster.nodes().iter().map(|node| node.resident_kb().unwrap_or(0) / 1000).collect();
    println!("memory {when}: {all:?} MB");
    all.into_iter().max().unwrap()
}

fn writing_node(cluster: &Cluster) -> u8 {
    let session =
        eventually_within(WAIT, "a node writes", || queue_session(&cluster[1]).filter(|one| one["online"] == true));
    session["node"].as_u64().unwrap() as u8
}

fn connect(nodes: &[SocketAddr], connect: &Connect) -> Client {
    let attempt = |node: &SocketAddr| {
        let mut client = Client::open(connect, *node).ok()?;
        client.send(&connect.encode());
        if let Answer::Accepted(client, _) = client.connack_within(WAIT) { Some(*client) } else { None }
    };
    eventually_within(WAIT, "a node takes the client", || nodes.iter().find_map(attempt))
}

/// Yields the first number of each step when it is due.
fn steps(began: Instant) -> impl Iterator<Item = usize> {
    let due = move |first: usize| began + DURATION.mul_f64(first as f64 / EACH as f64);
    (0..EACH).step_by(STEP).inspect(move |first| sleep(due(*first).saturating_duration_since(Instant::now())))
}

/// Returns how many messages it sent again, because they were not acknowledged.
fn publish(nodes: &[SocketAddr], root: &Account, id: usize, began: Instant) -> usize {
    let mut nodes = nodes.to_vec();
    nodes.rotate_left(id % 3);
    // Use MQTT 3.1.1. In MQTT 5, a node without a lease can refuse one message and accept the next, so the resent one
    // would be out of order.
    let login = root.connect(Version::V311, &format!("publisher-{id}")).keep_alive(0);
    let (mut client, mut resent) = (connect(&nodes, &login), 0);
    for first in steps(began) {
        let mut open = first..first + STEP;
        loop {
            let encode = |number| {
                mqtt::publish(Version::V311, &Publish::new("updates", format!("{id} {number}"), 1), client.packet_id())
            };
            let packets: Vec<_> = open.clone().flat_map(encode).collect();
            client.send(&packets);
            while !open.is_empty() && matches!(client.next(WAIT), Event::Packet(Packet::Ack { code: 0, .. })) {
                open.next();
            }
            if open.is_empty() {
                break;
            }
            resent += open.len();
            client = connect(&nodes, &login);
        }
    }
    println!("publisher {id} has finished after {:.0?}", began.elapsed());
    resent
}

fn write(mut writer: Script, began: Instant) {
    for first in steps(began) {
        for number in first..first + STEP {
            (0..STREAMS).for_each(|partition| writer.write(&Record::new(partition, partition, number)));
        }
        writer.flush();
    }
    writer.finish();
}

/// Returns the numbers of each partition, and how many repeats came first on a new connection.
fn receive(mut client: Client, nodes: &[SocketAddr], login: &Connect) -> ([Vec<usize>; STREAMS], usize) {
    let mut received: [Vec<usize>; STREAMS] = Default::default();
    let (mut next, mut redelivered, mut has_moved) = ([0; STREAMS], 0, false);
    while next != [EACH; STREAMS] {
        match client.next(OUTAGE + WAIT) {
            Event::Packet(Packet::Publish(message)) => {
                client.ack(kind::PUBACK, message.packet_id.unwrap());
                let partition: usize = message.topic.strip_prefix("fanout/").unwrap().parse().unwrap();
                let number: usize = message.text().parse().unwrap();
                has_moved &= number < next[partition];
                redelivered += usize::from(has_moved);
                next[partition] = next[partition].max(number + 1);
                received[partition].push(number);
            }
            Event::Timeout => panic!("the partitions have stopped at {next:?}"),
            Event::Closed => (client, has_moved) = (connect(nodes, login), true),
            Event::Packet(_) => {}
        }
    }
    println!("the subscriber has all records");
    (received, redelivered)
}
