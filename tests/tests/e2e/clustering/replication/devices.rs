//! Nine persistent sessions, and the messages that they must receive.

use std::collections::HashSet;

use ciqadamq_tests::mqtt::{Packet, Publish, kind};
use ciqadamq_tests::{Account, Broker, Client, Connect, Version};

pub const TOPIC: &str = "chat/devices/x";
/// Each payload is this text and a number.
pub const PAYLOAD: &str = "private message ";

pub struct Devices {
    pub root: Account,
    connects: Vec<Connect>,
    published: u32,
    received: u32,
}

impl Devices {
    /// Creates the users and sessions. The devices subscribe only here, and go offline.
    pub fn create(node: &Broker) -> Self {
        let (root, user) = (node.superuser("devices-backend"), node.user("devices"));
        let connect = |n: usize| user.connect(Version::COMMON[n % 2], &format!("device-{n}")).persistent(600);
        let connects: Vec<_> = (0..9).map(connect).collect();
        for connect in &connects {
            let (mut device, _) = node.connect_when_available(connect);
            assert_eq!(device.try_subscribe(&[(TOPIC, 2)]), [2]);
            device.disconnect();
        }
        Self { root, connects, published: 0, received: 0 }
    }

    /// Moves all devices to `node` and publishes 20 messages there. Four devices are offline. The five returned ones
    /// acknowledge nothing, so their messages stay in flight.
    #[track_caller]
    pub fn load(&mut self, node: &Broker) -> Vec<Client> {
        let mut online = self.resume(node);
        online.drain(5..).for_each(Client::cut);
        self.publish(node, 20);
        online
    }

    /// Publishes at QoS 1 and 2 in turn, and waits for the acknowledgements.
    #[track_caller]
    pub fn publish(&mut self, node: &Broker, count: u32) {
        let mut backend = self.backend(node);
        let numbers = self.published..self.published + count;
        backend.publish_burst(numbers.map(|n| Publish::new(TOPIC, format!("{PAYLOAD}{n}"), 1 + (n % 2) as u8)));
        self.published += count;
    }

    /// Connects a superuser with a clean session.
    #[track_caller]
    pub fn backend(&self, node: &Broker) -> Client {
        node.connect_when_available(&self.root.connect(Version::V5, "").keep_alive(600)).0
    }

    /// Checks on `node` that each device has its session, its subscription and all messages, in order and QoS 2 once.
    #[track_caller]
    pub fn check(&mut self, node: &Broker) {
        let devices = self.resume(node);
        self.publish(node, 2);
        for mut device in devices {
            self.receive(&mut device);
            device.disconnect();
        }
        self.received = self.published;
    }

    #[track_caller]
    fn resume(&self, node: &Broker) -> Vec<Client> {
        let (devices, connacks): (Vec<_>, Vec<_>) =
            self.connects.iter().map(|c| node.connect_when_available(c)).unzip();
        let present = connacks.iter().filter(|connack| connack.session_present).count();
        assert_eq!(present, devices.len(), "sessions present at {}", node.tcp);
        devices
    }

    /// Reads up to the last PUBREL. After that, the broker must not send any of the QoS 2 messages again.
    #[track_caller]
    fn receive(&self, device: &mut Client) {
        let (mut next, mut unreleased) = (self.received, HashSet::new());
        while next < self.published || !unreleased.is_empty() {
            match device.packet() {
                Packet::Publish(message) => {
                    let number: u32 = message.text().strip_prefix(PAYLOAD).unwrap().parse().unwrap();
                    let id = message.packet_id.unwrap();
                    assert_eq!(u32::from(message.qos), 1 + number % 2, "the QoS of message {number}");
                    // A node may fail before it commits the PUBACKs of the previous check.
                    if message.qos == 2 || number >= self.received {
                        assert_eq!(number, next, "a message is lost, reordered or repeated");
                        next += 1;
                    }
                    unreleased.extend((message.qos == 2).then_some(id));
                    device.ack(if message.qos == 2 { kind::PUBREC } else { kind::PUBACK }, id);
                }
                Packet::Ack { kind: kind::PUBREL, id, .. } => {
                    unreleased.remove(&id);
                    device.ack(kind::PUBCOMP, id);
                }
                other => panic!("expected message {next}, got {other:?}"),
            }
        }
    }
}
