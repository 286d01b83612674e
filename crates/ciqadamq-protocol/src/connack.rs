//! Builds the CONNACK packet (§3.2).

use bytes::BytesMut;
use tokio_util::codec::Encoder as _;

use crate::connection::Requested;
use crate::encode::Writer;
use crate::wire::Version;
use crate::wire::first_byte::CONNACK;
use crate::{ByteString, Config, TooLarge, code, v3, v5};

/// The driver's part of a successful CONNACK. MQTT 3 uses only `session_present`.
#[derive(Clone, Debug)]
pub struct Accept {
    /// The connection resumes an existing session.
    pub session_present: bool,
    /// The Client Identifier that the server chose, if the client sent an empty one.
    pub assigned_client_id: Option<ByteString>,
    /// The Session Expiry Interval that the server grants.
    pub session_expiry_secs: u32,
    /// The server supports Retained Messages. The driver enforces this.
    pub retain_available: bool,
    /// The server supports Shared Subscriptions. The driver enforces this.
    pub shared_available: bool,
}

/// The largest Remaining Length (MQTT 5.0 §1.5.5). paho refuses a CONNACK with a higher Maximum Packet Size.
const ANNOUNCED_PACKET_SIZE_MAX: u32 = 268_435_455;

pub(crate) fn accept(
    writer: &mut Writer,
    accept: Accept,
    config: &Config,
    requested: Requested,
) -> Result<(), TooLarge> {
    if !writer.is_v5() {
        return writer.encoded(&[CONNACK, 2, accept.session_present.into(), 0]);
    }
    let expiry_secs = accept.session_expiry_secs;
    let required = v5::ConnectAck {
        session_present: accept.session_present,
        session_expiry_interval_secs: (expiry_secs != requested.session_expiry_secs).then_some(expiry_secs),
        server_keepalive_sec: requested.is_keep_alive_limited.then_some(requested.keep_alive_secs),
        receive_max: config.receive_max,
        max_packet_size: Some(config.max_packet_size.min(ANNOUNCED_PACKET_SIZE_MAX)),
        assigned_client_id: accept.assigned_client_id,
        retain_available: accept.retain_available,
        shared_subscription_available: accept.shared_available,
        ..v5::ConnectAck::default()
    };
    let full = v5::ConnectAck {
        session_expiry_interval_secs: (expiry_secs > 0 || requested.session_expiry_secs > 0).then_some(expiry_secs),
        server_keepalive_sec: Some(requested.keep_alive_secs),
        topic_alias_max: config.topic_alias_max,
        ..required.clone()
    };
    write_v5(writer, full).or_else(|TooLarge| write_v5(writer, required))
}

pub(crate) fn refuse(writer: &mut Writer, code: u8) {
    let code = match code {
        code::SERVER_SHUTTING_DOWN => code::SERVER_UNAVAILABLE,
        _ if code::is_failure(code) && v5::ConnectAckReason::try_from(code).is_ok() => code,
        _ => code::UNSPECIFIED_ERROR,
    };
    match (writer.version, v3_return_code(code)) {
        (Some(Version::V5), _) => writer.control(CONNACK, &[0, code, 0]),
        (Some(_), Some(code)) => writer.control(CONNACK, &[0, code.into()]),
        _ => {}
    }
}

fn write_v5(writer: &mut Writer, connack: v5::ConnectAck) -> Result<(), TooLarge> {
    let mut bytes = BytesMut::new();
    // Encoding fails only for an assigned Client Identifier of more than 65,535 bytes.
    v5::Codec::default().encode(v5::Packet::ConnectAck(Box::new(connack)), &mut bytes).map_err(|_| TooLarge)?;
    writer.encoded(&bytes)
}

/// MQTT 3.1.1 has no CONNACK for an invalid CONNECT (MQTT-3.1.4-1).
fn v3_return_code(code: u8) -> Option<v3::ConnectAckReason> {
    use v3::ConnectAckReason as Reason;
    Some(match code {
        code::MALFORMED_PACKET | code::PROTOCOL_ERROR | code::TOPIC_NAME_INVALID | code::PACKET_TOO_LARGE => {
            return None;
        }
        code::UNSUPPORTED_PROTOCOL_VERSION => Reason::UnacceptableProtocolVersion,
        code::CLIENT_IDENTIFIER_NOT_VALID => Reason::IdentifierRejected,
        code::BAD_USER_NAME_OR_PASSWORD => Reason::BadUserNameOrPassword,
        code::NOT_AUTHORIZED | code::BANNED => Reason::NotAuthorized,
        _ => Reason::ServiceUnavailable,
    })
}
