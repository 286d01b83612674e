//! Measures what each fault of one node costs the clients of the other two. It asserts no duration and no rate.
//!
//! Each round of a fault gets a new cluster. On each healthy node, one client publishes QoS 1 messages to a persistent subscriber
//! on the other, and waits for each acknowledgement before it sends the next. Use a release build on an idle machine:
//!
//! ```sh
//! CIQADAMQ_BIN=$PWD/target/release/ciqadamq cargo test --workspace --test e2e -- --ignored --nocapture measurement::
//! ```

use std::net::SocketAddr;
use std::ops::Range;
use std::thread;
use std::time::{Duration, Instant};

use ciqadamq_tests::mqtt::{Event, Packet, Publish, kind};
use ciqadamq_tests::{Client, Connect, Partition, Signal, Version};

use super::site::Site;
use super::store::{self, Queue};

const WARM_UP: Duration = Duration::from_millis(500);
/// The rates are measured over this long before the fault, and over this long at the end of the round.
const SAMPLE: Duration = Duration::from_secs(2);
const FAULT: Duration = Duration::from_secs(6);
const POLL: Duration = Duration::from_millis(50);
/// The time of a sync varies from one second to the next, and the rates with it.
const ROUNDS: usize = 5;
const DAY_SECS: i32 = 86_400;

/// The cluster of one measurement.
struct Scene {
    site: Site,
    queue: Queue,
    faulty: u8,
    healthy: [u8; 2],
    partition: Option<Partition>,
}

type Fault = (&'static str, fn(&mut Scene));

const KILL: Fault = ("SIGKILL", |scene| scene.site.cluster.kill(scene.faulty));
const CLOCK: Fault = ("clock a day ahead", |scene| scene.site.host(scene.faulty).set_clock_offset(DAY_SECS));
const HANG: Fault = ("syncs hang", |scene| scene.site.host(scene.faulty).set_sync_delay(Duration::MAX));
const PARTITION: Fault = ("partitioned", |scene| {
    scene.partition = Some(scene.site.cluster.partition(scene.faulty, &scene.healthy));
});

const OF_THE_LEADER: &[Fault] = &[
    KILL,
    ("SIGTERM", |scene| scene.site.cluster[scene.faulty].signal(Signal::Term)),
    CLOCK,
    ("syncs take 2 s", |scene| scene.site.host(scene.faulty).set_sync_delay(Duration::from_secs(2))),
    HANG,
    PARTITION,
    ("cannot be called", |scene| {
        scene.partition = Some(scene.site.cluster.block_calls(&scene.healthy.map(|node| (node, scene.faulty))));
    }),
    ("cut from one follower", |scene| {
        scene.partition = Some(scene.site.cluster.partition(scene.faulty, &scene.healthy[..1]));
    }),
    ("damaged payload", read_a_damaged_payload),
];
const OF_A_FOLLOWER: &[Fault] = &[CLOCK, HANG, PARTITION];

#[test]
#[ignore = "a measurement"]
fn gap_and_rate_after_each_fault() {
    let mut rows = Vec::new();
    for (role, position, faults) in [("leader", 0, OF_THE_LEADER), ("follower", 1, OF_A_FOLLOWER)] {
        for (name, inject) in faults {
            let rounds = (0..ROUNDS).map(|_| measure(position, *inject)).collect();
            rows.push(format!("| {role} | {name} | {} |", summarize(rounds)));
        }
    }
    println!("| faulty node | fault | longest gap, ms | messages/s before | messages/s after | after / before |");
    println!("| --- | --- | --- | --- | --- | --- |");
    println!("{}", rows.join("\n"));
}

/// The figures of one fault on one cluster.
struct Round {
    gap: Duration,
    /// The gap had not ended when the round did.
    is_stalled: bool,
    before: f64,
    after: f64,
}

impl Round {
    fn ratio(&self) -> f64 {
        self.after / self.before
    }
}

/// Returns the longest gap of all rounds, and the rates of the round with the median ratio.
fn summarize(mut rounds: Vec<Round>) -> String {
    let gap = rounds.iter().map(|round| round.gap).max().unwrap();
    let note = if rounds.iter().any(|round| round.is_stalled) { " or more" } else { "" };
    rounds.sort_by(|a, b| a.ratio().total_cmp(&b.ratio()));
    let median = &rounds[rounds.len() / 2];
    format!("{}{note} | {:.0} | {:.0} | {:.2}", gap.as_millis(), median.before, median.after, median.ratio())
}

/// `position` counts the nodes from the leader.
fn measure(position: usize, inject: fn(&mut Scene)) -> Round {
    let (site, mut nodes) = Site::start(store::options());
    nodes.rotate_left(position);
    let [faulty, first, second] = nodes;
    let queue = Queue::create(&site.cluster[faulty]);
    Queue::publish(&mut queue.backend(&site.cluster[faulty]), 0..1);
    queue.checkpoint(&site.cluster[faulty], 0);
    let routes = [(first, second), (second, first)].map(|(from, to)| MeasuredPath::open(&site, &queue, from, to));
    let mut scene = Scene { site, queue, faulty, healthy: [first, second], partition: None };

    let fault_at = Instant::now() + WARM_UP + SAMPLE;
    let end = fault_at + FAULT;
    let acknowledged = thread::scope(|scope| {
        let publishers = routes.each_ref().map(|route| {
            scope.spawn(move || route.receive(end));
            scope.spawn(move || route.publish(end))
        });
        thread::sleep(fault_at - Instant::now());
        inject(&mut scene);
        publishers.map(|publisher| publisher.join().unwrap())
    });

    let before = rate(&acknowledged, fault_at - SAMPLE..fault_at);
    let after = rate(&acknowledged, end - SAMPLE..end);
    assert!(before > 0.0, "nothing was acknowledged before the fault");
    let gap = acknowledged.iter().map(|times| longest_gap(times, fault_at..end)).max().unwrap();
    let is_stalled = acknowledged.iter().any(|times| times.last().is_none_or(|last| *last < end - SAMPLE));
    Round { gap, is_stalled, before, after }
}

fn read_a_damaged_payload(scene: &mut Scene) {
    let node = &scene.site.cluster[scene.faulty];
    store::find(node, "payloads", 0).unwrap().flip_bit();
    if let Some(mut device) = connect(&scene.queue.session, node.tcp, Instant::now() + SAMPLE) {
        // The node notices the damage when it tries to deliver the message.
        device.next(SAMPLE);
    }
}

fn rate(acknowledged: &[Vec<Instant>], period: Range<Instant>) -> f64 {
    let count = acknowledged.iter().flatten().filter(|time| period.contains(*time)).count();
    count as f64 / (period.end - period.start).as_secs_f64()
}

fn longest_gap(times: &[Instant], period: Range<Instant>) -> Duration {
    let mut points = vec![period.start];
    points.extend(times.iter().filter(|time| period.contains(*time)));
    points.push(period.end);
    points.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap()
}

/// A publisher on one node, and its persistent subscriber on another. Both reconnect to the same node.
struct MeasuredPath {
    topic: String,
    publisher: Connect,
    publisher_node: SocketAddr,
    subscriber: Connect,
    subscriber_node: SocketAddr,
}

impl MeasuredPath {
    fn open(site: &Site, queue: &Queue, from: u8, to: u8) -> Self {
        let topic = format!("measured/{from}");
        let publisher = queue.root.connect(Version::V5, &format!("publisher-{from}"));
        let subscriber = queue.root.connect(Version::V5, &format!("subscriber-{to}")).persistent(600);
        site.cluster[to].connect_when_available(&subscriber).0.subscribe(&[&topic]);
        let publisher_node = site.cluster[from].tcp;
        let subscriber_node = site.cluster[to].tcp;
        Self { topic, publisher, publisher_node, subscriber, subscriber_node }
    }

    /// Returns the time of each acknowledgement.
    fn publish(&self, end: Instant) -> Vec<Instant> {
        let message = Publish::new(&self.topic, [0; 64], 1);
        let mut times = Vec::new();
        while let Some(mut client) = connect(&self.publisher, self.publisher_node, end) {
            while Instant::now() < end {
                client.send_publish(&message);
                match client.next(end - Instant::now()) {
                    Event::Packet(Packet::Ack { kind: kind::PUBACK, code: 0, .. }) => times.push(Instant::now()),
                    Event::Packet(Packet::Ack { .. }) => thread::sleep(POLL),
                    _ => break,
                }
            }
        }
        times
    }

    fn receive(&self, end: Instant) {
        while let Some(mut client) = connect(&self.subscriber, self.subscriber_node, end) {
            while Instant::now() < end && client.message_within(end - Instant::now()).is_ok() {}
        }
    }
}

/// Tries until `end`.
fn connect(connect: &Connect, node: SocketAddr, end: Instant) -> Option<Client> {
    while Instant::now() < end {
        if let Ok(mut client) = Client::open(connect, node) {
            client.send(&connect.encode());
            if let Event::Packet(Packet::Connack { code: 0, .. }) = client.next(end - Instant::now()) {
                return Some(client);
            }
        }
        thread::sleep(POLL);
    }
    None
}
