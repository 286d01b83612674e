//! Writes packets to the output buffer, within the client's Maximum Packet Size.
//!
//! rmqtt-codec's encoder takes an owned packet, which would cost a clone of the message for each subscriber.

use std::fmt;
use std::num::NonZeroU16;

use crate::buffer::Buffer;
use crate::server_aliases::{Alias, ServerAliases};
use crate::wire::{VARINT_MAX, Version, first_byte, property, varint_len};
use crate::{Publish, QoS, code, v5};

/// One delivery of a message.
#[derive(Clone, Copy, Debug)]
pub struct Outgoing<'a> {
    /// Supplies the Topic Name, payload and properties. Its flags, Packet Identifier, Message Expiry Interval, Topic
    /// Alias and Subscription Identifiers are ignored.
    pub message: &'a Publish,
    /// The QoS of this delivery.
    pub qos: QoS,
    /// The RETAIN flag.
    pub retain: bool,
    /// The DUP flag. Ignored at QoS 0.
    pub dup: bool,
    /// Required at QoS 1 and 2, ignored at QoS 0.
    pub packet_id: Option<NonZeroU16>,
    /// The Subscription Identifiers. Values outside 1 to 268,435,455 are omitted.
    pub subscription_ids: &'a [u32],
    /// The Message Expiry Interval.
    pub expiry: Expiry,
}

/// The remaining lifetime of a message in seconds, which may be 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expiry {
    /// The message does not expire.
    None,
    /// The publisher set an interval, so it must be sent (MQTT-3.3.2-6).
    Publisher(u32),
    /// The server's default applies. It is omitted if the packet fits only without it.
    Server(u32),
}

/// A packet exceeds the client's Maximum Packet Size, or one of its fields exceeds the limits of the wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TooLarge;

impl fmt::Display for TooLarge {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("packet is too large for the client")
    }
}

impl std::error::Error for TooLarge {}

pub(crate) struct Writer {
    pub buffer: Buffer,
    /// `None` until a CONNECT has been decoded or refused.
    pub version: Option<Version>,
    /// The client's limit, including the fixed header.
    pub max_packet_size: u32,
    /// `None` if no Topic Aliases are sent.
    pub aliases: Option<Box<ServerAliases>>,
}

/// The parts of a PUBLISH that the writer chooses for an [`Outgoing`].
#[derive(Clone, Copy)]
struct Form {
    expiry_secs: Option<u32>,
    alias: Option<Alias>,
    payload: Payload,
}

/// Whether the writer puts the payload of a PUBLISH into its buffer.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Payload {
    Copied,
    /// The driver writes the payload.
    Omitted,
}

impl Writer {
    pub fn new() -> Self {
        Self { buffer: Buffer::default(), version: None, max_packet_size: u32::MAX, aliases: None }
    }

    pub(crate) fn is_v5(&self) -> bool {
        self.version == Some(Version::V5)
    }

    /// Writes a packet that already has its fixed header.
    pub fn encoded(&mut self, packet: &[u8]) -> Result<(), TooLarge> {
        self.reserve(packet.len(), 0)?.put(packet);
        Ok(())
    }

    /// Writes a packet, or discards it if it is too large (MQTT-3.1.2-25).
    pub fn control(&mut self, first_byte: u8, body: &[u8]) {
        if let Ok(out) = self.begin(first_byte, body.len()) {
            out.put(body);
        }
    }

    /// Writes PUBACK, PUBREC, PUBREL or PUBCOMP.
    pub fn ack(&mut self, first_byte: u8, packet_id: NonZeroU16, code: u8) {
        let [high, low] = packet_id.get().to_be_bytes();
        if self.is_v5() && code != code::SUCCESS {
            self.control(first_byte, &[high, low, code]);
        } else {
            self.control(first_byte, &[high, low]);
        }
    }

    /// Like [`Self::ack`], with a Reason String unless that makes the packet too large (MQTT-3.4.2-2).
    pub(crate) fn ack_with_reason(&mut self, first_byte: u8, packet_id: NonZeroU16, code: u8, reason: Option<&str>) {
        let [high, low] = packet_id.get().to_be_bytes();
        if reason.is_none_or(|reason| self.explained(first_byte, &[high, low, code], reason).is_err()) {
            self.ack(first_byte, packet_id, code);
        }
    }

    /// Writes a packet whose only property is a Reason String. `head` is what comes before the properties.
    fn explained(&mut self, first_byte: u8, head: &[u8], reason: &str) -> Result<(), TooLarge> {
        let reason_len = u16::try_from(reason.len()).map_err(|_| TooLarge)?;
        let properties_len = 3 + reason.len();
        let out = self.begin(first_byte, head.len() + varint_len(properties_len) + properties_len)?;
        out.put(head);
        out.varint(properties_len);
        out.push(property::REASON_STRING);
        out.put(&reason_len.to_be_bytes());
        out.put(reason.as_bytes());
        Ok(())
    }

    /// Writes SUBACK or UNSUBACK.
    pub(crate) fn filter_ack(&mut self, first_byte: u8, packet_id: NonZeroU16, codes: &[u8]) {
        let mut body = packet_id.get().to_be_bytes().to_vec();
        if self.is_v5() {
            body.varint(0);
            body.put(codes);
        } else if first_byte == first_byte::SUBACK {
            body.extend(codes.iter().map(|&code| code.min(code::UNSPECIFIED_ERROR)));
        }
        self.control(first_byte, &body);
    }

    /// The Reason String is left out if it makes the packet too large (MQTT-3.14.2-3).
    pub(crate) fn disconnect(&mut self, code: u8, reason: Option<&str>) {
        let valid = code != code::DISCONNECT_WITH_WILL_MESSAGE && v5::DisconnectReasonCode::try_from(code).is_ok();
        let code = if valid { code } else { code::UNSPECIFIED_ERROR };
        if self.is_v5() && reason.is_none_or(|reason| self.explained(first_byte::DISCONNECT, &[code], reason).is_err())
        {
            self.control(first_byte::DISCONNECT, &[code, 0]);
        }
    }

    pub fn publish(&mut self, outgoing: &Outgoing<'_>, payload: Payload) -> Result<(), TooLarge> {
        let topic = &outgoing.message.topic;
        let alias = self.aliases.as_ref().and_then(|aliases| aliases.choose(topic));
        let expiry_secs = match outgoing.expiry {
            Expiry::None => None,
            Expiry::Publisher(secs) | Expiry::Server(secs) => Some(secs),
        };
        if self.publish_with(outgoing, Form { expiry_secs, alias, payload }).is_ok() {
            if let Some((aliases, Alias::New(number))) = self.aliases.as_mut().zip(alias) {
                aliases.assign(topic, number);
            }
            return Ok(());
        }
        // The packet may fit without the server's own expiry and new Topic Alias.
        let expiry_secs = expiry_secs.filter(|_| matches!(outgoing.expiry, Expiry::Publisher(_)));
        let alias = alias.filter(|alias| matches!(alias, Alias::Known(_)));
        self.publish_with(outgoing, Form { expiry_secs, alias, payload })
    }

    fn publish_with(&mut self, outgoing: &Outgoing<'_>, form: Form) -> Result<(), TooLarge> {
        let Outgoing { message, qos, retain, dup, packet_id, .. } = *outgoing;
        let topic: &[u8] = if matches!(form.alias, Some(Alias::Known(_))) { &[] } else { message.topic.as_bytes() };
        let v5 = self.is_v5();
        let mut length = Length(0);
        if v5 {
            put_properties(&mut length, outgoing, form);
        }
        let properties_len = length.0;
        if v5 {
            length.varint(properties_len);
        }
        length.binary(topic);
        length.add(if packet_id.is_some() { 2 } else { 0 });
        length.put(&message.payload);

        let flags = (u8::from(dup) << 3) | (qos.value() << 1) | u8::from(retain);
        let copied: &[u8] = if form.payload == Payload::Copied { &message.payload } else { &[] };
        let out = self.begin_part(first_byte::PUBLISH | flags, length.0, message.payload.len() - copied.len())?;
        out.binary(topic);
        if let Some(packet_id) = packet_id {
            out.put(&packet_id.get().to_be_bytes());
        }
        if v5 {
            out.varint(properties_len);
            put_properties(out, outgoing, form);
        }
        out.put(copied);
        Ok(())
    }

    /// Writes the fixed header if the whole packet fits.
    fn begin(&mut self, first_byte: u8, body_len: usize) -> Result<&mut Vec<u8>, TooLarge> {
        self.begin_part(first_byte, body_len, 0)
    }

    /// Like [`Self::begin`], for a packet whose last `omitted_len` bytes do not go into the buffer.
    fn begin_part(&mut self, first_byte: u8, body_len: usize, omitted_len: usize) -> Result<&mut Vec<u8>, TooLarge> {
        if body_len > VARINT_MAX {
            return Err(TooLarge);
        }
        let out = self.reserve(1 + varint_len(body_len) + body_len, omitted_len)?;
        out.push(first_byte);
        out.varint(body_len);
        Ok(out)
    }

    fn reserve(&mut self, packet_len: usize, omitted_len: usize) -> Result<&mut Vec<u8>, TooLarge> {
        if packet_len > self.max_packet_size as usize {
            return Err(TooLarge);
        }
        Ok(self.buffer.reserve(packet_len - omitted_len))
    }
}

fn put_properties(out: &mut impl Sink, outgoing: &Outgoing<'_>, form: Form) {
    if let Some(Alias::New(number) | Alias::Known(number)) = form.alias {
        out.put(&[property::TOPIC_ALIAS]);
        out.put(&number.to_be_bytes());
    }
    if let Some(secs) = form.expiry_secs {
        out.put(&[property::MESSAGE_EXPIRY]);
        out.put(&secs.to_be_bytes());
    }
    for id in outgoing.subscription_ids.iter().map(|&id| id as usize).filter(|id| (1..=VARINT_MAX).contains(id)) {
        out.put(&[property::SUBSCRIPTION_ID]);
        out.varint(id);
    }
    let Some(properties) = &outgoing.message.properties else { return };
    if properties.is_utf8_payload {
        out.put(&[property::PAYLOAD_FORMAT, 1]);
    }
    for (id, value) in [
        (property::CONTENT_TYPE, properties.content_type.as_deref().map(str::as_bytes)),
        (property::RESPONSE_TOPIC, properties.response_topic.as_deref().map(str::as_bytes)),
        (property::CORRELATION_DATA, properties.correlation_data.as_deref()),
    ] {
        if let Some(value) = value {
            out.put(&[id]);
            out.binary(value);
        }
    }
    for (name, value) in &properties.user_properties {
        out.put(&[property::USER_PROPERTY]);
        out.binary(name.as_bytes());
        out.binary(value.as_bytes());
    }
}

/// A target for fields, so that the same code measures and writes them.
trait Sink {
    fn put(&mut self, bytes: &[u8]);
    /// A string or Binary Data, with its length prefix.
    fn binary(&mut self, bytes: &[u8]);
    fn varint(&mut self, value: usize);
}

impl Sink for Vec<u8> {
    fn put(&mut self, bytes: &[u8]) {
        self.extend_from_slice(bytes);
    }

    fn binary(&mut self, bytes: &[u8]) {
        self.put(&(bytes.len() as u16).to_be_bytes());
        self.put(bytes);
    }

    fn varint(&mut self, mut value: usize) {
        while value >= 0x80 {
            self.push(value as u8 | 0x80);
            value >>= 7;
        }
        self.push(value as u8);
    }
}

/// Counts bytes. A field that is too long for its length prefix counts as `usize::MAX`, which fits no packet.
struct Length(usize);

impl Length {
    fn add(&mut self, len: usize) {
        self.0 = self.0.saturating_add(len);
    }
}

impl Sink for Length {
    fn put(&mut self, bytes: &[u8]) {
        self.add(bytes.len());
    }

    fn binary(&mut self, bytes: &[u8]) {
        self.add(if bytes.len() > usize::from(u16::MAX) { usize::MAX } else { 2 + bytes.len() });
    }

    fn varint(&mut self, value: usize) {
        self.add(varint_len(value));
    }
}
