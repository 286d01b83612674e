//! Reads stored messages for the node that routes their dead letters.

use amq_protocol::protocol::basic::{AMQPProperties, parse_properties};
use amq_protocol::types::ShortString;
use ciqadamq_core::{Address, AnnexReader, ExchangeName, StoredMessage, key_of_user, topic_name_fault};
use rmqtt::types::Publish;

use super::{annex, is_one_word, mqtt_properties};
use crate::protocol::{header_value, is_masked, mask, mask_properties};

/// Reads the AMQP part of stored messages. A node needs it even without an AMQP listener.
#[derive(Debug)]
pub struct StoredMessages;

impl AnnexReader<Publish> for StoredMessages {
    fn origin(&self, stored: &StoredMessage<Publish>) -> (Address, u8) {
        let Some((exchange, mut key, encoded)) = annex::split(&stored.annex) else {
            let key = ShortString::truncated(stored.message.topic.replace('/', "."));
            return (Address::new(ExchangeName::Mqtt, key.as_str()), 0);
        };
        mask(&mut key);
        let properties: AMQPProperties = parse(encoded);
        let mut address = Address::new(exchange, &String::from_utf8_lossy(&key));
        for (name, value) in properties.headers().iter().flatten() {
            address.headers.insert(name.as_str().into(), header_value(value));
        }
        (address, properties.priority().unwrap_or(0))
    }

    fn to_mqtt(&self, StoredMessage { mut message, annex }: StoredMessage<Publish>, key: &str) -> Option<Publish> {
        let topic = key.replace('.', "/");
        if is_one_word(key) || is_masked(key) || topic_name_fault(&topic).is_some() {
            return None;
        }
        if let Some((_, _, encoded)) = annex::split(&annex) {
            message.properties = Some(mqtt_properties(&parse(encoded.clone()), &encoded));
        }
        if let Some(properties) = &mut message.properties {
            properties.message_expiry_interval = None;
        }
        message.topic = topic.into();
        message.retain = false;
        Some(message)
    }

    fn annex_of_user(&self, stored: &[u8], userid: &str) -> Vec<u8> {
        let replaced = annex::split(stored).and_then(|(exchange, key, properties)| {
            let key = key_of_user(std::str::from_utf8(&key).ok()?, userid)?;
            Some(annex::join(&exchange, key.as_bytes(), &properties))
        });
        replaced.unwrap_or_else(|| stored.into())
    }
}

/// Parses stored properties. They were valid when they were published, so a failure just yields the defaults.
pub(super) fn parse(mut encoded: Vec<u8>) -> AMQPProperties {
    let parsed = mask_properties(&mut encoded).and_then(|()| parse_properties(encoded.as_slice()).ok());
    parsed.map(|(_, properties)| properties).unwrap_or_default()
}
