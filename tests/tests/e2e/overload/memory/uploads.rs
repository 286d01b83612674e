//! A slow upload keeps its connection, and stops no delivery.

use std::thread;
use std::time::{Duration, Instant};

use ciqadamq_tests::mqtt::{self, Event, Packet, Publish, kind};
use ciqadamq_tests::{Client, Host, Version, WAIT, eventually, eventually_within};

use super::phones::{CLEAN, TICK, with_own_topics};
use super::{LIMIT_BYTES, clean, connect, limited, options, payload, persistent, shed_connections, subscriber};
use crate::backends::amqp::native::Native;

/// The upload takes over 6 s, and the Keep Alive would end after 4.5 s.
#[test]
fn an_upload_at_128_kbit_s_may_last_longer_than_the_keep_alive() {
    let node = Native::start(options());
    let mut receiver = subscriber(&node, &clean(&node, "receiver"), "upload");
    let picture = payload(0, 1, 100_000);
    let mut phone = connect(&node, &clean(&node, "phone").keep_alive(3));
    for piece in mqtt::publish(Version::V5, &Publish::new("upload", &picture, 1), 1).chunks(1600) {
        thread::sleep(TICK);
        phone.send(piece);
    }
    assert_eq!(phone.expect_ack(kind::PUBACK, 1), 0);
    assert!(receiver.message().payload == picture);
}

#[test]
fn a_sender_that_only_drips_bytes_exceeds_its_keep_alive() {
    const KEEP_ALIVE_TIMEOUT: u8 = 0x8d;
    let node = Native::start(options());
    let upload = mqtt::publish(Version::V5, &Publish::new("upload", payload(0, 1, 100_000), 1), 1);
    let mut sender = connect(&node, &clean(&node, "sender").keep_alive(1));
    let began = Instant::now();
    let end = upload.chunks(10).take_while(|_| began.elapsed() < 2 * WAIT).find_map(|bytes| {
        sender.send(bytes);
        Some(sender.next(Duration::from_millis(200))).filter(|event| !matches!(event, Event::Timeout))
    });
    assert!(matches!(end, Some(Event::Packet(Packet::Disconnect { code: KEEP_ALIVE_TIMEOUT, .. }))), "{end:?}");
}

#[test]
fn incomplete_uploads_above_the_budget_stop_no_delivery() {
    let node = Native::start(options().set("limits.memory_bytes", "512MB"));
    let large = payload(0, 1, 900_000);
    let upload = mqtt::publish(Version::V5, &Publish::new("upload", &large, 1), 1);
    let (most, rest) = upload.split_at(upload.len() - 1);
    let mut senders: Vec<_> =
        (0..150).map(|number| connect(&node, &clean(&node, &format!("sender{number}")))).collect();
    senders.iter_mut().for_each(|sender| sender.send(most));
    let buffered_bytes = || node.broker.rest.metric("ciqadamq_buffered_bytes", &[]);
    eventually("the uploads take over a quarter of the memory", || (buffered_bytes() > 134.5e6).then_some(()));

    let mut worker = subscriber(&node, &persistent(&node, "worker"), "$share/workers/chatsync");
    connect(&node, &clean(&node, "backend")).publish_burst([Publish::new("chatsync", &large, 1)]);
    assert!(worker.message().payload == large);
    for mut sender in senders {
        sender.send(rest);
        assert!(sender.expect_ack(kind::PUBACK, 1) < 0x80);
    }
}

#[test]
fn a_backend_that_the_alarm_pauses_keeps_its_connection_while_users_hold_memory() {
    let site = Site::start();
    let _phones = site.begin_phone_uploads(60);
    let mut backend = site.begin_backend_uploads(1).remove(0);
    // The backend holds more than any phone, and for longer than a phone may.
    thread::sleep(Duration::from_millis(1200));

    site.raise_alarm();
    backend.send_rest();
    eventually("the node disconnects a client", || (shed_connections(&site.node) > 0.0).then_some(()));
    site.set_memory_percent(50);
    assert!(backend.is_acknowledged());
}

/// The phones hold less than the queues may always keep. Together with the backends they hold more.
#[test]
fn backends_lose_their_connections_in_a_lasting_alarm_and_cost_no_phone_its_own() {
    let site = Site::start();
    let phones = site.begin_phone_uploads(30);
    let _backends = site.begin_backend_uploads(8);

    site.raise_alarm();
    eventually_within(2 * WAIT, "the node disconnects a client", || (shed_connections(&site.node) > 0.0).then_some(()));
    site.set_memory_percent(50);
    for mut phone in phones {
        phone.send_rest();
        assert!(phone.is_acknowledged());
    }
}

/// A node whose use of memory the test sets.
struct Site {
    node: Native,
    host: Host,
}

impl Site {
    fn start() -> Self {
        let host = Host::build();
        let site = Self { node: Native::start(host.run(limited())), host };
        site.set_memory_percent(50);
        site
    }

    fn set_memory_percent(&self, percent: i64) {
        self.host.set_resident_bytes(Some(LIMIT_BYTES as i64 / 100 * percent));
    }

    fn raise_alarm(&self) {
        self.set_memory_percent(91);
        eventually("the alarm is on", || (self.metric("ciqadamq_memory_alarm") == 1.0).then_some(()));
    }

    fn begin_phone_uploads(&self, phones: usize) -> Vec<Upload> {
        let phones = with_own_topics(&self.node, phones, CLEAN).into_iter().map(|(phone, _)| phone);
        self.begin_uploads(phones.collect(), 400_000)
    }

    fn begin_backend_uploads(&self, backends: usize) -> Vec<Upload> {
        let backend = |number| connect(&self.node, &clean(&self.node, &format!("backend{number}")));
        self.begin_uploads((0..backends).map(backend).collect(), 900_000)
    }

    fn begin_uploads(&self, clients: Vec<Client>, bytes: usize) -> Vec<Upload> {
        let buffered_bytes = || self.metric("ciqadamq_buffered_bytes") as usize;
        let expected_bytes = buffered_bytes() + clients.len() * bytes;
        let uploads = clients.into_iter().map(|client| Upload::begin(client, bytes)).collect();
        eventually("the node has read the uploads", || (buffered_bytes() >= expected_bytes).then_some(()));
        uploads
    }

    fn metric(&self, name: &str) -> f64 {
        self.node.broker.rest.metric(name, &[])
    }
}

/// A PUBLISH that lacks its last byte.
struct Upload {
    client: Client,
    rest: Vec<u8>,
}

impl Upload {
    fn begin(mut client: Client, bytes: usize) -> Self {
        let mut packet = mqtt::publish(Version::V5, &Publish::new("chatsync", payload(0, 1, bytes), 1), 1);
        let rest = packet.split_off(packet.len() - 1);
        client.send(&packet);
        Self { client, rest }
    }

    fn send_rest(&mut self) {
        self.client.send(&self.rest);
    }

    fn is_acknowledged(&mut self) -> bool {
        self.client.expect_ack(kind::PUBACK, 1) < 0x80
    }
}
