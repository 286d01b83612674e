//! Turns a message or an event into the body of its request.

use ciqadamq_api::{Encoding, HttpGroupRequest, Properties};
use ciqadamq_broker::{BridgeMessage, Job};
use ciqadamq_session_state::EVENT_PREFIX;
use rmqtt::codec::v5::PublishProperties;

pub(crate) fn of(job: &Job, id: String) -> HttpGroupRequest {
    if let Some(request) = of_event(&job.message, &id) {
        return request;
    }
    let publish = job.message.publish();
    let (payload, encoding) = Encoding::encode(publish.payload.to_vec());
    HttpGroupRequest::Message {
        id,
        topic: publish.topic.to_string(),
        sender: job.sender().map(String::from),
        payload,
        encoding,
        qos: publish.qos.value(),
        retain: publish.retain,
        at: publish.create_time,
        properties: publish.properties.as_ref().map(properties).unwrap_or_default(),
    }
}

/// `None` unless the broker itself has made the message, so that no publisher can forge an event.
fn of_event(message: &BridgeMessage, id: &str) -> Option<HttpGroupRequest> {
    if !message.from().is_system() {
        return None;
    }
    let publish = message.publish();
    let (kind, _) = publish.topic.strip_prefix(EVENT_PREFIX)?.split_once('/')?;
    let id = id.to_owned();
    let topic = publish.topic.to_string();
    let event = serde_json::from_slice(&publish.payload).ok()?;
    match kind {
        "offline" => Some(HttpGroupRequest::Offline { id, topic, event }),
        "delivered" => Some(HttpGroupRequest::Delivered { id, topic, event }),
        "presence" => Some(HttpGroupRequest::Presence { id, topic, event }),
        "dropped" => Some(HttpGroupRequest::Dropped { id, topic, event }),
        _ => None,
    }
}

fn properties(all: &PublishProperties) -> Properties {
    let (correlation_data, correlation_data_encoding) =
        all.correlation_data.as_ref().map(|data| Encoding::encode(data.to_vec())).unzip();
    let pairs = all.user_properties.iter().map(|(name, value)| vec![name.to_string(), value.to_string()]);
    Properties {
        utf8_payload: all.is_utf8_payload.then_some(true),
        message_expiry_secs: all.message_expiry_interval.map(Into::into),
        content_type: all.content_type.as_deref().map(String::from),
        response_topic: all.response_topic.as_deref().map(String::from),
        correlation_data,
        correlation_data_encoding,
        user_properties: (!all.user_properties.is_empty()).then(|| pairs.collect()),
    }
}
