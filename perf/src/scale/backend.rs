//! The superuser that publishes. It speaks MQTT 5, which has Message Expiry Intervals and says why a message is refused.

use std::net::SocketAddr;
use std::time::Instant;

use anyhow::{Context as _, bail, ensure};

use super::device::secs_until;
use super::site::PATIENCE;
use crate::mqtt::{self, ANSWER, Connection, Login, within};
use crate::transport::{Stream, Transport};

/// The topic of broadcasts.
pub const FANOUT: &str = "fanout/all";
/// The size of private messages and broadcasts.
pub const PAYLOAD_BYTES: usize = 100;
/// Unacknowledged messages. The broker reads up to 1,024 ahead.
pub const WINDOW: usize = 1000;
const MESSAGE_EXPIRY: u8 = 0x02;
const CORRELATION_DATA: u8 = 0x09;
const USER_PROPERTY: u8 = 0x26;

/// A message to publish.
pub struct Message<'a> {
    pub topic: &'a str,
    pub payload: &'a [u8],
    pub qos: u8,
    pub retain: bool,
    pub expires: Option<Instant>,
}

/// A publishing connection with a clean session.
pub struct Backend {
    connection: Connection,
    unsent: Vec<u8>,
    unacknowledged: usize,
    packet_id: u16,
    /// `None` if a refusal is an error.
    refused: Option<usize>,
}

impl<'a> Message<'a> {
    /// A message at QoS 1.
    pub fn new(topic: &'a str, payload: &'a [u8]) -> Self {
        Self { topic, payload, qos: 1, retain: false, expires: None }
    }
}

/// Logs in with MQTT 5 and a clean session. The broker assigns the Client Identifier.
pub async fn log_in(addr: SocketAddr, login: &Login) -> anyhow::Result<Connection> {
    let mut body = Vec::new();
    mqtt::put(&mut body, b"MQTT");
    // Version 5, a user name, a password and Clean Start, no Keep Alive, no properties.
    body.extend_from_slice(&[5, 0xC2, 0, 0, 0]);
    for text in ["", &login.username, &login.password] {
        mqtt::put(&mut body, text.as_bytes());
    }
    let mut packet = Vec::new();
    mqtt::frame(0x10, &body, &mut packet);
    let mut connection = Connection::new(within(ANSWER, Stream::connect(addr, Transport::Tcp)).await?);
    within(ANSWER, connection.send(&packet)).await?;
    let connack = within(ANSWER, connection.next()).await.context("the backend cannot log in")?;
    let is_accepted = connack.kind() == mqtt::CONNACK && connack.body.get(1) == Some(&0);
    ensure!(is_accepted, "the backend's CONNECT was answered with type {}, {:?}", connack.kind(), connack.body);
    Ok(connection)
}

impl Backend {
    /// See [`log_in`].
    pub async fn connect(addr: SocketAddr, login: &Login) -> anyhow::Result<Self> {
        let connection = log_in(addr, login).await?;
        Ok(Self { connection, unsent: Vec::new(), unacknowledged: 0, packet_id: 0, refused: None })
    }

    /// Makes it count refused messages instead of failing.
    pub fn counting_refusals(self) -> Self {
        Self { refused: Some(0), ..self }
    }

    pub fn refused(&self) -> usize {
        self.refused.unwrap_or_default()
    }

    /// Publishes a message and those that were queued before it, and waits for all acknowledgements.
    pub async fn publish(&mut self, message: &Message<'_>) -> anyhow::Result<()> {
        self.queue(message).await?;
        self.flush().await
    }

    /// Adds a message to the next write. With a full window, it writes and waits until half of the window is free.
    pub async fn queue(&mut self, message: &Message<'_>) -> anyhow::Result<()> {
        self.queue_with(message, Vec::new()).await
    }

    /// The same for a message to a list of userids, which are separated by commas.
    pub async fn queue_to_list(&mut self, message: &Message<'_>, userids: &str) -> anyhow::Result<()> {
        self.queue_with(message, user_property("x-userids", userids)).await
    }

    /// The same for a message with an idempotency key.
    pub async fn queue_with_key(&mut self, message: &Message<'_>, key: &str) -> anyhow::Result<()> {
        self.queue_with(message, user_property("x-idempotency-key", key)).await
    }

    /// The same for a message with these encoded properties.
    pub async fn queue_with(&mut self, message: &Message<'_>, mut properties: Vec<u8>) -> anyhow::Result<()> {
        let mut body = Vec::with_capacity(message.payload.len() + 64);
        mqtt::put(&mut body, message.topic.as_bytes());
        if message.qos > 0 {
            self.packet_id = self.packet_id.wrapping_add(1).max(1);
            self.unacknowledged += 1;
            body.extend_from_slice(&self.packet_id.to_be_bytes());
        }
        if let Some(expires) = message.expires {
            properties.push(MESSAGE_EXPIRY);
            properties.extend_from_slice(&secs_until(expires).to_be_bytes());
        }
        mqtt::put_sized(&mut body, &properties);
        body.extend_from_slice(message.payload);
        mqtt::frame(0x30 | message.qos << 1 | u8::from(message.retain), &body, &mut self.unsent);
        if self.unacknowledged >= WINDOW {
            self.write_and_wait(WINDOW / 2).await?;
        }
        Ok(())
    }

    /// Writes the queued messages, and waits for no acknowledgement.
    pub async fn write(&mut self) -> anyhow::Result<()> {
        self.write_and_wait(WINDOW).await
    }

    /// Writes the queued messages and waits for all acknowledgements.
    pub async fn flush(&mut self) -> anyhow::Result<()> {
        self.write_and_wait(0).await
    }

    async fn write_unsent(&mut self) -> anyhow::Result<()> {
        within(PATIENCE, self.connection.send(&self.unsent)).await.context("the backend cannot publish")?;
        self.unsent.clear();
        Ok(())
    }

    async fn write_and_wait(&mut self, unacknowledged_max: usize) -> anyhow::Result<()> {
        self.write_unsent().await?;
        while self.unacknowledged > unacknowledged_max {
            let packet = within(PATIENCE, self.connection.next()).await.context("the backend got no PUBACK")?;
            match (packet.kind(), packet.body) {
                (mqtt::PUBACK | mqtt::PUBREC, [_, _, code @ 0x80..=0xFF, ..]) => {
                    let Some(refused) = &mut self.refused else {
                        bail!("the broker refused a message with {code:#04x}");
                    };
                    *refused += 1;
                    self.unacknowledged -= 1;
                }
                (mqtt::PUBACK | mqtt::PUBCOMP, _) => self.unacknowledged -= 1,
                (mqtt::PUBREC, _) => mqtt::acknowledge(mqtt::PUBREL, packet.id()?, &mut self.unsent),
                (kind, body) => bail!("PUBLISH was answered with type {kind}, {body:?}"),
            }
            if !self.unsent.is_empty() && !self.connection.has_next() {
                self.write_unsent().await?;
            }
        }
        Ok(())
    }
}

pub fn correlation_data(data: &[u8]) -> Vec<u8> {
    let mut property = vec![CORRELATION_DATA];
    mqtt::put(&mut property, data);
    property
}

pub fn user_property(name: &str, value: &str) -> Vec<u8> {
    let mut property = vec![USER_PROPERTY];
    mqtt::put(&mut property, name.as_bytes());
    mqtt::put(&mut property, value.as_bytes());
    property
}
