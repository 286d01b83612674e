//! The message for a record.

use std::borrow::Cow;

use ciqadamq_core::{ListFault, PurposeFault, directive_names};
use rmqtt::types::{CodecPublish, From, Id, Publish, QoS};

use super::Target;

pub(super) const KAFKA_KEY: &str = "${kafka.key}";
/// The User Property that holds the record's key.
const KEY_PROPERTY: &str = "_message_key";

/// A record from Kafka.
#[derive(Default)]
pub struct Record<'a> {
    /// Its key.
    pub key: Option<&'a [u8]>,
    /// Empty for a tombstone.
    pub value: &'a [u8],
    /// Those of its headers that have a value.
    pub headers: Vec<(&'a str, &'a [u8])>,
}

/// Why a record can never be published.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Skip {
    /// Its key makes no valid Topic Name, or one under `$`.
    Topic,
    /// It is larger than `mqtt.max_packet_size`.
    Size,
    /// Its list of userids is invalid.
    List(ListFault),
    /// Its events or its online-only flag are invalid.
    Purpose(PurposeFault),
}

impl Target {
    /// `client_id` is the publisher's unless a header names one. Headers and a key that are not UTF-8 are left out.
    pub fn message(&self, record: &Record<'_>, node: u64, client_id: &str) -> Result<(From, Publish), Skip> {
        let topic = self.topic_for(record.key.unwrap_or_default()).ok_or(Skip::Topic)?;
        let (mut address, mut publisher, mut username, mut qos, mut retain) = (None, None, None, None, None);
        let mut pairs = Vec::new();
        for (name, value) in &record.headers {
            let text = String::from_utf8_lossy(value);
            // A binary list or purpose stays, so that it is refused. Without its list, a record would silently reach nobody.
            if matches!(text, Cow::Owned(_)) && !directive_names(false).contains(name) {
                continue;
            }
            let value = &*text;
            match *name {
                "from_ipaddress" => address = value.parse().ok(),
                "from_clientid" => publisher = Some(value.into()),
                "from_username" => username = Some(value.into()),
                "qos" => qos = value.parse::<u8>().ok().and_then(|number| QoS::try_from(number).ok()),
                "retain" => retain = value.parse().ok(),
                _ => pairs.push(((*name).into(), value.into())),
            }
        }
        let key = record.key.and_then(|key| str::from_utf8(key).ok());
        pairs.extend(key.map(|key| (KEY_PROPERTY.into(), key.into())));
        let packet = CodecPublish {
            dup: false,
            retain: self.retain.or(retain).unwrap_or(false),
            qos: self.qos.or(qos).unwrap_or(QoS::AtLeastOnce),
            topic: topic.into(),
            packet_id: None,
            payload: record.value.to_vec().into(),
            properties: Some(pairs.into()),
        };
        let id = Id::new(node, 0, None, address, publisher.unwrap_or_else(|| client_id.into()), username);
        Ok((From::from_bridge(id), packet.into()))
    }

    /// Only the operator's own text may begin a topic with `$`. A key could otherwise forge the broker's events.
    fn topic_for(&self, key: &[u8]) -> Option<String> {
        if !self.topic.contains(KAFKA_KEY) {
            return Some(self.topic.clone());
        }
        let topic = self.topic.replace(KAFKA_KEY, str::from_utf8(key).ok()?);
        (!(self.topic.starts_with(KAFKA_KEY) && topic.starts_with('$'))).then_some(topic)
    }
}
