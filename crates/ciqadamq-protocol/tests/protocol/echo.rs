//! A driver that sends every message back to its publisher. The `protocol` fuzz target uses it too.

use std::collections::BTreeSet;
use std::num::NonZeroU16;

use bytes::BytesMut;
use ciqadamq_protocol::*;
use tokio_util::codec::Decoder;

pub const CONFIG: Config = Config {
    max_packet_size: 1024,
    receive_max: NonZeroU16::new(3).unwrap(),
    topic_alias_max: 2,
    user_properties_max: 2,
};
pub const ACCEPT: Accept = Accept {
    session_present: false,
    assigned_client_id: None,
    session_expiry_secs: 0,
    retain_available: true,
    shared_available: true,
};

pub fn take(connection: &mut Connection) -> Vec<u8> {
    let output = connection.output().to_vec();
    connection.consume(output.len());
    output
}

/// Asserts that splitting `input` changes nothing, and that the output is valid and within the client's limits.
pub fn check(input: &[u8], chunk_lens: &[usize]) {
    let whole = Echo::run(input, &[usize::MAX]);
    assert_eq!(whole, Echo::run(input, chunk_lens));
    let mut output = BytesMut::from(&whole.output[..]);
    // Only an MQTT 3 CONNACK has a Remaining Length of 2.
    let is_v3 = output.get(1) == Some(&2);
    while !output.is_empty() {
        let before = output.len();
        assert_eq!(output[0] == 0x20, before == whole.output.len(), "CONNACK comes first and only once");
        if is_v3 {
            v3::Codec::default().decode(&mut output).unwrap().unwrap();
        } else {
            v5::Codec::default().decode(&mut output).unwrap().unwrap();
        }
        assert!(whole.max_packet_size.is_none_or(|max| before - output.len() <= max));
    }
}

#[derive(Debug, Default, PartialEq)]
struct Echo {
    events: Vec<Result<Event, Violation>>,
    output: Vec<u8>,
    open: BTreeSet<NonZeroU16>,
    window: usize,
    max_packet_size: Option<usize>,
}

impl Echo {
    fn run(mut input: &[u8], chunk_lens: &[usize]) -> Self {
        let mut echo = Self { window: CONFIG.receive_max.get().into(), ..Self::default() };
        let mut connection = Connection::new(CONFIG);
        for &len in chunk_lens.iter().cycle() {
            connection.receive(input.split_off(..len.min(input.len())).unwrap(), 0);
            while let Some(event) = connection.poll_event().transpose() {
                echo.events.push(event.clone());
                match event {
                    Ok(event) => echo.handle(&mut connection, event),
                    Err(violation) => connection.close(violation.code),
                }
                assert_eq!(echo.open.len() + connection.send_quota(), echo.window);
            }
            let written = len.div_ceil(2).min(connection.output().len());
            echo.output.extend(&connection.output()[..written]);
            connection.consume(written);
            if input.is_empty() {
                break;
            }
        }
        connection.close(code::SERVER_SHUTTING_DOWN);
        echo.output.extend(take(&mut connection));
        echo
    }

    fn handle(&mut self, connection: &mut Connection, event: Event) {
        match event {
            Event::Connect { connect, .. } => {
                if let Connect::V5(connect) = connect {
                    self.window = connect.receive_max.map_or(self.window, |max| self.window.min(max.get().into()));
                    self.max_packet_size = connect.max_packet_size.map(|max| max.get() as usize);
                }
                connection.accept(ACCEPT, 0);
            }
            Event::Publish(message) => self.publish(connection, &message),
            Event::DuplicatePublish(id) => connection.acknowledge(id, QoS::ExactlyOnce, code::SUCCESS),
            Event::Release { packet_id, known } => connection.complete(packet_id, known),
            Event::Received(id) if self.open.contains(&id) => connection.release(id),
            Event::Received(id) => connection.release_unknown(id),
            Event::Acknowledged(id) | Event::Rejected(id) | Event::Completed(id) => {
                self.open.remove(&id);
            }
            Event::Subscribe { packet_id, filters, .. } => {
                let count = filters.len();
                let codes: Vec<u8> = filters.map(|(_, options)| options.qos.value()).collect();
                assert_eq!(codes.len(), count);
                connection.suback(packet_id, &codes);
            }
            Event::Unsubscribe { packet_id, filters } => connection.unsuback(packet_id, &vec![0; filters.count()]),
            Event::Ping => connection.pong(),
            Event::Disconnect { .. } => connection.close(code::SUCCESS),
        }
    }

    fn publish(&mut self, connection: &mut Connection, message: &Publish) {
        assert!(!message.topic.is_empty() && !message.topic.contains(['+', '#', '\0']));
        let Publish { qos, retain, dup, packet_id, .. } = *message;
        if let Some(id) = packet_id {
            connection.acknowledge(id, qos, code::SUCCESS);
            if connection.send_quota() == 0 || self.open.contains(&id) {
                return;
            }
        }
        let outgoing =
            Outgoing { message, qos, retain, dup, packet_id, subscription_ids: &[200], expiry: Expiry::Server(60) };
        if connection.publish(outgoing).is_ok() {
            self.open.extend(packet_id);
        }
    }
}
