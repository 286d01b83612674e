//! Validates MQTT 5 properties (§2.2.2) without copying their values.

use std::num::{NonZeroU16, NonZeroU32};

use super::reader::Reader;
use crate::text::is_topic_name;
use crate::wire::property::*;
use crate::{Config, Violation, code, v5};

// The properties that a client may send in each place. User Properties are allowed everywhere.
pub(crate) const IN_CONNECT: &[u8] = &[
    SESSION_EXPIRY,
    RECEIVE_MAX,
    MAX_PACKET_SIZE,
    TOPIC_ALIAS_MAX,
    REQUEST_RESPONSE_INFO,
    REQUEST_PROBLEM_INFO,
    AUTH_METHOD,
    AUTH_DATA,
];
pub(crate) const IN_WILL: &[u8] =
    &[PAYLOAD_FORMAT, MESSAGE_EXPIRY, CONTENT_TYPE, RESPONSE_TOPIC, CORRELATION_DATA, WILL_DELAY];
pub(crate) const IN_PUBLISH: &[u8] =
    &[PAYLOAD_FORMAT, MESSAGE_EXPIRY, CONTENT_TYPE, RESPONSE_TOPIC, CORRELATION_DATA, TOPIC_ALIAS];
pub(crate) const IN_ACK: &[u8] = &[REASON_STRING];
pub(crate) const IN_SUBSCRIBE: &[u8] = &[SUBSCRIPTION_ID];
pub(crate) const IN_UNSUBSCRIBE: &[u8] = &[];
pub(crate) const IN_DISCONNECT: &[u8] = &[SESSION_EXPIRY, REASON_STRING, SERVER_REFERENCE];

const NOT_ALLOWED: Violation = Violation::malformed("property is not allowed in this packet");
const ZERO: Violation = Violation::protocol("property must not be 0");
const ALIAS_ZERO: Violation = Violation::new(code::TOPIC_ALIAS_INVALID, "topic alias is 0");

#[derive(Default)]
pub(crate) struct Properties<'a> {
    pub payload_format: Option<bool>,
    pub message_expiry: Option<NonZeroU32>,
    pub content_type: Option<&'a str>,
    pub response_topic: Option<&'a str>,
    pub correlation_data: Option<&'a [u8]>,
    pub subscription_id: Option<NonZeroU32>,
    pub session_expiry: Option<u32>,
    pub auth_method: Option<&'a str>,
    pub auth_data: Option<&'a [u8]>,
    pub request_problem_info: Option<bool>,
    pub will_delay: Option<u32>,
    pub request_response_info: Option<bool>,
    pub server_reference: Option<&'a str>,
    pub reason_string: Option<&'a str>,
    pub receive_max: Option<NonZeroU16>,
    pub topic_alias_max: Option<u16>,
    pub topic_alias: Option<NonZeroU16>,
    pub max_packet_size: Option<NonZeroU32>,
    user: Vec<(&'a str, &'a str)>,
}

impl<'a> Properties<'a> {
    /// Reads the Property Length and the properties.
    pub fn read(packet: &mut Reader<'a>, allowed: &[u8], config: &Config) -> Result<Self, Violation> {
        let len = packet.varint()?;
        let mut block = Reader(packet.take(len)?);
        let mut properties = Self::default();
        while !block.is_empty() {
            match block.u8()? {
                USER_PROPERTY => {
                    let pair = (block.string()?, block.string()?);
                    if properties.user.len() <= config.user_properties_max {
                        properties.user.push(pair);
                    }
                }
                id if allowed.contains(&id) => properties.read_value(id, &mut block)?,
                _ => return Err(NOT_ALLOWED),
            }
        }
        if properties.response_topic.is_some_and(|topic| !is_topic_name(topic)) {
            return Err(Violation::malformed("response topic is empty or has a wildcard"));
        }
        Ok(properties)
    }

    pub fn user_properties(&self) -> v5::UserProperties {
        self.user.iter().map(|&(name, value)| (name.into(), value.into())).collect()
    }

    fn read_value(&mut self, id: u8, block: &mut Reader<'a>) -> Result<(), Violation> {
        match id {
            PAYLOAD_FORMAT => once(&mut self.payload_format, flag(block)?),
            // An interval of 0 is legal, but rmqtt-codec's type cannot hold it, so it becomes 1.
            MESSAGE_EXPIRY => once(&mut self.message_expiry, NonZeroU32::new(block.u32()?).unwrap_or(NonZeroU32::MIN)),
            CONTENT_TYPE => once(&mut self.content_type, block.string()?),
            RESPONSE_TOPIC => once(&mut self.response_topic, block.string()?),
            CORRELATION_DATA => once(&mut self.correlation_data, block.binary()?),
            SUBSCRIPTION_ID => once(&mut self.subscription_id, NonZeroU32::new(block.varint()? as u32).ok_or(ZERO)?),
            SESSION_EXPIRY => once(&mut self.session_expiry, block.u32()?),
            AUTH_METHOD => once(&mut self.auth_method, block.string()?),
            AUTH_DATA => once(&mut self.auth_data, block.binary()?),
            REQUEST_PROBLEM_INFO => once(&mut self.request_problem_info, flag(block)?),
            WILL_DELAY => once(&mut self.will_delay, block.u32()?),
            REQUEST_RESPONSE_INFO => once(&mut self.request_response_info, flag(block)?),
            SERVER_REFERENCE => once(&mut self.server_reference, block.string()?),
            REASON_STRING => once(&mut self.reason_string, block.string()?),
            RECEIVE_MAX => once(&mut self.receive_max, NonZeroU16::new(block.u16()?).ok_or(ZERO)?),
            TOPIC_ALIAS_MAX => once(&mut self.topic_alias_max, block.u16()?),
            TOPIC_ALIAS => once(&mut self.topic_alias, NonZeroU16::new(block.u16()?).ok_or(ALIAS_ZERO)?),
            MAX_PACKET_SIZE => once(&mut self.max_packet_size, NonZeroU32::new(block.u32()?).ok_or(ZERO)?),
            _ => Err(NOT_ALLOWED),
        }
    }
}

fn once<T>(slot: &mut Option<T>, value: T) -> Result<(), Violation> {
    if slot.replace(value).is_none() { Ok(()) } else { Err(Violation::protocol("property appears more than once")) }
}

fn flag(block: &mut Reader<'_>) -> Result<bool, Violation> {
    match block.u8()? {
        0 => Ok(false),
        1 => Ok(true),
        _ => Err(Violation::protocol("property must be 0 or 1")),
    }
}
