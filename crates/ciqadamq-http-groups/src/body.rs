//! Turns messages and events into the body of a request.

use ciqadamq_api::{Encoding, HttpGroupRequest, Properties};
use ciqadamq_broker::{BridgeMessage, Job};
use ciqadamq_core::EventKind;
use ciqadamq_session_state::EVENT_PREFIX;
use rmqtt::codec::v5::PublishProperties;

const ID_PREFIX: &str = "msg_";
/// The largest body with several items. Express takes 100 kB by default.
const BATCH_BYTES_MAX: usize = 64_000;
/// The frame of a [`ciqadamq_api::HttpGroupBatch`].
const BATCH_START: &[u8] = br#"{"type":"batch","items":["#;
const BATCH_END: &[u8] = b"]}";

/// A body that is being filled.
pub(crate) struct Body {
    is_batch: bool,
    bytes: Vec<u8>,
    first_id: Option<u128>,
}

impl Body {
    pub(crate) fn new(is_batch: bool) -> Self {
        Self { is_batch, bytes: if is_batch { BATCH_START.into() } else { Vec::new() }, first_id: None }
    }

    pub(crate) fn is_batch(&self) -> bool {
        self.is_batch
    }

    /// Adds a message, and returns whether there was room. The first always has room.
    pub(crate) fn push(&mut self, job: &Job) -> bool {
        let before = self.bytes.len();
        let has_items = self.first_id.is_some();
        let exceeds = |bytes: usize| has_items && bytes + BATCH_END.len() > BATCH_BYTES_MAX;
        if exceeds(before + job.message.publish().payload.len()) {
            return false;
        }
        self.bytes.extend(has_items.then_some(b','));
        serde_json::to_writer(&mut self.bytes, &of(job)).expect("JSON with text keys can always be written to memory");
        if exceeds(self.bytes.len()) {
            self.bytes.truncate(before);
            return false;
        }
        self.first_id.get_or_insert(job.id);
        true
    }

    /// The header `webhook-id`, and the body. A batch's id is new each time, so that no application skips a retry as a repeat.
    pub(crate) fn finish(mut self) -> (String, Vec<u8>) {
        if let Some(id) = self.first_id.filter(|_| !self.is_batch) {
            return (show_id(id), self.bytes);
        }
        self.bytes.extend(BATCH_END);
        (format!("batch_{:032x}", rand::random::<u128>()), self.bytes)
    }
}

/// The number in the `id` of an item.
pub(crate) fn parse_id(id: &str) -> Option<u128> {
    u128::from_str_radix(id.strip_prefix(ID_PREFIX)?, 16).ok()
}

fn show_id(id: u128) -> String {
    format!("{ID_PREFIX}{id:032x}")
}

fn of(job: &Job) -> HttpGroupRequest {
    let id = show_id(job.id);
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
    Some(match EventKind::named(kind)? {
        EventKind::Offline => HttpGroupRequest::Offline { id, topic, event },
        EventKind::Delivered => HttpGroupRequest::Delivered { id, topic, event },
        EventKind::Presence => HttpGroupRequest::Presence { id, topic, event },
        EventKind::Dropped => HttpGroupRequest::Dropped { id, topic, event },
    })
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
