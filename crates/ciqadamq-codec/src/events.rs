//! Turns the session state's events into MQTT messages with JSON payloads.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use ciqadamq_session_state::{MessageEvent, MessageEventKind, Millis, UserEvent};
use rmqtt::codec::types::Publish as Packet;
use rmqtt::codec::v5::PublishProperties;
use rmqtt::types::{From, Id, Publish, QoS};
use serde_json::{Value, json};

/// The fields that an event gives up, in this order, if it is too large even without a payload.
const OPTIONAL_FIELDS: [&str; 4] = ["user_properties", "correlation_data", "response_topic", "content_type"];

/// `decode` reads the message that an offline event of version 3 holds.
pub(crate) fn to_message(
    event: &UserEvent,
    decode: impl FnOnce(&[u8]) -> Option<(From, Publish)>,
) -> Option<(From, Publish)> {
    let body = match event {
        UserEvent::Presence { userid, online, at } => json!({ "userid": userid, "online": online, "at": at }),
        UserEvent::Dropped { userid, client_id, reason, at } => {
            json!({ "userid": userid, "clientid": client_id, "reason": reason.as_str(), "at": at })
        }
        UserEvent::Offline { userid, at, content } => {
            let (_, queued) = decode(&content.0)?;
            let mut body = json!({ "userid": userid, "topic": &*queued.topic, "qos": queued.qos.value(), "at": at });
            add_payload(&mut body, &queued.payload, usize::MAX);
            body
        }
        _ => return None,
    };
    Some(wrap(event.topic(), &body))
}

/// The message that reports `event` about `message`. A push event expires with a message that has an expiry of its own.
pub fn event_message(event: &MessageEvent, message: &Publish) -> (From, Publish) {
    let mut body = json!({
        "userid": event.userid,
        "topic": &*message.topic,
        "qos": message.qos.value(),
        "at": event.at,
    });
    if let Some(client_id) = &event.client_id {
        body["clientid"] = json!(client_id);
    }
    add_properties(&mut body, message);
    let bytes_max = if event.bytes_max == 0 { usize::MAX } else { event.bytes_max as usize };
    let MessageEventKind::Push(reason) = event.kind else {
        shorten(&mut body, bytes_max);
        return wrap(event.topic(), &body);
    };
    body["reason"] = json!(reason.as_str());
    body["expires_at"] = json!(Some(event.expires_at).filter(|at| *at < Millis::MAX));
    body["payload_bytes"] = json!(message.payload.len());
    // The fields that the payload adds have their longest values while the rest is measured.
    body["payload"] = json!("");
    body["payload_encoding"] = json!("base64");
    body["truncated"] = json!(false);
    let room = shorten(&mut body, bytes_max);
    if !add_payload(&mut body, &message.payload, room) {
        body["truncated"] = json!(true);
    }
    let (from, mut publish) = wrap(event.topic(), &body);
    if let Some(interval) = message.properties.as_ref().and_then(|properties| properties.message_expiry_interval) {
        publish.properties.get_or_insert_default().message_expiry_interval = Some(interval);
        publish.create_time = message.create_time;
    }
    (from, publish)
}

fn add_properties(body: &mut Value, message: &Publish) {
    let Some(properties) = &message.properties else { return };
    if let Some(content_type) = &properties.content_type {
        body["content_type"] = json!(&**content_type);
    }
    if let Some(topic) = &properties.response_topic {
        body["response_topic"] = json!(&**topic);
    }
    if let Some(data) = &properties.correlation_data {
        let text = std::str::from_utf8(data).ok();
        body["correlation_data"] = json!(text.map_or_else(|| BASE64_STANDARD.encode(data), Into::into));
        body["correlation_data_encoding"] = json!(if text.is_some() { "utf8" } else { "base64" });
    }
    if !properties.user_properties.is_empty() {
        // A name may repeat, and the order matters.
        body["user_properties"] =
            properties.user_properties.iter().map(|(name, value)| json!([&**name, &**value])).collect();
    }
}

/// Adds as much of a payload as takes `room` bytes in JSON. Returns whether that is all of it.
fn add_payload(body: &mut Value, payload: &[u8], room: usize) -> bool {
    let (text, encoding, len) = match std::str::from_utf8(payload) {
        Ok(text) => {
            let mut used = 0_usize;
            let is_too_many = |(_, character): &(usize, char)| {
                used = used.saturating_add(escaped_len(*character));
                used > room
            };
            let len = text.char_indices().find(is_too_many).map_or(text.len(), |(at, _)| at);
            (text[..len].to_owned(), "utf8", len)
        }
        Err(_) => {
            let len = payload.len().min(room / 4 * 3);
            (BASE64_STANDARD.encode(&payload[..len]), "base64", len)
        }
    };
    body["payload"] = Value::String(text);
    body["payload_encoding"] = json!(encoding);
    len == payload.len()
}

fn escaped_len(character: char) -> usize {
    match character {
        '"' | '\\' | '\n' | '\r' | '\t' | '\u{8}' | '\u{c}' => 2,
        ..'\u{20}' => 6,
        _ => character.len_utf8(),
    }
}

/// Removes properties until the body has at most `bytes_max`, and returns the bytes that are left.
fn shorten(body: &mut Value, bytes_max: usize) -> usize {
    let mut optional = OPTIONAL_FIELDS.into_iter();
    loop {
        if let Some(room) = bytes_max.checked_sub(body.to_string().len()) {
            return room;
        }
        let Some((field, fields)) = optional.next().zip(body.as_object_mut()) else { return 0 };
        if fields.remove(field).is_some() {
            fields.remove(&format!("{field}_encoding"));
            fields.insert("truncated".into(), json!(true));
        }
    }
}

/// The message has no date: its queue knows when it expires.
fn wrap(topic: String, body: &Value) -> (From, Publish) {
    let properties = PublishProperties {
        content_type: Some("application/json".into()),
        is_utf8_payload: true,
        ..Default::default()
    };
    let packet = Packet {
        dup: false,
        retain: false,
        qos: QoS::AtLeastOnce,
        topic: topic.into(),
        packet_id: None,
        payload: body.to_string().into(),
        properties: Some(properties),
    };
    (From::from_system(Id::from(0, Default::default())), Publish::new(Box::new(packet), None, None, None))
}
