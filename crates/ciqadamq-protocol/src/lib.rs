//! The server side of one MQTT 3.1, 3.1.1 or 5 connection, as a deterministic state machine.
//!
//! A *driver* owns the socket, the clock and the session. It passes received bytes to a [`Connection`], handles each
//! [`Event`], and writes [`Connection::output`] to the socket. Section numbers refer to MQTT 5.0.

#![forbid(unsafe_code)]

mod aliases;
mod batch;
mod buffer;
pub mod code;
mod connack;
mod connection;
mod decode;
mod encode;
mod event;
mod inflight;
mod server_aliases;
mod text;
mod wire;

pub use bytestring::ByteString;
pub use rmqtt_codec::types::{Publish, QoS};
pub use rmqtt_codec::{v3, v5};

pub use batch::Batch;
pub use connack::Accept;
pub use connection::{Config, Connection, Millis};
pub use decode::{Filters, UnsubscribeFilters, peek_client_id};
pub use encode::{Expiry, Outgoing, TooLarge};
pub use event::{Connect, Event, Violation};
pub use text::{has_control_characters, replace_control_characters};

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
