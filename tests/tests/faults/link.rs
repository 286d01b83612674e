//! The MQTT connection of a phone or a worker. Unlike the harness's client, it expects to be closed at any time.

use std::collections::VecDeque;
use std::io;
use std::time::{Duration, Instant};

use ciqadamq_tests::mqtt::{Event, Packet, Properties, Publish, Stream, Value, kind, packet, subscribe};
use ciqadamq_tests::{Client, Connect, Message};

use crate::actor::{Ended, POLL};
use crate::violations::PATIENCE;

/// What docs/chat-backend.md recommends.
pub const SESSION_EXPIRY_SECS: u32 = 2_592_000;
/// A third of the Keep Alive.
const PING_EVERY: Duration = Duration::from_secs(20);

pub struct Link {
    client: Client,
    /// The messages that have arrived while a response was awaited.
    inbox: VecDeque<Message>,
    pinged: Instant,
}

impl Link {
    /// Starts a clean session, and subscribes.
    pub fn start_clean(stream: io::Result<Stream>, connect: &Connect, filter: &str) -> Result<Self, Ended> {
        let (mut link, _) = Self::log_in(stream, connect)?;
        link.subscribe(filter, 1)?;
        Ok(link)
    }

    /// Waits briefly for a message or a response.
    pub fn poll(&mut self) -> Result<Option<Packet>, Ended> {
        match self.inbox.pop_front() {
            Some(message) => Ok(Some(Packet::Publish(message))),
            None => self.read(),
        }
    }

    /// Waits briefly for a message, while no response is due.
    pub fn message(&mut self) -> Result<Option<Message>, Ended> {
        match self.poll()? {
            Some(Packet::Publish(message)) => Ok(Some(message)),
            Some(other) => Err(unexpected(&other)),
            None => Ok(None),
        }
    }

    pub fn acknowledge(&mut self, message: &Message) {
        self.client.ack(kind::PUBACK, message.packet_id.expect("the message has QoS 1"));
    }

    /// Sends a PUBACK with the Reason Code "Unspecified error".
    pub fn refuse(&mut self, message: &Message) {
        let [high, low] = message.packet_id.expect("the message has QoS 1").to_be_bytes();
        self.client.send(&packet(kind::PUBACK, 0, &[high, low, 0x80]));
    }

    /// Sends PUBREC, PUBREL or PUBCOMP.
    pub fn continue_exchange(&mut self, kind: u8, packet_id: u16) {
        self.client.ack(kind, packet_id);
    }

    pub fn send(&mut self, message: &Publish) {
        self.client.send_publish(message);
    }

    /// Sends a message, and returns the Reason Code and the properties of its PUBACK.
    pub fn publish(&mut self, message: &Publish) -> Result<(u8, Properties), Ended> {
        self.send(message);
        match self.response()? {
            Packet::Ack { kind: kind::PUBACK, code, properties, .. } => Ok((code, properties)),
            other => Err(unexpected(&other)),
        }
    }

    /// Sends DISCONNECT, and closes the socket.
    pub fn disconnect(mut self) {
        self.client.send(&packet(kind::DISCONNECT, 0, &[]));
    }

    /// Also returns Session Present.
    pub fn log_in(stream: io::Result<Stream>, connect: &Connect) -> Result<(Self, bool), Ended> {
        let stream = stream.map_err(|error| Ended::Unexplained(error.to_string()))?;
        let client = Client::over(connect.version, stream);
        let mut link = Self { client, inbox: VecDeque::new(), pinged: Instant::now() };
        link.client.send(&connect.encode());
        match link.response()? {
            Packet::Connack { code: 0, session_present, .. } => Ok((link, session_present)),
            other => Err(unexpected(&other)),
        }
    }

    pub fn subscribe(&mut self, filter: &str, qos: u8) -> Result<(), Ended> {
        let packet_id = self.client.packet_id();
        self.client.send(&subscribe(self.client.version, packet_id, &[(filter, qos)]));
        match self.response()? {
            Packet::Suback { codes, .. } if codes == [qos] => Ok(()),
            other => Err(unexpected(&other)),
        }
    }

    /// Waits for a packet other than PUBLISH.
    pub fn response(&mut self) -> Result<Packet, Ended> {
        let deadline = Instant::now() + PATIENCE;
        while Instant::now() < deadline {
            match self.read()? {
                Some(Packet::Publish(message)) => self.inbox.push_back(message),
                Some(response) => return Ok(response),
                None => {}
            }
        }
        Err(Ended::Unexplained("no response".into()))
    }

    fn read(&mut self) -> Result<Option<Packet>, Ended> {
        if self.pinged.elapsed() > PING_EVERY {
            self.client.send(&packet(kind::PINGREQ, 0, &[]));
            self.pinged = Instant::now();
        }
        match self.client.next(POLL) {
            Event::Timeout | Event::Packet(Packet::Pingresp) => Ok(None),
            Event::Packet(Packet::Disconnect { code, .. }) => {
                Err(Ended::Unexplained(format!("DISCONNECT {code:#04x}")))
            }
            Event::Packet(packet) => Ok(Some(packet)),
            Event::Closed => Err(Ended::Unexplained("the socket was closed".into())),
        }
    }
}

/// The end of a connection on which the client has got a packet that it cannot use.
pub fn unexpected(packet: &Packet) -> Ended {
    Ended::Unexplained(format!("unexpected {packet:?}"))
}

/// The value of a User Property.
pub fn property<'a>(message: &'a Message, name: &str) -> Option<&'a [u8]> {
    message.properties.0.iter().find_map(|(_, value)| match value {
        Value::Pair(key, value) if key == name.as_bytes() => Some(value.as_slice()),
        _ => None,
    })
}
