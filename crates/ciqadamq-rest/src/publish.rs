//! `POST /api/v1/publish`: one message or a batch.

mod properties;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ciqadamq_core::{
    ApplicationMessage, ListFault, OperationError, PublishRequest, PublishResult, USERIDS_PROPERTY, UserList,
};
use salvo::Depot;
use salvo::http::Request;
use salvo::oapi::{ToSchema, endpoint};
use serde::Serialize;

use self::properties::Properties;
use crate::app::Call;
use crate::body::read_object;
use crate::error::ApiError;
use crate::json::Object;
use crate::reply::{Answer, Reply};

const BODY_BYTES_MAX: usize = 4 << 20;
const BATCH_MAX: usize = 1000;

/// How bytes are written.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[salvo(schema(name = Encoding))]
pub(crate) enum Encoding {
    Utf8,
    Base64,
}

/// A payload as JSON can hold it.
pub(crate) fn encode_payload(payload: Vec<u8>) -> (String, Encoding) {
    match String::from_utf8(payload) {
        Ok(text) => (text, Encoding::Utf8),
        Err(binary) => (STANDARD.encode(binary.as_bytes()), Encoding::Base64),
    }
}

/// A stored message.
#[derive(Serialize, ToSchema)]
#[salvo(schema(name = Message))]
pub(crate) struct Message {
    /// a Topic Name, without wildcards
    #[salvo(schema(min_length = 1))]
    topic: String,
    payload: String,
    /// of `payload`
    #[salvo(schema(required = false))]
    encoding: Encoding,
    #[salvo(schema(required = false, maximum = 2))]
    qos: u8,
    #[salvo(schema(required = false))]
    retain: bool,
}

/// One message to publish.
#[derive(Serialize, ToSchema)]
#[salvo(schema(name = NewMessage))]
struct NewMessage {
    /// a Topic Name, without wildcards; with `userids`, one level is `{userid}`
    #[salvo(schema(min_length = 1))]
    topic: String,
    /// with `retain`, an empty payload deletes the topic's retained message
    payload: String,
    /// of `payload`; default `utf8`
    #[salvo(schema(required = false))]
    encoding: Encoding,
    /// default 0; at 1 and 2, the response waits until persistent sessions have the message on disk
    #[salvo(schema(required = false, maximum = 2))]
    qos: u8,
    /// default false
    #[salvo(schema(required = false))]
    retain: bool,
    /// up to 1,000 distinct userids; the message goes to the topic of each, and is stored once
    #[salvo(schema(required = false))]
    userids: Vec<String>,
    #[salvo(schema(required = false))]
    properties: Properties,
}

#[derive(Serialize, ToSchema)]
#[serde(untagged)]
#[salvo(schema(name = PublishRequest))]
#[expect(dead_code, reason = "the variants only describe the schema; `read` parses the body")]
enum Body {
    One(NewMessage),
    /// A batch.
    Batch {
        /// 1 to 1,000 messages, published in this order
        #[salvo(schema(min_items = 1, max_items = 1000))]
        messages: Vec<NewMessage>,
    },
}

#[derive(Serialize, ToSchema)]
#[salvo(schema(name = Published))]
struct Published {
    /// the number of messages
    published: usize,
    /// the positions, from 0, of the messages that matched no subscription
    unmatched: Vec<usize>,
    /// present if a message has `userids`: the named users of whom no session has subscribed to their topic
    #[serde(skip_serializing_if = "Option::is_none")]
    #[salvo(schema(nullable = false))]
    no_session: Option<Vec<Unsubscribed>>,
}

/// A user who did not get a message, and has a push event with the reason `no_session` instead.
#[derive(Serialize, ToSchema)]
#[salvo(schema(name = Unsubscribed))]
struct Unsubscribed {
    /// the position of the message, from 0
    message: usize,
    userid: String,
}

/// Publish messages
///
/// As durable as an MQTT publish at the same QoS. The ACL does not apply. After 400 nothing was published. After 503 some
/// messages may be delivered, so a retry can duplicate them. The body may have 4 MiB.
#[endpoint(
    operation_id = "publish", tags("messages"),
    request_body = Body,
    responses((status_code = 200, description = "published", body = Published))
)]
pub(crate) async fn publish_messages(req: &mut Request, depot: &mut Depot) -> Answer {
    let call = Call::of(depot)?.clone();
    let (messages, is_batch) = Body::read(read_object(req, BODY_BYTES_MAX, call.app.config.request_timeout).await?)?;
    let has_list = messages.iter().any(has_list);
    let refuse = move |error| match error {
        OperationError::Invalid { index, field, reason } if is_batch => {
            ApiError::invalid(format!("messages[{index}].{field}"), &reason)
        }
        other => other.into(),
    };
    let busy = |_| ApiError::unavailable("too many changes are in progress; nothing was published");
    let permit = call.app.changes.clone().try_acquire_owned().map_err(busy)?;
    // If the caller hangs up, a committed message must still reach the clean sessions.
    let task = tokio::spawn(async move {
        let _permit = permit;
        call.operations()?.publish_requests(messages).await.map_err(refuse)
    });
    let results = task.await.map_err(|_| ApiError::internal("a publish was interrupted"))??;
    Reply::json(&Published::new(&results, has_list))
}

impl Published {
    fn new(results: &[PublishResult], has_list: bool) -> Self {
        let unmatched = (0..results.len()).filter(|index| !results[*index].is_matched).collect();
        let unsubscribed = results.iter().enumerate().flat_map(|(message, result)| {
            result.without_session.iter().map(move |userid| Unsubscribed { message, userid: userid.as_str().into() })
        });
        Self { published: results.len(), unmatched, no_session: has_list.then(|| unsubscribed.collect()) }
    }
}

impl Body {
    /// Also returns whether it is a batch.
    fn read(mut object: Object) -> Result<(Vec<PublishRequest>, bool), ApiError> {
        let Some(messages) = object.objects("messages", BATCH_MAX)? else {
            return Ok((vec![NewMessage::read(object)?], false));
        };
        object.finish()?;
        Ok((messages.into_iter().map(NewMessage::read).collect::<Result<_, _>>()?, true))
    }
}

impl NewMessage {
    fn read(mut object: Object) -> Result<PublishRequest, ApiError> {
        let topic = object.required_string("topic")?;
        let payload = object.required_string("payload")?;
        let mut request = PublishRequest::from(ApplicationMessage {
            topic,
            payload: Encoding::read(&mut object, "encoding")?.decode(payload, object.path_of("payload"))?,
            qos: object.number("qos", 0, 2)?.unwrap_or(0) as u8,
            retain: object.boolean("retain")?.unwrap_or(false),
        });
        if let Some(userids) = object.strings("userids")? {
            let list = UserList::new(userids.iter().map(String::as_str));
            request.list = Some(list.map_err(|fault| refuse_list(object.path_of("userids"), fault))?);
        }
        if let Some(properties) = object.object("properties")? {
            request.properties = Properties::read(properties)?;
        }
        object.finish().map(|()| request)
    }
}

impl Encoding {
    fn read(object: &mut Object, key: &str) -> Result<Self, ApiError> {
        match object.string(key)?.as_deref() {
            None | Some("utf8") => Ok(Self::Utf8),
            Some("base64") => Ok(Self::Base64),
            Some(_) => Err(ApiError::invalid(object.path_of(key), "must be `utf8` or `base64`")),
        }
    }

    /// `path` names the field that holds `text`.
    fn decode(&self, text: String, path: String) -> Result<Vec<u8>, ApiError> {
        match self {
            Self::Utf8 => Ok(text.into_bytes()),
            // The `base64` command wraps its lines.
            Self::Base64 => STANDARD
                .decode(text.replace(['\r', '\n'], ""))
                .map_err(|_| ApiError::invalid(path, "is not valid base64")),
        }
    }
}

/// The User Property names a list too, as it does in MQTT.
fn has_list(request: &PublishRequest) -> bool {
    request.list.is_some() || request.properties.user_properties.iter().any(|(name, _)| name == USERIDS_PROPERTY)
}

fn refuse_list(path: String, fault: ListFault) -> ApiError {
    let path = if let ListFault::InvalidUserid(position) = fault { format!("{path}[{position}]") } else { path };
    ApiError::invalid(path, &format!("is refused: {fault}"))
}

impl From<ApplicationMessage> for Message {
    fn from(ApplicationMessage { topic, payload, qos, retain }: ApplicationMessage) -> Self {
        let (payload, encoding) = encode_payload(payload);
        Self { topic, payload, encoding, qos, retain }
    }
}
