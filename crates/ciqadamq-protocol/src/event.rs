//! The results of decoding a client's packets.

use std::fmt;
use std::num::{NonZeroU16, NonZeroU32};

use crate::{Filters, Publish, UnsubscribeFilters, code, v3, v5};

/// One valid packet from the client. An event shares no memory with the input buffer.
///
/// An acknowledgement of a Packet Identifier that is not open on this connection is reported like any other, because
/// the session may know the identifier from an earlier connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// CONNECT. Respond with `accept` or `close`.
    Connect {
        /// The packet, without the bridge bit in its protocol level.
        connect: Connect,
        /// The client sent protocol level 0x83 or 0x84, as a Mosquitto bridge does.
        bridge: bool,
    },
    /// PUBLISH, with its Topic Alias resolved and removed. Respond with `acknowledge` at QoS 1 and 2.
    Publish(Box<Publish>),
    /// A repeated QoS 2 PUBLISH that the client has not released yet. Respond with `acknowledge` again.
    DuplicatePublish(NonZeroU16),
    /// PUBREL. Respond with `complete`.
    Release {
        /// The Packet Identifier.
        packet_id: NonZeroU16,
        /// The identifier was open on this connection.
        known: bool,
    },
    /// PUBACK with any Reason Code. The exchange has ended. `failure_code` gives a code that is a failure.
    Acknowledged(NonZeroU16),
    /// A successful PUBREC, possibly repeated. Respond with `release` or `release_unknown`.
    Received(NonZeroU16),
    /// PUBREC with a failure code. The exchange has ended.
    Rejected(NonZeroU16),
    /// PUBCOMP. The exchange has ended.
    Completed(NonZeroU16),
    /// SUBSCRIBE. Respond with `suback`.
    Subscribe {
        /// The Packet Identifier.
        packet_id: NonZeroU16,
        /// The Subscription Identifier.
        id: Option<NonZeroU32>,
        /// The Topic Filters; only MQTT 3 may have none. The driver checks the syntax of each.
        filters: Filters,
    },
    /// UNSUBSCRIBE. Respond with `unsuback`.
    Unsubscribe {
        /// The Packet Identifier.
        packet_id: NonZeroU16,
        /// The Topic Filters; only MQTT 3 may have none. The driver checks the syntax of each.
        filters: UnsubscribeFilters,
    },
    /// PINGREQ. Respond with `pong`.
    Ping,
    /// DISCONNECT. No event follows.
    Disconnect {
        /// The packet of an MQTT 5 client.
        packet: Option<Box<v5::Disconnect>>,
        /// The Reason Code was not 0x00, so the Will Message is still due (§3.1.2.5).
        publish_will: bool,
    },
}

/// A CONNECT packet. Its `Debug` output omits the credentials.
#[derive(Clone, PartialEq, Eq)]
pub enum Connect {
    /// MQTT 3.1 or 3.1.1.
    V3(Box<v3::Connect>),
    /// MQTT 5.
    V5(Box<v5::Connect>),
}

impl fmt::Debug for Connect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, client_id) = match self {
            Self::V3(connect) => ("V3", &connect.client_id),
            Self::V5(connect) => ("V5", &connect.client_id),
        };
        f.debug_struct(name).field("client_id", client_id).finish_non_exhaustive()
    }
}

/// The client broke the protocol or a limit, and the connection must end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The MQTT 5 Reason Code to pass to `close`.
    pub code: u8,
    /// A description for the log.
    pub reason: &'static str,
}

impl Violation {
    pub(crate) const fn new(code: u8, reason: &'static str) -> Self {
        Self { code, reason }
    }

    pub(crate) const fn malformed(reason: &'static str) -> Self {
        Self::new(code::MALFORMED_PACKET, reason)
    }

    pub(crate) const fn protocol(reason: &'static str) -> Self {
        Self::new(code::PROTOCOL_ERROR, reason)
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({:#04x})", self.reason, self.code)
    }
}

impl std::error::Error for Violation {}
