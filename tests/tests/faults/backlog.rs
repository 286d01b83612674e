//! A device that is mostly offline, so that its messages wait in files. Each must arrive with its own bytes.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use ciqadamq_tests::mqtt::{Event, Packet, Publish, kind};
use ciqadamq_tests::{Client, Cluster, Connect, Random, Version, eventually_within};

/// The backlog publishes this many bytes in about two seconds, so checkpoints soon move its messages to files.
pub const CHECKPOINT_BYTES: i64 = 512 << 10;
const MESSAGE_BYTES: usize = 16 << 10;
const PACE: Duration = Duration::from_millis(60);
const TOPIC: &str = "backlog";
const RESPONSE_WITHIN: Duration = Duration::from_secs(12);
/// The device leaves when it has had no message for this long, which is less than [`PACE`].
const SILENCE: Duration = Duration::from_millis(50);

type Numbers = BTreeSet<u64>;

pub struct Backlog {
    is_stopped: Arc<AtomicBool>,
    device: Connect,
    publisher: JoinHandle<Numbers>,
    reader: JoinHandle<Numbers>,
}

impl Backlog {
    pub fn start(cluster: &Cluster, random: &mut Random) -> Self {
        let account = cluster[1].superuser("backlog");
        let device = account.connect(Version::V5, "backlog-device").persistent(3600);
        cluster[1].connect_when_available(&device).0.subscribe(&[TOPIC]);
        let backend = account.connect(Version::V5, "backlog-backend");
        let nodes: Vec<_> = cluster.nodes().iter().map(|node| node.tcp).collect();
        let is_stopped = Arc::new(AtomicBool::new(false));
        let mut run = |work: fn(&Connect, &[SocketAddr], &AtomicBool, Random) -> Numbers, connect: Connect| {
            let (nodes, is_stopped, random) = (nodes.clone(), is_stopped.clone(), random.fork());
            thread::spawn(move || work(&connect, &nodes, &is_stopped, random))
        };
        let (publisher, reader) = (run(publish, backend), run(visit, device.clone()));
        Self { is_stopped, device, publisher, reader }
    }

    /// Stops publishing, and waits until the device has every acknowledged message.
    pub fn finish(self, cluster: &Cluster) {
        self.is_stopped.store(true, Relaxed);
        let acknowledged = self.publisher.join().expect("the backlog's publisher failed");
        let mut received = self.reader.join().expect("the backlog's device failed");
        let (mut device, _) = cluster[1].connect_when_available(&self.device);
        eventually_within(5 * RESPONSE_WITHIN, "the device has every acknowledged message", || {
            read(&mut device, &mut received, SILENCE);
            received.is_superset(&acknowledged).then_some(())
        });
        assert!(!acknowledged.is_empty());
        println!("{} messages of the backlog arrived with their own bytes", acknowledged.len());
    }
}

/// Returns the numbers that were acknowledged.
fn publish(backend: &Connect, nodes: &[SocketAddr], is_stopped: &AtomicBool, mut random: Random) -> Numbers {
    let mut acknowledged = Numbers::new();
    let mut client = None;
    for number in (0..).take_while(|_| !is_stopped.load(Relaxed)) {
        thread::sleep(PACE);
        client = client.or_else(|| connect(backend, nodes[random.below(nodes.len() as u64) as usize]));
        let Some(connected) = &mut client else { continue };
        connected.send_publish(&Publish::new(TOPIC, content(number), 1));
        match connected.next(RESPONSE_WITHIN) {
            Event::Packet(Packet::Ack { kind: kind::PUBACK, code: 0, .. }) => drop(acknowledged.insert(number)),
            _ => client = None,
        }
    }
    acknowledged
}

/// Visits the nodes in turn. Returns the numbers that have arrived.
fn visit(device: &Connect, nodes: &[SocketAddr], is_stopped: &AtomicBool, mut random: Random) -> Numbers {
    let mut received = Numbers::new();
    for node in nodes.iter().cycle().take_while(|_| !is_stopped.load(Relaxed)) {
        thread::sleep(random.millis(700, 1500));
        if let Some(mut client) = connect(device, *node) {
            read(&mut client, &mut received, Duration::from_secs(2));
        }
    }
    received
}

/// Reads and checks the messages that wait.
fn read(device: &mut Client, received: &mut Numbers, first_within: Duration) {
    let mut patience = first_within;
    while let Ok(message) = device.message_within(std::mem::replace(&mut patience, SILENCE)) {
        let number = u64::from_le_bytes(message.payload[..8].try_into().unwrap());
        assert!(message.topic == TOPIC && message.payload == content(number), "message {number} has other bytes");
        received.insert(number);
    }
}

fn connect(connect: &Connect, node: SocketAddr) -> Option<Client> {
    let mut client = Client::open(connect, node).ok()?;
    client.send(&connect.encode());
    matches!(client.next(RESPONSE_WITHIN), Event::Packet(Packet::Connack { code: 0, .. })).then_some(client)
}

/// A payload: the number, followed by pseudo-random bytes with that number as their seed.
fn content(number: u64) -> Vec<u8> {
    let mut random = Random::new(number);
    let rest = std::iter::repeat_with(|| random.below(u64::MAX));
    [number].into_iter().chain(rest).flat_map(u64::to_le_bytes).take(MESSAGE_BYTES).collect()
}
