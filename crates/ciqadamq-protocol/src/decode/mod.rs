//! Decodes a client's packets into rmqtt-codec's types.
//!
//! Each packet is validated in place and its fields are copied afterwards. rmqtt-codec's decoder is not used: it
//! accepts some malformed packets, rejects some legal ones, allocates for every User Property and filter, and returns
//! slices that keep the whole input buffer alive.

mod connect;
mod filters;
mod properties;
mod reader;

use bytes::Bytes;

pub use connect::peek_client_id;
pub(crate) use connect::{FirstPacket, first_packet};
pub use filters::{Filters, UnsubscribeFilters};
pub(crate) use reader::Header;

use self::properties::{IN_ACK, IN_DISCONNECT, IN_PUBLISH, IN_SUBSCRIBE, IN_UNSUBSCRIBE, Properties};
use self::reader::Reader;
use crate::text::is_topic_name;
use crate::wire::Version;
use crate::wire::first_byte::*;
use crate::{Config, Event, Publish, QoS, Violation, code, v5};

const UNKNOWN_CODE: Violation = Violation::malformed("reason code is not defined for this packet");

/// A packet that follows CONNECT.
pub struct Packet {
    pub event: Event,
    pub len: usize,
    /// Set for an acknowledgement with a failure code.
    pub failure_code: Option<u8>,
}

/// Decodes a packet that follows CONNECT. Returns `None` while it is incomplete.
///
/// The caller applies the connection's state: Topic Aliases, duplicates and whether a PUBREL is known.
pub fn packet(
    input: &[u8],
    version: Version,
    config: &Config,
    is_v311_lenient: bool,
) -> Result<Option<Packet>, Violation> {
    let Some(header) = Header::parse(input)? else { return Ok(None) };
    let Some(reader) = header.body(input, version, config)? else { return Ok(None) };
    let is_lenient = version.ignores_unused_flags(is_v311_lenient);
    let body = Body { reader, version, config, is_lenient };
    let first_byte = if is_lenient { with_standard_flags(header.first_byte) } else { header.first_byte };
    let mut failure_code = None;
    let event = match first_byte {
        _ if first_byte & TYPE_MASK == PUBLISH => body.publish(first_byte),
        PUBACK | PUBREC | PUBREL | PUBCOMP => body.ack(first_byte).map(|(event, code)| {
            failure_code = code::is_failure(code).then_some(code);
            event
        }),
        SUBSCRIBE => body.subscribe(),
        UNSUBSCRIBE => body.unsubscribe(),
        PINGREQ => reader.finish().map(|()| Event::Ping),
        DISCONNECT => body.disconnect(),
        CONNECT => Err(Violation::protocol("second CONNECT")),
        CONNACK | SUBACK | UNSUBACK | PINGRESP => Err(Violation::protocol("only a server sends this packet type")),
        AUTH if version == Version::V5 => Err(Violation::protocol("AUTH without an authentication method")),
        _ => Err(Violation::malformed("reserved packet type or flags")),
    }?;
    Ok(Some(Packet { event, len: header.packet_len(), failure_code }))
}

/// Gives the flags that carry no information the values that MQTT 3.1.1 requires.
fn with_standard_flags(first_byte: u8) -> u8 {
    let packet_type = first_byte & TYPE_MASK;
    match packet_type {
        PUBLISH if reader::qos(first_byte >> 1) == Ok(QoS::AtMostOnce) => first_byte & !DUP,
        PUBLISH => first_byte,
        _ => [PUBREL, SUBSCRIBE, UNSUBSCRIBE]
            .into_iter()
            .find(|standard| standard & TYPE_MASK == packet_type)
            .unwrap_or(packet_type),
    }
}

/// The part of a complete packet after its fixed header.
struct Body<'a> {
    reader: Reader<'a>,
    version: Version,
    config: &'a Config,
    /// See [`Version::ignores_unused_flags`].
    is_lenient: bool,
}

impl<'a> Body<'a> {
    fn publish(mut self, first_byte: u8) -> Result<Event, Violation> {
        let qos = reader::qos(first_byte >> 1)?;
        let dup = first_byte & DUP != 0;
        if dup && qos == QoS::AtMostOnce {
            return Err(Violation::malformed("DUP is set at QoS 0"));
        }
        let topic = self.reader.string()?;
        let packet_id = (qos != QoS::AtMostOnce).then(|| self.reader.packet_id()).transpose()?;
        let properties = self.properties(IN_PUBLISH)?;
        let uses_alias = topic.is_empty() && properties.topic_alias.is_some();
        if !uses_alias && !is_topic_name(topic) {
            return Err(Violation::new(code::TOPIC_NAME_INVALID, "topic name is empty or has a wildcard"));
        }
        Ok(Event::Publish(Box::new(Publish {
            dup,
            retain: first_byte & RETAIN != 0,
            qos,
            // A separate allocation, so that a topic kept as an alias or a key does not keep the payload alive.
            topic: topic.into(),
            packet_id,
            payload: Bytes::copy_from_slice(self.reader.0),
            properties: (self.version == Version::V5).then(|| v5::PublishProperties {
                topic_alias: properties.topic_alias,
                correlation_data: properties.correlation_data.map(Bytes::copy_from_slice),
                message_expiry_interval: properties.message_expiry,
                content_type: properties.content_type.map(Into::into),
                user_properties: properties.user_properties(),
                is_utf8_payload: properties.payload_format.unwrap_or(false),
                response_topic: properties.response_topic.map(Into::into),
                subscription_ids: Vec::new(),
            }),
        })))
    }

    /// Decodes PUBACK, PUBREC, PUBREL or PUBCOMP, and also returns its Reason Code.
    fn ack(mut self, first_byte: u8) -> Result<(Event, u8), Violation> {
        let packet_id = self.reader.packet_id()?;
        let code = self.reason_code()?;
        if !self.reader.is_empty() {
            self.properties(IN_ACK)?;
        }
        self.reader.finish()?;
        let defined = match first_byte {
            PUBACK | PUBREC => v5::PublishAckReason::try_from(code).is_ok(),
            _ => v5::PublishAck2Reason::try_from(code).is_ok(),
        };
        if !defined {
            return Err(UNKNOWN_CODE);
        }
        let event = match first_byte {
            PUBACK => Event::Acknowledged(packet_id),
            PUBREC if code::is_failure(code) => Event::Rejected(packet_id),
            PUBREC => Event::Received(packet_id),
            PUBREL => Event::Release { packet_id, known: false },
            _ => Event::Completed(packet_id),
        };
        Ok((event, code))
    }

    fn subscribe(mut self) -> Result<Event, Violation> {
        let packet_id = self.reader.packet_id()?;
        let id = self.properties(IN_SUBSCRIBE)?.subscription_id;
        self.expect_filter()?;
        // A lenient connection reads the options as MQTT 3.1 does: the QoS and six unused bits.
        let version = if self.is_lenient { Version::V31 } else { self.version };
        Ok(Event::Subscribe { packet_id, id, filters: Filters::read(self.reader, version)? })
    }

    fn unsubscribe(mut self) -> Result<Event, Violation> {
        let packet_id = self.reader.packet_id()?;
        self.properties(IN_UNSUBSCRIBE)?;
        self.expect_filter()?;
        Ok(Event::Unsubscribe { packet_id, filters: UnsubscribeFilters::read(self.reader)? })
    }

    /// Refuses an empty list of filters, unless the connection is lenient. MQTT 3.1 does not forbid such a list.
    fn expect_filter(&self) -> Result<(), Violation> {
        if self.reader.is_empty() && !self.is_lenient {
            return Err(Violation::protocol("packet has no topic filter"));
        }
        Ok(())
    }

    fn disconnect(mut self) -> Result<Event, Violation> {
        let code = self.reason_code()?;
        let reason_code = code.try_into().map_err(|_| UNKNOWN_CODE)?;
        let properties = if self.reader.is_empty() { Properties::default() } else { self.properties(IN_DISCONNECT)? };
        self.reader.finish()?;
        let packet = (self.version == Version::V5).then(|| {
            Box::new(v5::Disconnect {
                reason_code,
                session_expiry_interval_secs: properties.session_expiry,
                server_reference: properties.server_reference.map(Into::into),
                reason_string: properties.reason_string.map(Into::into),
                user_properties: properties.user_properties(),
            })
        });
        Ok(Event::Disconnect { packet, publish_will: code != code::NORMAL_DISCONNECTION })
    }

    /// Reads a Reason Code, which MQTT 3 lacks and MQTT 5 may omit.
    fn reason_code(&mut self) -> Result<u8, Violation> {
        if self.version == Version::V5 && !self.reader.is_empty() { self.reader.u8() } else { Ok(code::SUCCESS) }
    }

    fn properties(&mut self, allowed: &[u8]) -> Result<Properties<'a>, Violation> {
        match self.version {
            Version::V5 => Properties::read(&mut self.reader, allowed, self.config),
            Version::V31 | Version::V311 => Ok(Properties::default()),
        }
    }
}
