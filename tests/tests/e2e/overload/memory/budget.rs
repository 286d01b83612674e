//! No way of sending a large message escapes the budget of the send buffers.

use std::io::Read as _;

use ciqadamq_tests::mqtt::{self, Publish, kind};
use ciqadamq_tests::{Client, Version, WAIT};

use super::phones::{Phone, read_all};
use super::{LIMIT_BYTES, clean, connect, limited, payload, persistent, shed_connections};
use crate::backends::amqp::native::Native;

const PHONES: usize = 200;
const PICTURE_BYTES: usize = 1_000_000;

#[test]
fn slow_phones_get_their_own_retained_pictures_in_turn() {
    let node = Native::start(limited());
    let picture = payload(0, 0, PICTURE_BYTES);
    let mut backend = connect(&node, &clean(&node, "backend"));
    names().for_each(|name| backend.publish_burst([Publish::new(name, &picture, 1).retained()]));
    // The logins come first, so that the first phone does not count as stalled before the last one has subscribed.
    let clients: Vec<_> = names().map(|name| connect(&node, &clean(&node, &name))).collect();
    let subscribe = |(name, mut client): (String, Client)| {
        client.send(&mqtt::subscribe(Version::V5, 1, &[(&name, 1)]));
        let mut suback = [0; 6];
        client.stream.socket().unwrap().read_exact(&mut suback).unwrap();
        assert_eq!(suback, [0x90, 4, 0, 1, 0, 1]);
        Phone::new(client)
    };
    let mut phones: Vec<_> = names().zip(clients).map(subscribe).collect();
    read_all(&mut phones, &picture, 16 * WAIT);
    assert_eq!(shed_connections(&node), 0.0);
    assert!(phones.iter().all(Phone::has_message));
}

#[test]
fn a_pubrel_neither_waits_for_a_picture_nor_lets_it_through_after_a_resumption() {
    let node = Native::start(limited());
    let mut backend = connect(&node, &clean(&node, "backend"));
    let with_open_exchange = |name: String| {
        let mut phone = connect(&node, &persistent(&node, &name));
        phone.auto_ack = false;
        assert_eq!(phone.try_subscribe(&[(&name, 2)]), [2]);
        backend.publish_ok(&name, "text", 2);
        (phone.expect(&name, "text").packet_id.unwrap(), phone)
    };
    let mut phones: Vec<_> = names().map(with_open_exchange).collect();
    names().for_each(|name| backend.publish_burst([Publish::new(name, payload(0, 0, PICTURE_BYTES), 1)]));
    phones.iter_mut().for_each(|(id, phone)| phone.ack(kind::PUBREC, *id));
    let released = phones.iter().filter(|(_, phone)| next_packet_type(phone) == Some(kind::PUBREL)).count();
    drop(phones);

    let _resumed: Vec<_> = names().map(|name| connect(&node, &persistent(&node, &name))).collect();
    let buffered = node.broker.rest.metric("ciqadamq_buffered_bytes", &[]);
    println!("{released} phones got PUBREL first; the buffers hold {buffered} bytes");
    assert!(released > 0);
    assert!(buffered < LIMIT_BYTES as f64 / 2.0);
}

/// Each is a client id and its topic.
fn names() -> impl Iterator<Item = String> {
    (0..PHONES).map(|number| format!("phone/{number}"))
}

/// Leaves the packet in the socket. `None` if the node has disconnected the client, or sends nothing.
fn next_packet_type(client: &Client) -> Option<u8> {
    let socket = client.stream.socket().ok()?;
    socket.set_read_timeout(Some(WAIT)).unwrap();
    let mut first = [0];
    (socket.peek(&mut first).ok()? == 1).then(|| first[0] >> 4)
}
