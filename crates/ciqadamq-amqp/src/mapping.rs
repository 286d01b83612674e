//! Maps messages between AMQP and MQTT 5, as RabbitMQ does.
//!
//! A message from AMQP is stored in its MQTT form with an [annex], from which consumers get it unchanged.

mod annex;
mod broker_headers;
mod dead_letters;
mod history;
mod idempotency;
mod purpose;
mod user_list;

use std::num::NonZeroU32;

use amq_protocol::protocol::basic::{AMQPProperties, gen_properties};
use amq_protocol::types::{AMQPValue, FieldTable, ShortString};
use bytes::Bytes;
use ciqadamq_core::{
    Address, ExchangeName, Exchanges, Headers, Publication, QUEUE_NAME_BYTES_MAX, QueueError, Routing, StoredMessage,
    directive_names, has_malformed_properties, topic_name_fault,
};
use rmqtt::codec::v5::PublishProperties;
use rmqtt::types::{CodecPublish, Publish, QoS};

use self::broker_headers::is_broker_header;
pub(crate) use self::broker_headers::{KeptHeaders, has_broker_headers, remove_broker_headers};
pub use self::dead_letters::StoredMessages;
pub(crate) use self::history::add_history;
pub(crate) use self::idempotency::take_key;
pub(crate) use self::purpose::take_purpose;
pub(crate) use self::user_list::{attach_list, take_list};
use crate::protocol::{
    COPY_HEADERS, Content, Property, Published, RawProperties, SESSION_PREFIX, header_value, integer, is_masked,
};

const CORRELATION_HEADER: &str = "x-correlation-id";
pub(crate) const RESPONSE_TOPIC_HEADER: &str = "x-reply-to-topic";
const PERSISTENT: u8 = 2;
const TRANSIENT: u8 = 1;

/// Checks a message's exchange, and collects what its route depends on: the address, the routing headers and the body
/// size.
pub(crate) fn routing(published: &Published, exchanges: &dyn Exchanges) -> Result<Routing, QueueError> {
    let exchange = &published.exchange;
    match exchanges.exchange(exchange) {
        None => return Err(QueueError::NoExchange(exchange.as_str().into())),
        Some(settings) if settings.is_internal => {
            return Err(QueueError::Denied(format!("the exchange '{}' is internal", exchange.as_str())));
        }
        Some(_) => {}
    }
    let headers = published.properties.headers().as_ref().map(|all| routing_headers(all, exchanges));
    let address = Address { headers: headers.unwrap_or_default(), ..Address::new(exchange.clone(), &published.key) };
    let body_bytes = published.body.len().try_into().unwrap_or(u32::MAX);
    Ok(Routing { may_enter_mqtt: exchanges.leads_to_mqtt(&address), address, body_bytes })
}

pub(crate) fn to_mqtt(published: Published, routing: &Routing) -> Result<Publication<Publish>, QueueError> {
    let expiry_millis = published.expiry_millis()?;
    let Published { exchange, key, binary_key, properties, encoded_properties, body, is_confirmed, .. } = published;
    let topic = key.replace('.', "/");
    let is_direct = exchange == ExchangeName::Default;
    let device = session_queue(&key).filter(|_| is_direct);
    let is_for_mqtt = device.is_some() || routing.may_enter_mqtt && !is_one_word(&key);
    let reaches_mqtt = is_for_mqtt && binary_key.is_none() && topic_name_fault(&topic).is_none();
    let mut mqtt =
        if reaches_mqtt { mqtt_properties(&properties, &encoded_properties) } else { PublishProperties::default() };
    let secs = expiry_millis.map(|millis| millis.div_ceil(1000).max(1).try_into().unwrap_or(u32::MAX));
    mqtt.message_expiry_interval = secs.and_then(NonZeroU32::new);
    let qos = if *properties.delivery_mode() == Some(PERSISTENT) { QoS::AtLeastOnce } else { QoS::AtMostOnce };
    let mut message = Publish::from(CodecPublish {
        dup: false,
        retain: false,
        qos: device.map_or(qos, |(_, qos_max)| qos.less_value(qos_max)),
        topic: topic.into(),
        packet_id: None,
        payload: body,
        properties: Some(mqtt),
    });
    message.target_clientid = device.map(|(client_id, _)| client_id.into());
    let annex = annex::join(&exchange, binary_key.as_deref().unwrap_or(key.as_bytes()), &encoded_properties);
    Ok(Publication { message, reaches_mqtt, key, expiry_millis, annex, is_confirmed })
}

/// Puts a header that instructs the broker into the User Property in which the broker finds an MQTT client's.
pub(crate) fn attach_directive(publication: &mut Publication<Publish>, name: &'static str, value: String) {
    let properties = publication.message.properties.get_or_insert_default();
    properties.user_properties.push((name.into(), value.into()));
}

/// Converts a stored message for an AMQP consumer. A message from AMQP is restored as it was published, but without the
/// headers that instruct the broker. With `has_keys`, an idempotency key is one of those.
pub(crate) fn to_amqp(StoredMessage { message, annex }: StoredMessage<Publish>, has_keys: bool) -> Content {
    let (exchange, key, properties) = annex::split(&annex).unwrap_or_else(|| {
        let key = ShortString::truncated(message.topic.replace('/', "."));
        (ExchangeName::Mqtt, String::from(key).into_bytes(), encode(&amqp_properties(&message)))
    });
    Content {
        exchange,
        key,
        properties: without_directives(properties, has_keys),
        body: message.payload.clone(),
        reader: None,
    }
}

/// Drops the headers if the properties exceed `properties_max` bytes. A frame that is too large would stop one consumer
/// after another.
pub(crate) fn fit(content: &mut Content, properties_max: usize) {
    if content.properties.len() > properties_max {
        let headers = RawProperties::default().headers_with(&[(broker_headers::DROPPED, AMQPValue::Boolean(true))]);
        let mut properties = RawProperties::split(&content.properties).unwrap_or_default();
        properties.set(Property::Headers, Some(&headers));
        content.properties = properties.encode();
    }
}

/// Removes the headers that the broker acts on, so that a backend cannot forward a user's as its own.
fn without_directives(encoded: Vec<u8>, has_keys: bool) -> Vec<u8> {
    let Some(mut properties) = RawProperties::split(&encoded) else { return encoded };
    let names = directive_names(has_keys);
    if !names.iter().any(|name| properties.has_header(name)) {
        return encoded;
    }
    let headers = properties.headers_without(|name| names.contains(&name));
    properties.set(Property::Headers, Some(&headers));
    properties.encode()
}

/// Whether a key has slashes and no dots. RabbitMQ treats `a/b` as one word, so the subscribers of the topic `a/b` do
/// not receive it.
fn is_one_word(key: &str) -> bool {
    key.contains('/') && !key.contains('.')
}

fn routing_headers(all: &FieldTable, exchanges: &dyn Exchanges) -> Headers {
    let mut names: Vec<_> = all.inner().keys().map(ShortString::as_str).collect();
    if !names.is_empty() {
        exchanges.retain_routing_headers(&mut names);
    }
    names.into_iter().filter_map(|name| Some((name.into(), header_value(all.inner().get(name)?)))).collect()
}

/// The Client Identifier and the QoS in the name of a queue in which RabbitMQ keeps an MQTT session.
fn session_queue(name: &str) -> Option<(&str, QoS)> {
    let rest = name.strip_prefix(SESSION_PREFIX)?;
    let ending = |suffix: &str, qos: QoS| Some((rest.strip_suffix(suffix)?, qos));
    ending("qos0", QoS::AtMostOnce).or_else(|| ending("qos1", QoS::AtLeastOnce))
}

/// Converts the properties of an AMQP message. Those that MQTT cannot express are left out.
fn mqtt_properties(amqp: &AMQPProperties, encoded: &[u8]) -> PublishProperties {
    let content_type =
        amqp.content_type().as_ref().map(ShortString::as_str).filter(|text| is_mqtt_string(text) && !is_masked(text));
    // Read the correlation id from the raw bytes, because it may be binary and is masked in the parsed properties.
    let correlation_id = RawProperties::split(encoded).and_then(|raw| raw.get(Property::CorrelationId));
    let mut mqtt = PublishProperties {
        content_type: content_type.map(Into::into),
        correlation_data: correlation_id.map(Bytes::copy_from_slice),
        ..PublishProperties::default()
    };
    for (name, value) in amqp.headers().iter().flatten() {
        match (name.as_str(), value) {
            (CORRELATION_HEADER, AMQPValue::LongString(id)) if id.len() <= u16::MAX.into() => {
                mqtt.correlation_data = Some(Bytes::copy_from_slice(id.as_bytes()));
            }
            (CORRELATION_HEADER, AMQPValue::ByteArray(id)) if id.len() <= u16::MAX.into() => {
                mqtt.correlation_data = Some(Bytes::copy_from_slice(id.as_slice()));
            }
            (RESPONSE_TOPIC_HEADER, value) => {
                let topic = text(value).map(|key| key.replace('.', "/"));
                mqtt.response_topic = topic.filter(|topic| topic_name_fault(topic).is_none()).map(Into::into);
            }
            (name, value) if is_mqtt_string(name) && !is_masked(name) => {
                mqtt.user_properties.extend(text(value).map(|text| (name.into(), text.into())));
            }
            _ => {}
        }
    }
    mqtt
}

fn amqp_properties(message: &Publish) -> AMQPProperties {
    let mode = if message.qos == QoS::AtMostOnce { TRANSIENT } else { PERSISTENT };
    let mut amqp = AMQPProperties::default().with_delivery_mode(mode);
    let mut headers = FieldTable::default();
    let mut add = |name: ShortString, value: &[u8]| {
        // If several headers have the same name, the first one is kept.
        if !headers.contains_key(name.as_str()) {
            headers.insert(name, AMQPValue::LongString(value.into()));
        }
    };
    if message.topic.len() > QUEUE_NAME_BYTES_MAX {
        add(broker_headers::TOPIC.into(), message.topic.as_bytes());
    }
    if let Some(mqtt) = &message.properties {
        if let Some(content_type) = mqtt.content_type.as_deref().and_then(short) {
            amqp = amqp.with_content_type(content_type);
        }
        if let Some(data) = &mqtt.correlation_data {
            match std::str::from_utf8(data).ok().filter(|id| !id.contains('\0')).and_then(short) {
                Some(id) => amqp = amqp.with_correlation_id(id),
                None => add(CORRELATION_HEADER.into(), data),
            }
        }
        if let Some(topic) = &mqtt.response_topic {
            add(RESPONSE_TOPIC_HEADER.into(), topic.replace('/', ".").as_bytes());
        }
        if let Some(secs) = mqtt.message_expiry_interval {
            amqp = amqp.with_expiration((u64::from(secs.get()) * 1000).to_string().into());
            amqp = amqp.with_timestamp(message.create_time.unwrap_or_default().unsigned_abs() / 1000);
        }
        // A worker that forwarded one of the copy headers would be refused for it, each time that it got the message.
        // A User Property must not pose as the Response Topic, because the ACL has not checked it.
        let is_reserved =
            |name: &str| is_broker_header(name) || COPY_HEADERS.contains(&name) || name == RESPONSE_TOPIC_HEADER;
        for (name, value) in mqtt.user_properties.iter().filter(|(name, _)| !is_reserved(name)) {
            if let Some(name) = short(name) {
                add(name, value.as_bytes());
            }
        }
    }
    if headers.inner().is_empty() { amqp } else { amqp.with_headers(headers) }
}

/// A header as the value of a User Property. Tables and arrays have no such form.
fn text(value: &AMQPValue) -> Option<String> {
    let text = match value {
        AMQPValue::LongString(text) => std::str::from_utf8(text.as_bytes()).ok()?.into(),
        AMQPValue::Boolean(flag) => flag.to_string(),
        AMQPValue::Float(number) => number.to_string(),
        AMQPValue::Double(number) => number.to_string(),
        AMQPValue::Timestamp(secs) => secs.to_string(),
        other => integer(other)?.to_string(),
    };
    is_mqtt_string(&text).then_some(text)
}

fn is_mqtt_string(text: &str) -> bool {
    text.len() <= u16::MAX.into() && !has_malformed_properties([text], None)
}

fn short(text: &str) -> Option<ShortString> {
    ShortString::try_new(text).ok()
}

fn encode(properties: &AMQPProperties) -> Vec<u8> {
    const NO_PROPERTIES: [u8; 2] = [0; 2];
    gen_properties(properties)(Vec::new().into()).map_or_else(|_| NO_PROPERTIES.into(), |context| context.write)
}
