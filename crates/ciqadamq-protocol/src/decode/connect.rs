//! Detects the protocol version and decodes CONNECT (§3.1).

use bytes::Bytes;
use rmqtt_codec::types::{ConnectFlags as Flags, MQTT_LEVEL_5, MQTT_LEVEL_31, MQTT_LEVEL_311, Protocol};

use super::Body;
use super::properties::{IN_CONNECT, IN_WILL, Properties};
use super::reader::{self, Header, Reader, TRUNCATED};
use crate::wire::{Version, first_byte};
use crate::{Config, Connect, QoS, Violation, code, v3, v5};

const NAME: &[u8] = b"\x00\x04MQTT";
const NAME_31: &[u8] = b"\x00\x06MQIsdp";
/// A Mosquitto bridge sets this bit in an MQTT 3 protocol level.
const BRIDGE: u8 = 0x80;

pub(crate) struct FirstPacket {
    pub connect: Connect,
    pub version: Version,
    pub bridge: bool,
    pub len: usize,
}

pub(crate) struct Refusal {
    pub violation: Violation,
    /// The version to respond in, or `None` if the client does not speak MQTT.
    pub version: Option<Version>,
}

impl From<Violation> for Refusal {
    fn from(violation: Violation) -> Self {
        Self { violation, version: None }
    }
}

/// Decodes the first packet of a connection. Returns `None` while it is incomplete.
pub(crate) fn first_packet(
    input: &[u8],
    config: &Config,
    is_v311_lenient: bool,
) -> Result<Option<FirstPacket>, Refusal> {
    if input.first().is_some_and(|&byte| byte & first_byte::TYPE_MASK != first_byte::CONNECT) {
        return Err(Violation::protocol("first packet is not CONNECT").into());
    }
    let Some(header) = Header::parse(input)? else { return Ok(None) };
    let len = header.packet_len();
    let Some((version, bridge)) = detect_version(&input[header.len..len.min(input.len())])? else {
        return if input.len() < len { Ok(None) } else { Err(TRUNCATED.into()) };
    };
    let refuse = |violation| Refusal { violation, version: Some(version) };
    if header.first_byte != first_byte::CONNECT && version != Version::V31 {
        return Err(refuse(Violation::malformed("reserved flag in the fixed header of CONNECT")));
    }
    let Some(reader) = header.body(input, version, config).map_err(refuse)? else { return Ok(None) };
    let is_lenient = version.ignores_unused_flags(is_v311_lenient);
    let fields = Fields::read(Body { reader, version, config, is_lenient }).map_err(refuse)?;
    fields.check(version).map_err(refuse)?;
    let connect = match version {
        Version::V31 => fields.into_v3(MQTT_LEVEL_31),
        Version::V311 => fields.into_v3(MQTT_LEVEL_311),
        Version::V5 => fields.into_v5(),
    };
    Ok(Some(FirstPacket { connect, version, bridge, len }))
}

/// Finds the Client Identifier in a CONNECT that may be invalid or cut off, so that its refusal can name the client.
pub fn peek_client_id(connect: &[u8]) -> Option<&str> {
    let header = Header::parse(connect).ok()??;
    let mut reader = Reader(&connect[header.len..header.packet_len().min(connect.len())]);
    let _name = reader.binary().ok()?;
    let level = reader.u8().ok()?;
    let _flags_and_keep_alive = reader.take(3).ok()?;
    if level & !BRIDGE >= MQTT_LEVEL_5 {
        let properties_len = reader.varint().ok()?;
        reader.take(properties_len).ok()?;
    }
    reader.utf8().ok()
}

/// Returns the version and the bridge bit as soon as `start` includes the protocol level.
fn detect_version(start: &[u8]) -> Result<Option<(Version, bool)>, Refusal> {
    let name = [NAME, NAME_31].into_iter().find(|name| start.starts_with(name) || name.starts_with(start));
    let name = name.ok_or(Violation::malformed("protocol name is not MQTT"))?;
    let Some(&level) = start.get(name.len()) else { return Ok(None) };
    let bridge = level & BRIDGE != 0;
    let version = match level & !BRIDGE {
        MQTT_LEVEL_31 => Version::V31,
        MQTT_LEVEL_311 => Version::V311,
        MQTT_LEVEL_5 if name == NAME && !bridge => Version::V5,
        _ => {
            let violation = Violation::new(code::UNSUPPORTED_PROTOCOL_VERSION, "protocol level is not supported");
            return Err(Refusal { violation, version: Some(Version::V311) });
        }
    };
    Ok(Some((version, bridge)))
}

struct Fields<'a> {
    clean_start: bool,
    keep_alive: u16,
    properties: Properties<'a>,
    client_id: &'a str,
    will: Option<Will<'a>>,
    username: Option<&'a str>,
    password: Option<&'a [u8]>,
}

struct Will<'a> {
    qos: QoS,
    retain: bool,
    properties: Properties<'a>,
    topic: &'a str,
    payload: &'a [u8],
}

impl<'a> Fields<'a> {
    fn read(mut body: Body<'a>) -> Result<Self, Violation> {
        let (_name, _level) = (body.reader.binary()?, body.reader.u8()?);
        let bits = body.reader.u8()?;
        let flags = Flags::from_bits_truncate(bits);
        if !body.is_lenient && flags.bits() != bits {
            return Err(Violation::malformed("reserved connect flag is set"));
        }
        if !body.is_lenient && !flags.contains(Flags::WILL) && flags.intersects(Flags::WILL_QOS | Flags::WILL_RETAIN) {
            return Err(Violation::malformed("will QoS or retain is set without a will"));
        }
        if body.version != Version::V5 && flags.contains(Flags::PASSWORD) && !flags.contains(Flags::USERNAME) {
            return Err(Violation::malformed("password without a user name"));
        }
        // MQTT 3.1 lets the packet end before credentials that its flags announce.
        let has =
            |flag, body: &Body<'_>| flags.contains(flag) && !(body.version == Version::V31 && body.reader.is_empty());
        let fields = Self {
            clean_start: flags.contains(Flags::CLEAN_START),
            keep_alive: body.reader.u16()?,
            properties: body.properties(IN_CONNECT)?,
            client_id: body.reader.utf8()?,
            will: flags.contains(Flags::WILL).then(|| Will::read(&mut body, flags)).transpose()?,
            username: has(Flags::USERNAME, &body).then(|| body.reader.string()).transpose()?,
            password: has(Flags::PASSWORD, &body).then(|| body.reader.binary()).transpose()?,
        };
        // MQTT 3.1 disregards credentials that the flags do not announce.
        if body.version != Version::V31 {
            body.reader.finish()?;
        }
        Ok(fields)
    }

    fn check(&self, version: Version) -> Result<(), Violation> {
        if self.client_id.contains('\0') {
            return Err(Violation::new(code::CLIENT_IDENTIFIER_NOT_VALID, "client id contains U+0000"));
        }
        if self.client_id.is_empty() && !self.clean_start && version != Version::V5 {
            return Err(Violation::new(code::CLIENT_IDENTIFIER_NOT_VALID, "empty client id without clean session"));
        }
        if self.will.as_ref().is_some_and(|will| will.topic.is_empty()) {
            return Err(Violation::new(code::TOPIC_NAME_INVALID, "will topic is empty"));
        }
        if self.properties.auth_method.is_some() {
            return Err(Violation::new(code::BAD_AUTHENTICATION_METHOD, "enhanced authentication is not supported"));
        }
        if self.properties.auth_data.is_some() {
            return Err(Violation::protocol("authentication data without a method"));
        }
        Ok(())
    }

    fn into_v3(self, level: u8) -> Connect {
        Connect::V3(Box::new(v3::Connect {
            protocol: Protocol(level),
            clean_session: self.clean_start,
            keep_alive: self.keep_alive,
            last_will: self.will.map(Will::into_v3),
            client_id: self.client_id.into(),
            username: self.username.map(Into::into),
            password: self.password.map(Bytes::copy_from_slice),
            cert: None,
        }))
    }

    fn into_v5(self) -> Connect {
        Connect::V5(Box::new(v5::Connect {
            clean_start: self.clean_start,
            keep_alive: self.keep_alive,
            session_expiry_interval_secs: self.properties.session_expiry.unwrap_or(0),
            auth_method: None,
            auth_data: None,
            request_problem_info: self.properties.request_problem_info.unwrap_or(true),
            request_response_info: self.properties.request_response_info.unwrap_or(false),
            receive_max: self.properties.receive_max,
            topic_alias_max: self.properties.topic_alias_max.unwrap_or(0),
            user_properties: self.properties.user_properties(),
            max_packet_size: self.properties.max_packet_size,
            last_will: self.will.map(Will::into_v5),
            client_id: self.client_id.into(),
            username: self.username.map(Into::into),
            password: self.password.map(Bytes::copy_from_slice),
            cert: None,
        }))
    }
}

impl<'a> Will<'a> {
    fn read(body: &mut Body<'a>, flags: Flags) -> Result<Self, Violation> {
        Ok(Self {
            qos: reader::qos(flags.bits() >> 3)?,
            retain: flags.contains(Flags::WILL_RETAIN),
            properties: body.properties(IN_WILL)?,
            topic: body.reader.string()?,
            payload: body.reader.binary()?,
        })
    }

    fn into_v3(self) -> v3::LastWill {
        v3::LastWill {
            qos: self.qos,
            retain: self.retain,
            topic: self.topic.into(),
            message: Bytes::copy_from_slice(self.payload),
        }
    }

    fn into_v5(self) -> v5::LastWill {
        v5::LastWill {
            qos: self.qos,
            retain: self.retain,
            topic: self.topic.into(),
            message: Bytes::copy_from_slice(self.payload),
            will_delay_interval_sec: self.properties.will_delay,
            correlation_data: self.properties.correlation_data.map(Bytes::copy_from_slice),
            message_expiry_interval: self.properties.message_expiry,
            content_type: self.properties.content_type.map(Into::into),
            user_properties: self.properties.user_properties(),
            is_utf8_payload: self.properties.payload_format,
            response_topic: self.properties.response_topic.map(Into::into),
        }
    }
}
