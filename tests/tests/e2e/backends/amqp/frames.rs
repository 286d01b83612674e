//! Malformed, oversized and unexpected frames close only their own connection.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use ciqadamq_tests::amqp::{Client, Closed, Confirm, Fields, Message, Native, Queue, frame, kind, method};
use ciqadamq_tests::{BrokerOptions, WAIT};

const FRAME_ERROR: u16 = 501;
const SYNTAX_ERROR: u16 = 502;
const CHANNEL_ERROR: u16 = 504;
const UNEXPECTED_FRAME: u16 = 505;

/// The start of a method frame that announces this payload length.
fn announce(channel: u16, len: u32) -> Vec<u8> {
    Fields::new().octet(kind::METHOD).short(channel).long(len).0
}

/// A field table with this many levels.
fn nested_table(levels: usize) -> Fields {
    let wrap = |inner: Fields, _| Fields::new().long_bytes(&Fields::new().short_text("t").octet(b'F').raw(&inner.0).0);
    (0..levels).fold(Fields::new().long(0), wrap)
}

#[test]
fn a_bad_frame_closes_only_its_connection() {
    let node = Native::start(BrokerOptions::new());
    let mut bystander = node.backend();
    let queue = bystander.declare_bound(&Queue::exclusive(""), &["#"]);
    let [publish, header, body] =
        bystander.publish_frames(&Message::new("key", "body"), [false; 2]).try_into().unwrap();
    let declare = |table: Fields| {
        bystander.method_frame(method::QUEUE_DECLARE, &Fields::new().short(0).short_text("q").octet(0).raw(&table.0))
    };
    let wrong_end = [&publish[..publish.len() - 1], &[0]].concat();
    let long_body = frame(kind::BODY, 1, b"longer than announced");
    let truncated_header = frame(kind::HEADER, 1, &Fields::new().short(60).short(0).long_long(4).short(0x8000).0);
    let nul_in_key = bystander.publish_frames(&Message::new("k\0y", "body"), [false; 2]).concat();
    let malformed = &[FRAME_ERROR, SYNTAX_ERROR][..];
    let cases = [
        ("a frame over frame_max", announce(1, 131_073), &[FRAME_ERROR][..]),
        ("a frame of 4 GiB", announce(1, u32::MAX), &[FRAME_ERROR]),
        ("a wrong end marker", wrong_end, &[FRAME_ERROR]),
        ("an unknown frame type", frame(9, 1, b""), &[FRAME_ERROR]),
        ("a heartbeat on a channel", frame(kind::HEARTBEAT, 1, b""), &[FRAME_ERROR, UNEXPECTED_FRAME]),
        ("an empty method frame", frame(kind::METHOD, 1, b""), malformed),
        ("an unknown method", bystander.method_frame((60, 999), &Fields::new()), malformed),
        ("a truncated table", declare(Fields::new().long(1000)), malformed),
        ("a deeply nested table", declare(nested_table(5000)), malformed),
        ("NUL in a routing key", nul_in_key, &[FRAME_ERROR]),
        ("truncated properties", [&publish[..], &truncated_header].concat(), malformed),
        ("a header without a method", header.clone(), &[UNEXPECTED_FRAME]),
        ("a body without a header", [&publish[..], &body].concat(), &[UNEXPECTED_FRAME]),
        ("a method inside a message", [&publish[..], &header, &publish].concat(), &[UNEXPECTED_FRAME]),
        ("too much body", [&publish[..], &header, &long_body].concat(), &[FRAME_ERROR, UNEXPECTED_FRAME]),
        ("a channel that is not open", frame(kind::METHOD, 7, &publish[7..publish.len() - 1]), &[CHANNEL_ERROR]),
    ];
    for (name, bytes, codes) in cases {
        let mut client = node.backend();
        client.send(&bytes);
        let closed = client.closed();
        let is_expected = codes.iter().any(|code| closed == Closed::Connection(*code));
        assert!(is_expected, "{name}: {closed:?} {}", client.close_text);
        assert_eq!(client.closed(), Closed::Socket, "{name}");
        assert_eq!(bystander.publish(&Message::new("key", name)), Ok(Confirm::Routed));
        assert_eq!(bystander.drain(&queue), [name]);
    }
    assert!(!node.broker.log().contains("panicked"));
}

#[test]
fn a_body_over_max_packet_size_closes_the_channel_before_it_arrives() {
    let node = Native::start(BrokerOptions::new().set("mqtt.max_packet_size", 200_000));
    let backend = &mut node.backend();
    let queue = backend.declare_bound(&Queue::exclusive(""), &["key"]);
    backend.expect_channel_close(406, |backend| backend.publish(&Message::new("key", vec![0; 200_001])));
    let publish = backend.publish_frames(&Message::new("key", ""), [false; 2]).remove(0);
    let header = Fields::new().short(60).short(0).long_long(u64::MAX).short(0);
    backend.send(&[publish, frame(kind::HEADER, backend.channel, &header.0)].concat());
    backend.expect_channel_close(406, |backend| backend.wait_for(&[]));
    assert_eq!(backend.publish(&Message::new("key", vec![0; 200_000])), Ok(Confirm::Routed));
    assert_eq!(backend.inspect(&queue).unwrap().messages, 1);
}

#[test]
fn unfinished_messages_on_many_channels_have_a_common_limit() {
    const CHANNELS: usize = 200;
    let node = Native::start(BrokerOptions::new());
    let mut client = node.backend();
    let channels: Vec<_> = (0..CHANNELS).map(|_| client.open_channel().unwrap()).collect();
    let message = Message::new("key", vec![0; 1_000_000]);
    for channel in channels {
        client.channel = channel;
        let frames = client.publish_frames(&message, [false; 2]);
        client.send(&frames[..frames.len() - 1].concat());
    }
    assert!(client.open_channel().is_err(), "the broker holds {CHANNELS} unfinished messages of 1 MB");
    node.backend().close();
}

#[test]
fn a_client_can_do_nothing_before_its_handshake_is_complete() {
    let node = Native::start(BrokerOptions::new().set("mqtt.connect_timeout_secs", 2));
    let mut silent = Client::open(node.amqp);

    let mut other_version = TcpStream::connect(node.amqp).unwrap();
    other_version.set_read_timeout(Some(WAIT)).unwrap();
    other_version.write_all(b"AMQP\0\x01\0\0").unwrap();
    let mut response = Vec::new();
    other_version.read_to_end(&mut response).unwrap();
    assert_eq!(response, b"AMQP\0\0\x09\x01");

    let open = Fields::new().short_text("/").short_text("").octet(0);
    let open_channel = frame(kind::METHOD, 1, &Fields::new().short(20).short(10).short_text("").0);
    for bytes in [silent.method_frame(method::CONNECTION_OPEN, &open), open_channel, announce(0, u32::MAX)] {
        let mut client = Client::open(node.amqp);
        client.greet().unwrap();
        client.send(&bytes);
        assert!(matches!(client.closed(), Closed::Connection(_) | Closed::Socket));
        assert!(client.arrived(&[(10, 41), (20, 11)]).is_none());
    }
    assert_eq!(silent.closed(), Closed::Socket);
}
