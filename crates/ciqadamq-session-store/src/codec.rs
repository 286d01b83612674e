//! The released paths of [`ciqadamq_codec`], which now holds the encoding.

use ciqadamq_codec as codec;
use ciqadamq_session_state as state;
use rmqtt::types::{ConnectInfo, From, Publish, QoS, Subscribe, SubscriptionOptions};

/// Decodes messages, and shares what they have in common.
#[deprecated(note = "use ciqadamq_codec::Decoder")]
#[derive(Default)]
pub struct Decoder(codec::Decoder);

#[allow(deprecated)]
impl Decoder {
    /// `None` if it was written by another version.
    pub fn message(&mut self, bytes: &[u8]) -> Option<(From, Publish)> {
        self.0.message(bytes)
    }
}

/// See [`ciqadamq_codec::encode_message`].
#[deprecated(note = "use ciqadamq_codec::encode_message")]
pub fn encode_message(from: &From, publish: &Publish) -> postcard::Result<Vec<u8>> {
    codec::encode_message(from, publish)
}

/// See [`ciqadamq_codec::encode_connection`].
#[deprecated(note = "use ciqadamq_codec::encode_connection")]
pub fn encode_connection(connection: &ConnectInfo) -> postcard::Result<Vec<u8>> {
    codec::encode_connection(connection)
}

/// See [`ciqadamq_codec::encode_details`].
#[deprecated(note = "use ciqadamq_codec::encode_details")]
pub fn encode_details(connection: &ConnectInfo) -> postcard::Result<Vec<u8>> {
    codec::encode_details(connection)
}

/// See [`ciqadamq_codec::decode_connection`].
#[deprecated(note = "use ciqadamq_codec::decode_connection")]
pub fn decode_connection(bytes: &[u8]) -> Option<ConnectInfo> {
    codec::decode_connection(bytes)
}

/// See [`ciqadamq_codec::encode_options`].
#[deprecated(note = "use ciqadamq_codec::encode_options")]
pub fn encode_options(options: &SubscriptionOptions) -> postcard::Result<Vec<u8>> {
    codec::encode_options(options)
}

/// See [`ciqadamq_codec::decode_options`].
#[deprecated(note = "use ciqadamq_codec::decode_options")]
pub fn decode_options(bytes: &[u8]) -> Option<SubscriptionOptions> {
    codec::decode_options(bytes)
}

/// See [`ciqadamq_codec::to_subscription`].
#[deprecated(note = "use ciqadamq_codec::to_subscription")]
pub fn to_subscription(subscription: &Subscribe) -> state::Subscription {
    codec::to_subscription(subscription)
}

/// See [`ciqadamq_codec::from_subscription`].
#[deprecated(note = "use ciqadamq_codec::from_subscription")]
pub fn from_subscription(subscription: &state::Subscription) -> Subscribe {
    codec::from_subscription(subscription)
}

/// See [`ciqadamq_codec::to_qos`].
#[deprecated(note = "use ciqadamq_codec::to_qos")]
pub fn to_qos(qos: QoS) -> state::QoS {
    codec::to_qos(qos)
}

/// See [`ciqadamq_codec::from_qos`].
#[deprecated(note = "use ciqadamq_codec::from_qos")]
pub fn from_qos(qos: state::QoS) -> QoS {
    codec::from_qos(qos)
}

/// See [`ciqadamq_codec::fingerprint`].
#[deprecated(note = "use ciqadamq_codec::fingerprint")]
pub fn fingerprint(publish: &Publish) -> u64 {
    codec::fingerprint(publish)
}
