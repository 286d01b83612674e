//! Encodes rmqtt's messages, connections and subscriptions for the session log and for other nodes.
//!
//! The log keeps these bytes without reading them. They are a stored format: what a release wrote must stay readable.

mod events;

use std::collections::HashMap;
use std::num::NonZeroU16;
use std::sync::OnceLock;

use bytes::Bytes;
use ciqadamq_session_state as state;
use rmqtt::codec::types::Publish as Packet;
use rmqtt::codec::v5::{PublishProperties, RetainHandling};
use rmqtt::types::{
    ConnectInfo, From, FromType, Id, Publish, QoS, SubOptionsV3, SubOptionsV5, Subscribe, SubscriptionOptions,
};
use serde::{Deserialize, Serialize};

pub use self::events::event_message;

/// Version of the encodings here.
const VERSION: u8 = 1;
/// The most origins that a [`Decoder`] caches.
const ORIGINS_MAX: usize = 10_000;

#[derive(Serialize)]
struct Written<'a> {
    version: u8,
    // The origin is encoded separately, so that the decoder can cache it across messages.
    from: serde_bytes_like::Bytes<'a>,
    created: Option<i64>,
    packet: &'a Packet,
}

#[derive(Deserialize)]
struct Read<'a> {
    version: u8,
    #[serde(borrow)]
    from: &'a [u8],
    created: Option<i64>,
    #[serde(borrow)]
    packet: ReadPacket<'a>,
}

/// The fields of [`Packet`] in their order, with a borrowed payload.
#[derive(Deserialize)]
struct ReadPacket<'a> {
    dup: bool,
    retain: bool,
    qos: QoS,
    topic: &'a str,
    packet_id: Option<NonZeroU16>,
    payload: &'a [u8],
    properties: Option<PublishProperties>,
}

/// A slice that is written as bytes, and not as a sequence of numbers.
mod serde_bytes_like {
    pub(super) struct Bytes<'a>(pub(super) &'a [u8]);

    impl serde::Serialize for Bytes<'_> {
        fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
            serializer.serialize_bytes(self.0)
        }
    }
}

/// A message with its origin and its age.
pub fn encode_message(from: &From, publish: &Publish) -> postcard::Result<Vec<u8>> {
    write_message(&encode_origin(from)?, publish, &[])
}

fn encode_origin(from: &From) -> postcard::Result<Vec<u8>> {
    const USUAL_BYTES: usize = 128;
    postcard::to_io(from, Vec::with_capacity(USUAL_BYTES))
}

fn write_message(origin: &[u8], publish: &Publish, annex: &[u8]) -> postcard::Result<Vec<u8>> {
    let out = Vec::with_capacity(64 + origin.len() + publish.topic.len() + publish.payload.len() + annex.len());
    let from = serde_bytes_like::Bytes(origin);
    let written = Written { version: VERSION, from, created: publish.create_time, packet: &publish.inner };
    let mut out = postcard::to_io(&written, out)?;
    out.extend_from_slice(annex);
    Ok(out)
}

/// Encodes the messages of one connection, and its own origin only once.
#[derive(Default)]
pub struct Encoder {
    origin: OnceLock<(Id, Box<[u8]>)>,
}

impl Encoder {
    /// The bytes of [`encode_message`], and then `annex`.
    pub fn message(&self, from: &From, publish: &Publish, annex: &[u8]) -> postcard::Result<Vec<u8>> {
        let is_client = matches!(from.typ(), FromType::Custom);
        if let Some((id, origin)) = self.origin.get()
            && is_client
            && std::ptr::eq(&**id, &*from.id)
        {
            return write_message(origin, publish, annex);
        }
        let origin = encode_origin(from)?;
        if is_client {
            self.origin.get_or_init(|| (from.id.clone(), origin.as_slice().into()));
        }
        write_message(&origin, publish, annex)
    }
}

/// The bytes that follow an encoded message. [`Decoder`] ignores them. AMQP keeps its properties there.
pub fn message_annex(bytes: &[u8]) -> &[u8] {
    match postcard::take_from_bytes::<Read<'_>>(bytes) {
        Ok((read, annex)) if read.version == VERSION => annex,
        _ => &[],
    }
}

/// Decodes messages, and shares what they have in common.
#[derive(Default)]
pub struct Decoder {
    origins: HashMap<Vec<u8>, From, ahash::RandomState>,
}

impl Decoder {
    /// `None` if it was written by another version. An event of the session state becomes a message with a JSON payload.
    pub fn message(&mut self, bytes: &[u8]) -> Option<(From, Publish)> {
        self.decode(bytes, Bytes::copy_from_slice)
    }

    /// Like [`Self::message`], but the payload of a published message is a slice of `bytes` instead of a copy.
    pub fn shared_message(&mut self, bytes: &Bytes) -> Option<(From, Publish)> {
        self.decode(bytes, |payload| bytes.slice_ref(payload))
    }

    fn decode(&mut self, bytes: &[u8], own: impl FnOnce(&[u8]) -> Bytes) -> Option<(From, Publish)> {
        match state::UserEvent::decode(bytes) {
            Some(event) => events::to_message(&event, |content| self.published(content, Bytes::copy_from_slice)),
            None => self.published(bytes, own),
        }
    }

    fn published(&mut self, bytes: &[u8], own: impl FnOnce(&[u8]) -> Bytes) -> Option<(From, Publish)> {
        let read: Read<'_> = postcard::from_bytes(bytes).ok()?;
        if read.version != VERSION {
            return None;
        }
        let from = match self.origins.get(read.from) {
            Some(from) => from.clone(),
            None => {
                let from: From = postcard::from_bytes(read.from).ok()?;
                if self.origins.len() >= ORIGINS_MAX {
                    self.origins.clear();
                }
                self.origins.insert(read.from.to_vec(), from.clone());
                from
            }
        };
        let ReadPacket { dup, retain, qos, topic, packet_id, payload, properties } = read.packet;
        let packet = Packet { dup, retain, qos, topic: topic.into(), packet_id, payload: own(payload), properties };
        Some((from, Publish::new(Box::new(packet), None, None, read.created)))
    }
}

/// How a client connected: without password, certificate, and what else may be secret.
pub fn encode_connection(connection: &ConnectInfo) -> postcard::Result<Vec<u8>> {
    encode_without_secrets(connection.clone())
}

fn encode_without_secrets(mut connection: ConnectInfo) -> postcard::Result<Vec<u8>> {
    match &mut connection {
        ConnectInfo::V3(_, connect) => {
            connect.password = None;
            connect.cert = None;
        }
        ConnectInfo::V5(_, connect) => {
            connect.password = None;
            connect.cert = None;
            connect.auth_data = None;
            connect.user_properties.clear();
        }
    }
    postcard::to_stdvec(&(VERSION, connection))
}

/// Like [`encode_connection`], without the Will.
pub fn encode_details(connection: &ConnectInfo) -> postcard::Result<Vec<u8>> {
    let mut connection = connection.clone();
    match &mut connection {
        ConnectInfo::V3(_, connect) => connect.last_will = None,
        ConnectInfo::V5(_, connect) => connect.last_will = None,
    }
    encode_without_secrets(connection)
}

/// `None` if it was written by another version.
pub fn decode_connection(bytes: &[u8]) -> Option<ConnectInfo> {
    let (version, connection): (u8, ConnectInfo) = postcard::from_bytes(bytes).ok()?;
    (version == VERSION).then_some(connection)
}

/// `None` if they were written by another version.
pub fn decode_options(bytes: &[u8]) -> Option<SubscriptionOptions> {
    let (version, options): (u8, SubscriptionOptions) = postcard::from_bytes(bytes).ok()?;
    (version == VERSION).then_some(options)
}

/// Converts a subscription for the session log.
pub fn to_subscription(Subscribe { topic_filter, opts }: &Subscribe) -> state::Subscription {
    let share = opts.shared_group().map(|group| (**group).into());
    let limit = opts.limit_subs().map(|limit| limit.try_into().unwrap_or(u32::MAX));
    let common = state::Options { qos: to_qos(opts.qos()), limit, ..Default::default() };
    let options = match opts {
        SubscriptionOptions::V3(_) => common,
        SubscriptionOptions::V5(opts) => state::Options {
            is_v5: true,
            no_local: opts.no_local,
            retain_as_published: opts.retain_as_published,
            retain_handling: match opts.retain_handling {
                RetainHandling::AtSubscribe => state::RetainHandling::Always,
                RetainHandling::AtSubscribeNew => state::RetainHandling::IfNew,
                RetainHandling::NoAtSubscribe => state::RetainHandling::Never,
            },
            id: opts.id,
            ..common
        },
    };
    state::Subscription { key: state::SubscriptionKey { filter: (**topic_filter).into(), share }, options }
}

/// Converts a subscription for rmqtt.
pub fn from_subscription(state::Subscription { key, options }: &state::Subscription) -> Subscribe {
    let (qos, shared_group) = (from_qos(options.qos), key.share.as_deref().map(Into::into));
    let limit_subs = options.limit.map(|limit| limit as usize);
    let opts = if options.is_v5 {
        SubscriptionOptions::V5(SubOptionsV5 {
            qos,
            shared_group,
            limit_subs,
            no_local: options.no_local,
            retain_as_published: options.retain_as_published,
            retain_handling: match options.retain_handling {
                state::RetainHandling::Always => RetainHandling::AtSubscribe,
                state::RetainHandling::IfNew => RetainHandling::AtSubscribeNew,
                state::RetainHandling::Never => RetainHandling::NoAtSubscribe,
            },
            id: options.id,
        })
    } else {
        SubscriptionOptions::V3(SubOptionsV3 { qos, shared_group, limit_subs })
    };
    Subscribe { topic_filter: (*key.filter).into(), opts }
}

/// Converts a QoS for the session log.
pub fn to_qos(qos: QoS) -> state::QoS {
    match qos {
        QoS::AtMostOnce => state::QoS::AtMostOnce,
        QoS::AtLeastOnce => state::QoS::AtLeastOnce,
        QoS::ExactlyOnce => state::QoS::ExactlyOnce,
    }
}

/// Converts a QoS for rmqtt.
pub fn from_qos(qos: state::QoS) -> QoS {
    match qos {
        state::QoS::AtMostOnce => QoS::AtMostOnce,
        state::QoS::AtLeastOnce => QoS::AtLeastOnce,
        state::QoS::ExactlyOnce => QoS::ExactlyOnce,
    }
}

/// The high half is a checksum that tells a repeat from a new message. The low half is the time of publication.
pub fn fingerprint(publish: &Publish) -> u64 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(publish.topic.as_bytes());
    hasher.update(&[0, publish.retain.into()]);
    hasher.update(&publish.payload);
    let at = publish.create_time.unwrap_or_default() as u32;
    u64::from(hasher.finalize()) << 32 | u64::from(at)
}

#[cfg(test)]
mod tests {
    use super::*;

    use rmqtt::codec::types::QoS;
    use rmqtt::types::ClientId;

    #[test]
    fn a_message_survives_encoding_and_decoding() {
        let packet = Packet {
            dup: false,
            retain: true,
            qos: QoS::ExactlyOnce,
            topic: "a/b".into(),
            packet_id: NonZeroU16::new(7),
            payload: vec![1u8; 1000].into(),
            properties: Some(PublishProperties { content_type: Some("x".into()), ..Default::default() }),
        };
        let publish = Publish::from(packet.clone()).create_time(123);
        let from = From::from_custom(Id::from(1, ClientId::from("c")));
        let bytes = encode_message(&from, &publish).unwrap();
        assert!(bytes.len() < 1100, "{} bytes", bytes.len());
        let mut decoder = Decoder::default();
        for _ in 0..2 {
            let (origin, back) = decoder.message(&bytes).unwrap();
            assert_eq!((*back.inner == packet, back.create_time, origin.id == from.id), (true, Some(123), true));
        }
        assert!(decoder.message(&bytes[..10]).is_none());
        let bytes = Bytes::from(bytes);
        let (_, shared) = decoder.shared_message(&bytes).unwrap();
        assert!(*shared.inner == packet && bytes.as_ptr_range().contains(&shared.payload.as_ptr()));

        let encoder = Encoder::default();
        let other = From::from_custom(Id::from(1, ClientId::from("d")));
        for origin in [&from, &from, &From::from_lastwill(from.id.clone()), &other] {
            let expected = [encode_message(origin, &publish).unwrap(), b"annex".to_vec()].concat();
            assert_eq!(encoder.message(origin, &publish, b"annex").unwrap(), expected);
        }
    }

    #[test]
    fn a_connection_is_kept_without_its_password() {
        let connect = rmqtt::codec::v5::Connect {
            username: Some("alice".into()),
            password: Some("correct horse".into()),
            session_expiry_interval_secs: 77,
            ..Default::default()
        };
        let id = Id::from(1, ClientId::from("c"));
        let bytes = encode_connection(&ConnectInfo::V5(id, Box::new(connect))).unwrap();
        assert!(!bytes.windows(7).any(|w| w == b"correct"));
        let Some(ConnectInfo::V5(_, back)) = decode_connection(&bytes) else { panic!("lost") };
        assert_eq!((back.password, back.session_expiry_interval_secs), (None, 77));
        assert!(decode_connection(b"").is_none());
    }
}
