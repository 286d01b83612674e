//! Builds a client's packets and passes them to a connection.

use std::num::NonZeroU16;

use ciqadamq_protocol::*;

pub use crate::echo::{ACCEPT, CONFIG, take};

pub const V31: u8 = 3;
pub const V311: u8 = 4;
pub const V5: u8 = 5;
pub const LEVELS: [u8; 3] = [V31, V311, V5];

pub fn id(value: u16) -> NonZeroU16 {
    NonZeroU16::new(value).unwrap()
}

/// Parses words separated by spaces: hex bytes, or `'text'` for a string with its length prefix.
pub fn hex(words: &str) -> Vec<u8> {
    let word = |word: &str| match word.strip_prefix('\'').and_then(|word| word.strip_suffix('\'')) {
        Some(text) => [&u16::try_from(text.len()).unwrap().to_be_bytes(), text.as_bytes()].concat(),
        None => (0..word.len()).step_by(2).map(|at| u8::from_str_radix(&word[at..at + 2], 16).unwrap()).collect(),
    };
    words.split(' ').flat_map(word).collect()
}

/// Prefixes `bytes` with their length as a Variable Byte Integer.
pub fn sized(bytes: &[u8]) -> Vec<u8> {
    let (mut out, mut len) = (Vec::new(), bytes.len());
    while len > 127 {
        out.push((len % 128 + 128) as u8);
        len /= 128;
    }
    [&out, &[len as u8][..], bytes].concat()
}

pub fn frame(first_byte: u8, body: &[u8]) -> Vec<u8> {
    [vec![first_byte], sized(body)].concat()
}

/// Like [`hex`], but inserts the Remaining Length, and a Property Length for each `[...]`.
pub fn packet(words: &str) -> Vec<u8> {
    let parts = words.split(['[', ']']).map(hex).enumerate();
    let bytes: Vec<u8> = parts.flat_map(|(index, part)| if index % 2 == 1 { sized(&part) } else { part }).collect();
    frame(bytes[0], &bytes[1..])
}

/// Like [`packet`], but drops each empty `[]` for MQTT 3.
pub fn packet_for(level: u8, words: &str) -> Vec<u8> {
    if level == V5 { packet(words) } else { packet(&words.replace("[]", "")) }
}

/// A CONNECT with a Keep Alive of 3 seconds.
pub fn connect(level: u8, properties: &str) -> Vec<u8> {
    let name = if level == V31 { "MQIsdp" } else { "MQTT" };
    packet_for(level, &format!("10 '{name}' {level:02x} 02 0003 [{properties}] 'c'"))
}

/// A connection whose CONNECT awaits its response.
pub fn logging_in(config: Config, level: u8, properties: &str) -> Connection {
    let mut connection = Connection::new(config);
    assert!(matches!(feed(&mut connection, &connect(level, properties)), Ok(Some(Event::Connect { .. }))));
    connection
}

pub fn open_with(config: Config, level: u8, properties: &str) -> Connection {
    let mut connection = logging_in(config, level, properties);
    connection.accept(ACCEPT, 0);
    assert_eq!(take(&mut connection)[2..4], [0, 0]);
    connection
}

pub fn open(level: u8) -> Connection {
    open_with(CONFIG, level, "")
}

pub fn feed(connection: &mut Connection, bytes: &[u8]) -> Result<Option<Event>, u8> {
    connection.receive(bytes, 0);
    connection.poll_event().map_err(|violation| violation.code)
}

/// Sends one complete packet and returns its event or the code of its violation.
pub fn send(connection: &mut Connection, words: &str) -> Result<Event, u8> {
    feed(connection, &packet(words)).map(Option::unwrap)
}

pub fn published(connection: &mut Connection, bytes: &[u8]) -> Publish {
    match feed(connection, bytes) {
        Ok(Some(Event::Publish(message))) => *message,
        other => panic!("expected PUBLISH, got {other:?}"),
    }
}

/// The message `aa` on topic `t`.
pub fn message() -> Publish {
    published(&mut open(V311), &packet("30 't' aa"))
}

pub fn outgoing(message: &Publish, qos: u8, packet_id: u16) -> Outgoing<'_> {
    Outgoing {
        message,
        qos: qos.try_into().unwrap(),
        retain: false,
        dup: false,
        packet_id: NonZeroU16::new(packet_id),
        subscription_ids: &[],
        expiry: Expiry::None,
    }
}
