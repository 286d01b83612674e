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
/// The bytes of a text whose length in JSON is measured at once.
const BLOCK_BYTES: usize = 128;
/// Room for the fields of a usual event beside its payload.
const FIELDS_BYTES: usize = 512;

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
            let len = fitting_len(text, room);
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

/// The length of the longest start of a text that takes at most `room` bytes in JSON.
fn fitting_len(text: &str, mut room: usize) -> usize {
    let mut len = 0;
    // Whole blocks come first, because the compiler turns their sums into vector instructions.
    for step in [BLOCK_BYTES, 1] {
        for block in text.as_bytes()[len..].chunks(step) {
            let escaped: u16 = block.iter().map(|byte| u16::from(escaped_len(*byte))).sum();
            let Some(left) = room.checked_sub(escaped.into()) else { break };
            room = left;
            len += block.len();
        }
    }
    text.floor_char_boundary(len)
}

/// The bytes that one byte of a text takes in JSON. It has no branch, so that it can be vectorised.
fn escaped_len(byte: u8) -> u8 {
    let is_control = byte < 0x20;
    let has_short_escape = (byte == b'"') | (byte == b'\\') | (byte.wrapping_sub(0x08) < 6) & (byte != 0x0B);
    1 + u8::from(has_short_escape) + 5 * u8::from(is_control & !has_short_escape)
}

/// Removes properties until the body has at most `bytes_max`, and returns the bytes that are left.
fn shorten(body: &mut Value, bytes_max: usize) -> usize {
    let mut optional = OPTIONAL_FIELDS.into_iter();
    loop {
        if let Some(room) = bytes_max.checked_sub(encode(body).len()) {
            return room;
        }
        let Some((field, fields)) = optional.next().zip(body.as_object_mut()) else { return 0 };
        if fields.remove(field).is_some() {
            fields.remove(&format!("{field}_encoding"));
            fields.insert("truncated".into(), json!(true));
        }
    }
}

fn encode(body: &Value) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(FIELDS_BYTES + body["payload"].as_str().map_or(0, str::len));
    // This cannot fail: a vector takes every write, and the keys of a `Value` are strings.
    serde_json::to_writer(&mut bytes, body).ok();
    bytes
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
        payload: encode(body).into(),
        properties: Some(properties),
    };
    (From::from_system(Id::from(0, Default::default())), Publish::new(Box::new(packet), None, None, None))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_cut_at_the_last_character_that_fits_in_json() {
        let text: String = ('\0'..='\u{7f}').chain(['é', '€', '😀']).cycle().take(400).collect();
        let json_len = |len: usize| json!(text[..len]).to_string().len() - 2;
        for room in 0..=json_len(text.len()) {
            let len = fitting_len(&text, room);
            assert!(json_len(len) <= room, "{room}");
            assert!(len == text.len() || json_len(text.ceil_char_boundary(len + 1)) > room, "{room}");
        }
        assert_eq!(fitting_len(&text, usize::MAX), text.len());
    }
}
