//! Checks a message of a REST request as the decoder checks a PUBLISH, and builds that PUBLISH.

use ciqadamq_core::{
    ApplicationMessage, EVENTS_PROPERTY, IDEMPOTENCY_PROPERTY, KeyFault, ListFault, MessageProperties,
    ONLINE_ONLY_PROPERTY, OperationError, PURPOSE_PROPERTIES, PublishRequest, Purpose, PurposeFault,
    USER_PROPERTIES_MAX, USERIDS_PROPERTY, topic_name_fault,
};
use ciqadamq_protocol::has_control_characters;
use ciqadamq_session_state::Feature;
use rmqtt::codec::v5::PublishProperties;
use rmqtt::types::{CodecPublish, Publish, QoS};

use crate::base::directives::{Directives, for_recipient};
use crate::base::failure::Failure;
use crate::base::message::{is_too_deep, validate};
use crate::front::broker::Broker;
use crate::publish::idempotency::check_key;
use crate::publish::purpose::check_purpose;

/// The most that a PUBLISH without properties adds to its topic and payload.
const HEADER_BYTES: usize = 10;
/// The most that a property adds to its texts.
const PROPERTY_BYTES: usize = 5;
const TOPIC_NAME: &str = "must be a Topic Name: 1 to 65,535 bytes in at most 1,000 levels, without +, # or NUL";
const TEXT: &str = "must have at most 65,535 bytes, and no NUL";

/// Why a message is refused.
pub(super) enum Fault {
    /// A field, and what is wrong with it.
    Field(&'static str, &'static str),
    List(ListFault),
    Key(KeyFault),
    Purpose(PurposeFault),
    /// The message has an idempotency key, and the cluster cannot act on it.
    NoKeys(String),
}

impl Fault {
    /// `index` is the message's position in its request.
    pub(super) fn at(self, index: usize) -> OperationError {
        match self {
            Self::Field(field, reason) => OperationError::Invalid { index, field, reason: reason.into() },
            Self::Key(fault) => {
                OperationError::Invalid { index, field: "idempotency_key", reason: format!("is refused: {fault}") }
            }
            Self::Purpose(fault) => {
                let field = if fault == PurposeFault::UnknownEvent { "events" } else { "online_only" };
                OperationError::Invalid { index, field, reason: format!("is refused: {fault}") }
            }
            Self::NoKeys(reason) => OperationError::Unavailable(format!("idempotency_key is refused: {reason}")),
            Self::List(fault @ ListFault::OldCluster) => OperationError::Unavailable(fault.to_string()),
            Self::List(fault) => {
                OperationError::Invalid { index, field: "userids", reason: format!("is refused: {fault}") }
            }
        }
    }
}

pub(super) fn check(
    broker: &Broker,
    mut request: PublishRequest,
    can_retain: bool,
) -> Result<(Publish, Directives), Fault> {
    let key = take_key(broker, &mut request)?;
    let purpose = take_purpose(broker, &mut request).map_err(Fault::Purpose)?;
    let publish = to_publish(broker, request, can_retain)?;
    // The fields are checked under every cluster version, so that the end of an upgrade refuses no further request.
    check_purpose(purpose, &publish, key.is_some()).map_err(Fault::Purpose)?;
    let purpose = if broker.replica().has(Feature::Purposes) { purpose } else { Purpose::default() };
    Ok((publish, Directives { key, purpose }))
}

/// Each field has precedence over its User Property.
fn take_purpose(broker: &Broker, request: &mut PublishRequest) -> Result<Purpose, PurposeFault> {
    let PublishRequest { events, online_only, ref mut properties, .. } = *request;
    let has_field = |name: &str| {
        name == EVENTS_PROPERTY && events.is_some() || name == ONLINE_ONLY_PROPERTY && online_only.is_some()
    };
    let pairs = properties.user_properties.extract_if(.., |(name, _)| PURPOSE_PROPERTIES.contains(&name.as_str()));
    let pairs: Vec<_> = pairs.filter(|(name, _)| !has_field(name)).collect();
    let mut purpose = broker.publisher().read_purpose(&pairs)?;
    purpose.events = events.unwrap_or(purpose.events);
    purpose.is_online_only = online_only.unwrap_or(purpose.is_online_only);
    Ok(purpose)
}

/// The field has precedence over the User Property. While keys are off, that is an ordinary property.
///
/// The lack of keys is no fault of the message. A worker must keep the message, and not discard it as invalid.
fn take_key(broker: &Broker, request: &mut PublishRequest) -> Result<Option<Box<str>>, Fault> {
    let field = request.idempotency_key.take().map(|key| check_key(&key)).transpose().map_err(Fault::Key)?;
    if !broker.replica().log.has_idempotency_keys() {
        return match field {
            None => Ok(None),
            Some(_) if broker.replica().has(Feature::IdempotencyKeys) => {
                Err(Fault::NoKeys("keys are off, because the leader has mqtt.idempotency_keys = 0".into()))
            }
            Some(_) => Err(Fault::NoKeys(Failure::OldVersion(Feature::IdempotencyKeys.first_version()).to_string())),
        };
    }
    let pairs = request.properties.user_properties.extract_if(.., |(name, _)| name == IDEMPOTENCY_PROPERTY);
    match pairs.collect::<Vec<_>>().as_slice() {
        _ if field.is_some() => Ok(field),
        [] => Ok(None),
        [(_, key)] => check_key(key).map(Some).map_err(Fault::Key),
        _ => Err(Fault::Key(KeyFault::Repeated)),
    }
}

fn to_publish(broker: &Broker, request: PublishRequest, can_retain: bool) -> Result<Publish, Fault> {
    let PublishRequest { message, mut properties, list, .. } = request;
    let ApplicationMessage { topic, payload, qos, retain } = message;
    let qos = QoS::try_from(qos).map_err(|_| Fault::Field("qos", "must be 0, 1 or 2"))?;
    if !is_topic_name(&topic) {
        return Err(Fault::Field("topic", TOPIC_NAME));
    }
    if topic.starts_with("$delayed/") {
        return Err(Fault::Field("topic", "starts with $delayed/, which only MQTT clients can use"));
    }
    if list.is_some() {
        // A backend may forward a user's properties, which must not add recipients to its own list.
        properties.user_properties.retain(|(name, _)| name != USERIDS_PROPERTY);
    }
    let size = HEADER_BYTES + topic.len() + payload.len() + check_properties(&properties)?;
    if size > broker.env().listener().max_packet_size as usize {
        return Err(Fault::Field("payload", "makes the message larger than mqtt.max_packet_size"));
    }
    if retain && !can_retain {
        return Err(Fault::Field("retain", "cannot be set, because retained messages are disabled"));
    }
    // Put the list into a User Property, so that hooks see it as they do in a message from MQTT.
    properties.user_properties.extend(list.map(|list| (USERIDS_PROPERTY.into(), list.to_value())));
    let mut publish = Publish::from(CodecPublish {
        dup: false,
        retain,
        qos,
        topic: topic.into(),
        packet_id: None,
        payload: payload.into(),
        properties: None,
    });
    let control_character = |field| Fault::Field(field, "has a control character; see mqtt.allow_control_characters");
    if !broker.settings().allow_control_characters && has_control_characters(&publish) {
        return Err(control_character("topic"));
    }
    publish.properties = Some(to_mqtt(properties));
    if !broker.settings().backend_may_use_control_characters() && has_control_characters(&publish) {
        return Err(control_character("properties"));
    }
    broker.publisher().read_list(&publish, None).map_err(Fault::List)?;
    validate(&for_recipient(&publish, false), true)
        .map_err(|_| Fault::Field("payload", "is marked as UTF-8 and is not"))?;
    Ok(publish.create_time(broker.replica().log.now()))
}

/// Checks the properties, and returns their size in a packet.
fn check_properties(properties: &MessageProperties) -> Result<usize, Fault> {
    let MessageProperties { content_type, response_topic, correlation_data, user_properties, .. } = properties;
    let pairs = || user_properties.iter().flat_map(|(name, value)| [name, value]);
    if content_type.as_deref().is_some_and(|text| !is_text(text)) {
        return Err(Fault::Field("properties.content_type", TEXT));
    }
    if response_topic.as_deref().is_some_and(|topic| !is_topic_name(topic)) {
        return Err(Fault::Field("properties.response_topic", TOPIC_NAME));
    }
    if correlation_data.as_ref().is_some_and(|data| data.len() > u16::MAX.into()) {
        return Err(Fault::Field("properties.correlation_data", "must have at most 65,535 bytes"));
    }
    if user_properties.len() > USER_PROPERTIES_MAX {
        return Err(Fault::Field("properties.user_properties", "must have at most 128 pairs"));
    }
    if !pairs().all(|text| is_text(text)) {
        return Err(Fault::Field("properties.user_properties", "has a text with NUL or with more than 65,535 bytes"));
    }
    let texts = pairs().chain(content_type).chain(response_topic).map(String::len);
    let flags = properties.expiry_secs.map(|_| 0).into_iter().chain(properties.is_utf8_payload.then_some(0));
    Ok(texts.chain(correlation_data.as_ref().map(Vec::len)).chain(flags).map(|len| PROPERTY_BYTES + len).sum())
}

fn to_mqtt(properties: MessageProperties) -> PublishProperties {
    let pairs = properties.user_properties.into_iter();
    PublishProperties {
        is_utf8_payload: properties.is_utf8_payload,
        message_expiry_interval: properties.expiry_secs,
        content_type: properties.content_type.map(Into::into),
        response_topic: properties.response_topic.map(Into::into),
        correlation_data: properties.correlation_data.map(Into::into),
        user_properties: pairs.map(|(name, value)| (name.into(), value.into())).collect(),
        ..PublishProperties::default()
    }
}

fn is_text(text: &str) -> bool {
    text.len() <= u16::MAX.into() && !text.contains('\0')
}

fn is_topic_name(topic: &str) -> bool {
    is_text(topic) && topic_name_fault(topic).is_none() && !is_too_deep(topic)
}
