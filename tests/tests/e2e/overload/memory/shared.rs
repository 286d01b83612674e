//! The receivers of one message share its payload, whatever its source and their transport. They hold no copy of one
//! that is on the disk.

use std::io::{Read as _, Write as _};
use std::net::SocketAddr;
use std::process::{Child, Stdio};

use ciqadamq_tests::amqp::{Native, Queue};
use ciqadamq_tests::mqtt::{self, Publish};
use ciqadamq_tests::openssl::{P256, issue};
use ciqadamq_tests::{BrokerOptions, Client, Connect, Link, Version, eventually, free_addresses, programs};

use super::{clean, connect, options, persistent, picture, subscriber};

const RECEIVERS: usize = 24;
const BYTES: usize = 4_000_000;

fn start(options: BrokerOptions) -> Native {
    Native::start(options.set("mqtt.max_packet_size", 2 * BYTES as i64))
}

fn publish(node: &Native, message: Publish) {
    connect(node, &clean(node, "backend")).publish_burst([message]);
}

fn names() -> impl Iterator<Item = String> {
    (0..RECEIVERS).map(|number| format!("receiver{number}"))
}

fn metric(node: &Native, name: &str) -> usize {
    node.broker.rest.metric(name, &[]) as usize
}

/// Runs a step that gives the video to all receivers, none of which reads it yet.
#[track_caller]
fn assert_copies<T>(node: &Native, copies: usize, step: impl FnOnce() -> T) -> T {
    let before_kb = node.broker.resident_kb().unwrap();
    let result = step();
    eventually("all receivers are being written to", || {
        (metric(node, "ciqadamq_delivery_direct_total") >= RECEIVERS).then_some(())
    });
    let growth = node.broker.resident_kb().unwrap().saturating_sub(before_kb) as usize * 1024;
    assert!(growth < RECEIVERS * BYTES / 2, "the node has grown by {growth} bytes");
    eventually("the buffers count these copies", || {
        (copies * BYTES..(2 * copies + 1) * BYTES).contains(&metric(node, "ciqadamq_buffered_bytes")).then_some(())
    });
    result
}

#[track_caller]
fn assert_released(node: &Native) {
    eventually("the payload is released", || (metric(node, "ciqadamq_buffered_bytes") == 0).then_some(()));
}

#[track_caller]
fn assert_all_get(node: &Native, mut receivers: Vec<Client>, video: &[u8]) {
    assert!(receivers.iter_mut().all(|receiver| receiver.message().payload == video && receiver.ping()));
    assert_released(node);
}

#[test]
fn clean_sessions_share_a_payload_over_tcp_and_websocket() {
    let (node, video) = (start(options()), picture(BYTES));
    let receiver = |(name, link): (String, Link)| subscriber(&node, &Connect { link, ..clean(&node, &name) }, "video");
    let mut receivers: Vec<_> = names().zip(Link::both().into_iter().cycle()).map(receiver).collect();
    assert_copies(&node, 1, || publish(&node, Publish::new("video", &video, 1)));

    // A receiver that leaves in the middle releases its reference too.
    receivers.truncate(RECEIVERS - 2);
    assert_all_get(&node, receivers, &video);
}

#[test]
fn persistent_sessions_share_a_payload_that_is_read_from_the_disk() {
    let (mut node, video) = (start(options()), picture(BYTES));
    let logins: Vec<_> = names().map(|name| persistent(&node, &name)).collect();
    logins.iter().for_each(|login| subscriber(&node, login, "video").disconnect());
    publish(&node, Publish::new("video", &video, 1));
    node.broker.restart();
    let receivers = assert_copies(&node, 0, || logins.iter().map(|login| connect(&node, login)).collect());
    assert_all_get(&node, receivers, &video);
}

#[test]
fn a_store_in_memory_shares_its_payload() {
    let (node, video) = (start(options().set("mqtt.durability", "memory")), picture(BYTES));
    let receivers = names().map(|name| subscriber(&node, &persistent(&node, &name), "video")).collect();
    assert_copies(&node, 1, || publish(&node, Publish::new("video", &video, 1)));
    assert_all_get(&node, receivers, &video);
}

#[test]
fn shared_groups_share_a_payload() {
    let (node, video) = (start(options()), picture(BYTES));
    let member = |name: String| subscriber(&node, &persistent(&node, &name), &format!("$share/{name}/video"));
    let receivers = names().map(member).collect();
    assert_copies(&node, 0, || publish(&node, Publish::new("video", &video, 1)));
    assert_all_get(&node, receivers, &video);
}

#[test]
fn subscribers_share_a_retained_payload() {
    let (node, video) = (start(options()), picture(BYTES));
    publish(&node, Publish::new("video", &video, 1).retained());
    let logins = names().zip([clean, persistent].into_iter().cycle()).map(|(name, login)| login(&node, &name));
    let receivers = assert_copies(&node, 0, || logins.map(|login| subscriber(&node, &login, "video")).collect());
    assert_all_get(&node, receivers, &video);
}

#[test]
fn amqp_consumers_share_a_payload() {
    let (node, video) = (start(options()), picture(BYTES));
    let consumer = |name: String| {
        let mut client = node.backend();
        client.declare_bound(&Queue::durable(&name), &["video"]);
        client.consume(&name).unwrap();
        client
    };
    let mut consumers: Vec<_> = names().map(consumer).collect();
    assert_copies(&node, 0, || publish(&node, Publish::new("video", &video, 1)));
    assert!(consumers.iter_mut().all(|consumer| consumer.delivery().message.body == video));
    assert_released(&node);
}

#[test]
fn tls_clients_share_a_payload_with_and_without_websocket() {
    send_over_tls(false);
}

#[test]
fn tls_clients_get_a_stored_payload_with_and_without_websocket() {
    send_over_tls(true);
}

fn send_over_tls(is_stored: bool) {
    const CONNACK_AND_SUBACK_BYTES: usize = 9;
    let ([tls, wss], dir) = (free_addresses(), issue(P256));
    let file = |name: &str| dir.path().join(name).display().to_string();
    let options = options().set("mqtt.tls_addr", tls.to_string()).set("mqtt.wss_addr", wss.to_string());
    let node = start(options.set("mqtt.tls_cert", file("cert")).set("mqtt.tls_key", file("key")));
    let receiver = |(name, addr): (String, SocketAddr)| {
        let login = node.root.connect(Version::V311, &name).keep_alive(0).encode();
        let request = [login, mqtt::subscribe(Version::V311, 1, &[("video", 0)])].concat();
        let mut client = TlsClient::open(addr, addr == wss, &request);
        client.read(CONNACK_AND_SUBACK_BYTES);
        client
    };
    let subscribe = || names().zip([tls, wss].into_iter().cycle()).map(receiver).collect::<Vec<_>>();
    let mut video = Publish::new("video", picture(BYTES), 0);
    let receivers = if is_stored {
        video = video.retained();
        publish(&node, Publish { qos: 1, ..video.clone() });
        assert_copies(&node, 0, subscribe)
    } else {
        let receivers = subscribe();
        assert_copies(&node, 1, || publish(&node, Publish { qos: 1, ..video.clone() }));
        receivers
    };

    let expected = mqtt::publish(Version::V311, &video, 0);
    for mut client in receivers {
        assert!(client.read(expected.len()) == expected, "WebSocket: {}", client.is_websocket);
    }
    assert_released(&node);
}

/// A running `openssl s_client`.
struct TlsClient {
    process: Child,
    is_websocket: bool,
    /// The rest of the last WebSocket frame.
    unread: Vec<u8>,
}

impl TlsClient {
    /// Connects, and sends a request of under 126 bytes.
    fn open(addr: SocketAddr, is_websocket: bool, request: &[u8]) -> Self {
        const UPGRADE: &[u8] = b"GET / HTTP/1.1\r\nHost: a\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
            Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Protocol: mqtt\r\n\r\n";
        let mut command = programs::find("openssl");
        command.args(["s_client", "-quiet", "-connect", &addr.to_string()]).stderr(Stdio::null());
        let process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let mut client = Self { process, is_websocket, unread: Vec::new() };
        if is_websocket {
            client.write(UPGRADE);
            let mut response = Vec::new();
            while !response.ends_with(b"\r\n\r\n") {
                response.extend(client.read_raw(1));
            }
            client.write(&[0x82, 0x80 | request.len() as u8, 0, 0, 0, 0]);
        }
        client.write(request);
        client
    }

    /// Reads bytes of MQTT.
    fn read(&mut self, len: usize) -> Vec<u8> {
        if !self.is_websocket {
            return self.read_raw(len);
        }
        let number = |bytes: Vec<u8>| bytes.iter().fold(0, |number, byte| number << 8 | usize::from(*byte));
        let mut received = std::mem::take(&mut self.unread);
        while received.len() < len {
            let frame_len = match self.read_raw(2)[..] {
                [0x82, 126] => number(self.read_raw(2)),
                [0x82, 127] => number(self.read_raw(8)),
                [0x82, short @ ..126] => short.into(),
                ref header => panic!("{header:?} begins no binary frame"),
            };
            received.append(&mut self.read_raw(frame_len));
        }
        self.unread = received.split_off(len);
        received
    }

    fn read_raw(&mut self, len: usize) -> Vec<u8> {
        let mut bytes = vec![0; len];
        self.process.stdout.as_mut().unwrap().read_exact(&mut bytes).unwrap();
        bytes
    }

    fn write(&mut self, bytes: &[u8]) {
        self.process.stdin.as_mut().unwrap().write_all(bytes).unwrap();
    }
}

impl Drop for TlsClient {
    fn drop(&mut self) {
        // The process may have ended by itself.
        self.process.kill().ok();
        self.process.wait().ok();
    }
}
