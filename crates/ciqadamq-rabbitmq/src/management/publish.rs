//! `POST /api/exchanges/{vhost}/{name}/publish` for the MQTT exchange, under the caller's own permissions.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::num::NonZeroU32;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use ciqadamq_api::json::Kind;
use ciqadamq_core::{ExchangeName, Subject, USER_PROPERTIES_MAX, excerpt, mqtt_exchange, topic_name_fault};
use ciqadamq_protocol::has_control_characters;
use hyper::StatusCode;
use rmqtt::codec::v5::PublishProperties;
use rmqtt::types::{CodecPublish, From, Id, Publish, QoS};
use rmqtt::utils::timestamp_millis;
use serde_json::json;

use super::Call;
use super::reply::{Reply, Response};
use crate::fields::{Fields, Input};

/// The Client Identifier that hooks see.
const CLIENT_ID: &str = "rabbitmq-management";
/// The header that has the Response Topic, as a routing key.
const RESPONSE_TOPIC_HEADER: &str = "x-reply-to-topic";
/// The Client Identifier that regexes see. RabbitMQ fills the variable only for MQTT clients.
pub(super) const UNFILLED_CLIENT_ID: &str = "{client_id}";

impl Call {
    pub(super) async fn publish(&self, exchange: &str) -> Response {
        let exchange = ExchangeName::from_resource(exchange);
        if exchange != ExchangeName::Mqtt {
            return Err(match self.app.exchange(&exchange) {
                Some(_) => Reply::bad_request(format!("Only {} takes messages over HTTP", mqtt_exchange())),
                None => Reply::error(StatusCode::NOT_FOUND, "not_found", "exchange_not_found"),
            });
        }
        if self.is_at_limit().await {
            let reason = "Access refused: the user has reached max-connections or max-channels";
            return Err(Reply::error(StatusCode::UNAUTHORIZED, "not_authorised", reason));
        }
        let (config, scx) = (&self.app.config, &self.app.scx);
        let (key, packet) = self.read(message)?;
        if packet.payload.len() > config.payload_bytes_max {
            return Err(Reply::bad_request("payload: is larger than mqtt.max_packet_size"));
        }
        if !config.allow_control_characters && has_control_characters(&packet) {
            return Err(Reply::bad_request("control character in a string; see mqtt.allow_control_characters"));
        }
        self.authorize(&key, &packet)?;
        // RabbitMQ treats the key `a/b` as one word, so subscribers of the MQTT topic `a/b` do not receive the message.
        if key.contains('/') && !key.contains('.') {
            return Reply::ok(&json!({"routed": false}));
        }
        let id = Id::new(
            scx.node.id(),
            0,
            None,
            Some(self.peer),
            CLIENT_ID.into(),
            Some(self.user.username.as_str().into()),
        );
        let (from, publish) = (From::from_admin(id), Publish::from(packet).create_time(timestamp_millis()));
        let publish = scx.extends.hook_mgr().message_publish(None, from.clone(), &publish).await.unwrap_or(publish);
        match scx.extends.shared().await.forwards(None, from, publish).await {
            Ok(recipients) => Reply::ok(&json!({"routed": recipients > 0})),
            Err(_) => Err(Reply::unavailable("the message did not reach every subscriber")),
        }
    }

    /// RabbitMQ opens a connection and a channel for each publish, so the caller's limits apply.
    async fn is_at_limit(&self) -> bool {
        if self.profile.limits.get("max-channels") == Some(&0) {
            return true;
        }
        let Some(max) = self.profile.connections_max() else { return false };
        self.online_sessions(Some(self.user.username.as_str())).await.len() >= max
    }

    fn is_trusted_by_name(&self) -> bool {
        let names = self.app.deps.sessions.operations().map(|operations| operations.trusted_names());
        names.unwrap_or_default().iter().any(|name| name == self.user.username.as_str())
    }

    /// A slash in the key becomes a level separator, so both the key and the topic must be allowed.
    fn authorize(&self, key: &str, packet: &CodecPublish) -> Result<(), Reply> {
        self.require_stored_permissions()?;
        let (subject, own) = (Subject::of(&self.user, UNFILLED_CLIENT_ID), self.user.permissions());
        let ruling = own.as_ref().filter(|_| !subject.superuser).map(|own| own.write(&subject, || key.into()));
        let rules = &self.app.deps.rules;
        let response_topic = packet.properties.as_ref().and_then(|all| all.response_topic.as_deref());
        let response_topic = response_topic.filter(|_| !self.is_trusted_by_name());
        let verdict = rules.may_publish_with(&subject, own.as_ref(), &packet.topic).and_then(|_| {
            response_topic.map_or(Ok(()), |topic| rules.may_name_response_topic(&subject, own.as_ref(), topic))
        });
        let reason = match (ruling, verdict) {
            (Some(ruling), _) if !ruling.allowed => ruling.to_string(),
            (_, Err(refusal)) => refusal.to_string(),
            (_, Ok(())) => return Ok(()),
        };
        Err(Reply::bad_request(format!("403 ACCESS_REFUSED - write access to topic '{}': {reason}", excerpt(key))))
    }
}

/// Returns the routing key and the message.
fn message(body: Fields<'_>) -> Input<(String, CodecPublish)> {
    let key = body.text("routing_key")?;
    let mut payload = body.text("payload")?;
    let amqp = Fields::new(body.get("properties"));
    // PHP and Erlang write an empty object as `[]`.
    if amqp.json.kind() != Kind::Object && amqp.json.items().is_none_or(|mut items| items.next().is_some()) {
        return Err(body.error("properties", "must be an object"));
    }
    let payload = match &*body.text("payload_encoding")? {
        "string" => payload.into_owned().into_bytes(),
        "base64" => {
            if payload.bytes().any(|byte| byte.is_ascii_whitespace()) {
                payload.to_mut().retain(|character| !character.is_ascii_whitespace());
            }
            BASE64_STANDARD.decode(&*payload).map_err(|_| body.error("payload", "is not base64"))?
        }
        _ => return Err(body.error("payload_encoding", "must be string or base64")),
    };
    let is_persistent = amqp.get("delivery_mode").as_number().is_some_and(|mode| mode.as_u64() == Some(2));
    let packet = CodecPublish {
        dup: false,
        retain: false,
        qos: if is_persistent { QoS::AtLeastOnce } else { QoS::AtMostOnce },
        topic: key.replace('.', "/").into(),
        packet_id: None,
        payload: payload.into(),
        properties: Some(properties(amqp)?),
    };
    Ok((key.into(), packet))
}

fn properties(amqp: Fields<'_>) -> Input<PublishProperties> {
    let checked = |key: &str, text: Cow<'_, str>| match text.len() > usize::from(u16::MAX) || text.contains('\0') {
        true => Err(amqp.error(key, "an MQTT string has at most 65,535 bytes and no U+0000")),
        false => Ok(text.into_owned()),
    };
    let text = |key: &str| amqp.optional_text(key)?.map(|text| checked(key, text)).transpose();
    let mut properties = PublishProperties {
        content_type: text("content_type")?.map(Into::into),
        correlation_data: text("correlation_id")?.map(Bytes::from),
        ..PublishProperties::default()
    };
    if let Some(millis) = text("expiration")? {
        let millis: u64 = millis.parse().map_err(|_| amqp.error("expiration", "must be a number of milliseconds"))?;
        properties.message_expiry_interval =
            NonZeroU32::new(millis.div_ceil(1000).max(1).try_into().unwrap_or(u32::MAX));
    }
    let mut headers = BTreeMap::new();
    for (name, value) in amqp.get("headers").fields().into_iter().flatten() {
        let number = || value.as_number().map(|number| number.to_string().into());
        let flag = || value.as_bool().map(|flag| flag.to_string().into());
        // Skip all other values, because a User Property can only hold a string.
        let Some(text) = value.as_str().or_else(number).or_else(flag) else {
            // Of two headers with one name, the last counts.
            headers.remove(&*name);
            continue;
        };
        headers.insert(checked("headers", name)?, checked("headers", text)?);
        if headers.len() > USER_PROPERTIES_MAX {
            return Err(amqp.error("headers", format!("at most {USER_PROPERTIES_MAX} are allowed")));
        }
    }
    let response_topic = headers.remove(RESPONSE_TOPIC_HEADER).map(|key| key.replace('.', "/"));
    properties.response_topic = response_topic.filter(|topic| topic_name_fault(topic).is_none()).map(Into::into);
    properties.user_properties = headers.into_iter().map(|(name, text)| (name.into(), text.into())).collect();
    Ok(properties)
}
