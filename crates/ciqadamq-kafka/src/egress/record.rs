//! The record for a message. Its value is the payload.

use rmqtt::types::{From, Publish};

use super::EgressRoute;

pub(super) const LOCAL_TOPIC: &str = "${local.topic}";
/// It keeps a client from sending a header such as `from_username`.
const PROPERTY_PREFIX: &str = "property.";
/// Kafka's limit.
const TOPIC_BYTES_MAX: usize = 249;

/// Where a message goes.
#[derive(Debug, PartialEq, Eq)]
pub struct Record<'a> {
    /// The Kafka topic. `None` if the message's topic makes no valid one.
    pub topic: Option<String>,
    /// `None` unless the entry has `remote.key`.
    pub key: Option<String>,
    /// The message's topic without the skipped levels.
    pub local_topic: &'a str,
}

/// `remote.key`, split at its placeholders so that a client's text is never taken for one.
pub(super) struct KeyTemplate(Vec<Part>);

enum Part {
    Text(String),
    Topic,
    ClientId,
    Username,
}

impl EgressRoute {
    /// Calls `add` with the headers for a message's Correlation Data and User Properties, if the entry forwards them.
    pub fn property_headers(&self, publish: &Publish, mut add: impl FnMut(&str, &[u8])) {
        let Some(properties) = publish.properties.as_ref().filter(|_| self.forwards_properties) else { return };
        if let Some(data) = &properties.correlation_data {
            add("correlation_data", data);
        }
        for (name, value) in &properties.user_properties {
            add(&format!("{PROPERTY_PREFIX}{name}"), value.as_bytes());
        }
    }

    /// The record for a message with this topic.
    pub fn record<'a>(&self, from: &From, topic: &'a str) -> Record<'a> {
        let local_topic =
            topic.splitn(self.skip_levels.saturating_add(1), '/').nth(self.skip_levels).unwrap_or_default();
        let topic = self.topic.replace(LOCAL_TOPIC, &local_topic.replace('/', "-"));
        Record {
            topic: is_topic_name(&topic).then_some(topic),
            key: self.key.as_ref().map(|key| key.fill(from, local_topic)),
            local_topic,
        }
    }
}

/// Calls `add` with each header of a record that is written at `now`, in Unix milliseconds.
pub fn headers(from: &From, publish: &Publish, local_topic: &str, now: i64, mut add: impl FnMut(&str, Option<&str>)) {
    let flag = |is_set| Some(if is_set { "true" } else { "false" });
    add("from_type", Some(from.typ().as_str()));
    add("from_node", Some(&from.node().to_string()));
    add("from_ipaddress", from.remote_addr.map(|address| address.to_string()).as_deref());
    add("from_clientid", Some(&from.client_id));
    add("from_username", Some(from.username_ref()));
    add("dup", flag(publish.dup));
    add("retain", flag(publish.retain));
    add("qos", Some(&publish.qos.value().to_string()));
    if let Some(packet_id) = publish.packet_id {
        add("packet_id", Some(&packet_id.to_string()));
    }
    if let Some(published_at) = publish.create_time {
        add("ts", Some(&published_at.to_string()));
    }
    add("time", Some(&now.to_string()));
    add("topic", Some(local_topic));
}

pub(super) fn is_topic_name(name: &str) -> bool {
    let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    (1..=TOPIC_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_legal) && name != "." && name != ".."
}

impl KeyTemplate {
    pub(super) fn parse(template: &str) -> Result<Self, String> {
        let mut pieces = template.split("${");
        let mut parts = Vec::from_iter(pieces.next().map(|text| Part::Text(text.into())));
        for piece in pieces {
            let (placeholder, text) = match piece.split_once('}') {
                Some(("local.topic", text)) => (Part::Topic, text),
                Some(("client_id", text)) => (Part::ClientId, text),
                Some(("username", text)) => (Part::Username, text),
                _ => {
                    return Err(
                        "remote.key has the placeholders ${client_id}, ${username} and ${local.topic} only".into()
                    );
                }
            };
            parts.extend([placeholder, Part::Text(text.into())]);
        }
        Ok(Self(parts))
    }

    fn fill(&self, from: &From, local_topic: &str) -> String {
        let texts = self.0.iter().map(|part| match part {
            Part::Text(text) => text,
            Part::Topic => local_topic,
            Part::ClientId => &*from.client_id,
            Part::Username => from.username.as_deref().unwrap_or_default(),
        });
        texts.collect()
    }
}
