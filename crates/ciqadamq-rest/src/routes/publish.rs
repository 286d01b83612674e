//! `POST /api/v1/publish`: one message or a batch.

mod properties;

use std::borrow::Cow;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ciqadamq_api::{self as api, Encoding};
use ciqadamq_core::{
    AllowedEvents, ApiScope, ApplicationMessage, LISTED_USERS_MAX, ListFault, OperationError, PublishRequest,
    RESERVED_TOPIC, USERIDS_PROPERTY, UserList, topic_of_user,
};
use salvo::Depot;
use salvo::http::Request;
use salvo::oapi::endpoint;

use self::properties::read_properties;
use crate::app::Call;
use crate::body::read_large_object;
use crate::error::ApiError;
use crate::json::{Object, Placed};
use crate::reply::{Answer, Reply};

const BODY_BYTES_MAX: usize = 4 << 20;
const BATCH_MAX: usize = 1000;
/// A message can allow `offline` and `delivered`.
const EVENT_NAMES_MAX: usize = 2;

/// Publish messages
///
/// As durable as an MQTT publish at the same QoS. The ACL does not apply. After 400 nothing was published. After 503 some
/// messages may be delivered, so a retry can duplicate those without an `idempotency_key`. That field gets 503 unless
/// `mqtt.idempotency_keys` is in force. The body may have 4 MiB.
///
/// Topics below `$events` and `$SYS` need the scope `admin`. After 403 nothing was published.
#[endpoint(
    operation_id = "publish", tags("messages"),
    request_body = api::PublishRequest,
    responses((status_code = 200, description = "published", body = api::Published))
)]
pub(crate) async fn publish_messages(req: &mut Request, depot: &mut Depot) -> Answer {
    let call = Call::of(depot)?.clone();
    let (body, memory) = read_large_object(req, &call.app, BODY_BYTES_MAX).await?;
    let (mut messages, is_batch) = read_body(body.object()?)?;
    let body_bytes = body.0.len();
    let bytes = body_bytes + messages.iter().map(item_bytes).sum::<usize>();
    let mut memory = call.app.bodies.recount(memory, body_bytes, bytes, messages.len());
    if memory.must_wait() {
        // The parsed messages can take ten times the size of the body, so only the body waits.
        drop(messages);
        memory.await_turn().await;
        messages = read_body(body.object()?)?.0;
    }
    // The messages have their own copies, and may wait long for their commit.
    body.discard();
    let has_list = messages.iter().any(has_list);
    for message in &mut messages {
        message.excludes_reserved_topics = !call.bearer.has(ApiScope::Admin);
    }
    let refuse = move |call: &Call, error| match error {
        OperationError::Invalid { reason, .. } if reason == RESERVED_TOPIC => {
            call.forbid(&[ApiScope::Admin], &format!("a message whose topic {reason}"))
        }
        OperationError::Invalid { index, field, reason } if is_batch => {
            ApiError::invalid(format!("messages[{index}].{field}"), &reason)
        }
        other => other.into(),
    };
    let busy = |_| ApiError::unavailable("too many changes are in progress; nothing was published");
    let permit = call.app.changes.clone().try_acquire_owned().map_err(busy)?;
    // If the caller hangs up, a committed message must still reach the clean sessions.
    let task = tokio::spawn(async move {
        let _permits = (permit, memory);
        call.operations()?.publish(messages).await.map_err(|error| refuse(&call, error))
    });
    let results = task.await.map_err(|_| ApiError::internal("a publish was interrupted"))??;
    Reply::json(&api::Published::new(&results, has_list))
}

/// Also returns whether it is a batch.
fn read_body(mut object: Object) -> Result<(Vec<PublishRequest>, bool), ApiError> {
    let Some(messages) = object.objects("messages", BATCH_MAX)? else {
        return Ok((vec![read_message(object)?], false));
    };
    object.finish()?;
    Ok((messages.map(|message| read_message(message?)).collect::<Result<_, _>>()?, true))
}

fn read_message(mut object: Object) -> Result<PublishRequest, ApiError> {
    let topic = object.required_string("topic")?;
    let payload = object.required_text("payload")?;
    let mut request = PublishRequest::from(ApplicationMessage {
        topic,
        payload: decode(&read_encoding(&mut object, "encoding")?, payload, || object.path_of("payload"))?,
        qos: object.number("qos", 0, 2)?.unwrap_or(0) as u8,
        retain: object.boolean("retain")?.unwrap_or(false),
    });
    request.idempotency_key = object.string("idempotency_key")?;
    request.online_only = object.boolean("online_only")?;
    if let Some(names) = object.distinct_strings("events", EVENT_NAMES_MAX)? {
        let refuse = |fault| ApiError::invalid(object.path_of("events"), &format!("is refused: {fault}"));
        request.events = Some(AllowedEvents::new(names.iter().map(|(name, _)| &**name)).map_err(refuse)?);
    }
    if let Some(userids) = object.distinct_strings("userids", LISTED_USERS_MAX)? {
        let list = UserList::new(userids.iter().map(|(userid, _)| &**userid));
        request.list = Some(list.map_err(|fault| refuse_list(object.path_of("userids"), &userids, fault))?);
    }
    if let Some(properties) = object.object("properties")? {
        request.properties = read_properties(properties)?;
    }
    // Go writes an empty list as `null`. A forwarded property must not choose the recipients in its place.
    let needs_list = || has_list(&request) || topic_of_user(&request.message.topic, "").is_some();
    if object.is_null("userids") && needs_list() {
        let reason = "is null, but the message is for a list of users; write an empty list as []";
        return Err(ApiError::invalid(object.path_of("userids"), reason));
    }
    object.finish().map(|()| request)
}

fn read_encoding(object: &mut Object, key: &'static str) -> Result<Encoding, ApiError> {
    match object.string(key)?.as_deref() {
        None | Some("utf8") => Ok(Encoding::Utf8),
        Some("base64") => Ok(Encoding::Base64),
        Some(_) => Err(ApiError::invalid(object.path_of(key), "must be `utf8` or `base64`")),
    }
}

/// `path` names the field that holds `text`.
fn decode(encoding: &Encoding, text: Cow<'_, str>, path: impl FnOnce() -> String) -> Result<Vec<u8>, ApiError> {
    match encoding {
        Encoding::Utf8 => Ok(text.into_owned().into_bytes()),
        Encoding::Base64 => {
            // The `base64` command wraps its lines. JSON escapes a line break, so only an owned text can have one.
            let mut text = text;
            if let Cow::Owned(text) = &mut text {
                text.retain(|character| !matches!(character, '\r' | '\n'));
            }
            STANDARD.decode(&*text).map_err(|_| ApiError::invalid(path(), "is not valid base64"))
        }
    }
}

/// The size that a message's users and User Properties count as in the memory pool, beyond their text.
fn item_bytes(request: &PublishRequest) -> usize {
    const USER_BYTES: usize = 130;
    const PROPERTY_BYTES: usize = 50;

    let properties = &request.properties.user_properties;
    let lists = properties.iter().filter(|(name, _)| name == USERIDS_PROPERTY);
    let users_in_properties: usize = lists.map(|(_, value)| value.split(',').count()).sum();
    let users = request.list.as_ref().map_or(0, |list| list.userids().len()) + users_in_properties;
    users * USER_BYTES + properties.len() * PROPERTY_BYTES
}

/// The User Property names a list too, as it does in MQTT.
fn has_list(request: &PublishRequest) -> bool {
    request.list.is_some() || request.properties.user_properties.iter().any(|(name, _)| name == USERIDS_PROPERTY)
}

/// `userids` holds the distinct userids, each with its position in the request.
fn refuse_list(path: String, userids: &[Placed<'_>], fault: ListFault) -> ApiError {
    let path = if let ListFault::InvalidUserid(at) = fault { format!("{path}[{}]", userids[at].1) } else { path };
    ApiError::invalid(path, &format!("is refused: {fault}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json::parse_object;

    #[test]
    fn every_field_of_the_shared_request_is_read() {
        let properties = api::Properties {
            utf8_payload: Some(true),
            message_expiry_secs: Some(1),
            content_type: Some("text/plain".into()),
            response_topic: Some("replies".into()),
            correlation_data: Some("aWQ=".into()),
            correlation_data_encoding: Some(Encoding::Base64),
            user_properties: Some(vec![vec!["name".into(), "value".into()]]),
        };
        let message = api::NewMessage {
            idempotency_key: Some("k".into()),
            events: Some(Vec::new()),
            online_only: Some(false),
            topic: "chat/{userid}".into(),
            payload: "aGk=".into(),
            encoding: Encoding::Base64,
            qos: 1,
            retain: false,
            userids: Some(vec!["u1".into()]),
            properties: Some(properties),
        };
        let body = serde_json::to_vec(&api::PublishRequest::Batch { messages: vec![message] }).unwrap();
        let (requests, is_batch) = read_body(parse_object(&body).unwrap()).unwrap();
        assert!(is_batch && requests[0].list.is_some());
        assert_eq!(requests[0].events, Some(AllowedEvents::NONE));
        assert_eq!(requests[0].online_only, Some(false));
        assert_eq!(requests[0].message.payload, b"hi");
        assert_eq!(requests[0].properties.correlation_data.as_deref(), Some(&b"id"[..]));
    }
}
