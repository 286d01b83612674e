//! Responses and errors in RabbitMQ's shapes.

use std::convert::Infallible;

use bytes::Bytes;
use ciqadamq_core::{DirectoryError, QueueError};
use futures::{StreamExt as _, stream};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{Full, StreamBody};
use hyper::StatusCode;
use hyper::body::Frame;
use hyper::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue, LOCATION, RETRY_AFTER, WWW_AUTHENTICATE};
use serde_json::{Value, json};
use tokio::task::yield_now;

use crate::accounts::ChangeError;
use crate::fields::InputError;

/// A handler's result. The client gets the reply in either case; `Err` only lets a handler return early with `?`.
pub(super) type Response = Result<Reply, Reply>;

/// The texts that make up a long body. Each is produced when the client is ready for it.
pub(super) type Pieces = Box<dyn Iterator<Item = String> + Send>;

pub(super) type Body = UnsyncBoxBody<Bytes, Infallible>;

/// A body of more than this many bytes is sent in chunks.
const CHUNK_BYTES: usize = 64 << 10;
/// Other tasks get the thread after this many pieces.
const PIECES_PER_TURN: usize = 100;

pub(super) struct Reply {
    status: StatusCode,
    /// JSON, or nothing.
    body: String,
    /// The part of the body that follows `body`.
    rest: Option<Pieces>,
    location: Option<String>,
}

impl Reply {
    pub(super) fn ok(body: &Value) -> Response {
        Ok(Self::json(StatusCode::OK, body))
    }

    /// A body of any length, of which only one chunk is in memory. A short one keeps its Content-Length.
    pub(super) async fn streamed(pieces: Pieces) -> Response {
        let (body, rest) = next_chunk(pieces).await;
        Ok(Self { body, rest, ..Self::empty(StatusCode::OK) })
    }

    pub(super) fn done() -> Response {
        Self::stored(false)
    }

    pub(super) fn stored(is_new: bool) -> Response {
        Ok(Self::empty(if is_new { StatusCode::CREATED } else { StatusCode::NO_CONTENT }))
    }

    /// `location` must be percent-encoded.
    pub(super) fn created_at(location: String) -> Response {
        Ok(Self { location: Some(location), ..Self::empty(StatusCode::CREATED) })
    }

    pub(super) fn deleted(existed: bool) -> Response {
        if existed { Self::done() } else { Err(Self::not_found()) }
    }

    pub(super) fn empty(status: StatusCode) -> Self {
        Self { status, body: String::new(), rest: None, location: None }
    }

    pub(super) fn json(status: StatusCode, body: &Value) -> Self {
        Self { body: body.to_string(), ..Self::empty(status) }
    }

    pub(super) fn error(status: StatusCode, error: &str, reason: impl ToString) -> Self {
        Self::json(status, &json!({"error": error, "reason": reason.to_string()}))
    }

    pub(super) fn refused(reason: impl ToString) -> Self {
        Self::error(StatusCode::UNAUTHORIZED, "not_authorised", reason)
    }

    pub(super) fn bad_request(reason: impl ToString) -> Self {
        Self::error(StatusCode::BAD_REQUEST, "bad_request", reason)
    }

    pub(super) fn not_found() -> Self {
        Self::error(StatusCode::NOT_FOUND, "Object Not Found", "Not Found")
    }

    pub(super) fn unsupported() -> Self {
        let reason = "ciqadamq does not implement this part of RabbitMQ's management API; see docs/migrate-rabbitmq.md";
        Self::error(StatusCode::NOT_FOUND, "Object Not Found", reason)
    }

    pub(super) fn unavailable(reason: impl ToString) -> Self {
        Self::error(StatusCode::SERVICE_UNAVAILABLE, "service_unavailable", reason)
    }

    pub(super) fn into_http(self) -> hyper::Response<Body> {
        let headers = [
            (true, CACHE_CONTROL, "no-store"),
            (!self.body.is_empty(), CONTENT_TYPE, "application/json"),
            (self.status == StatusCode::UNAUTHORIZED, WWW_AUTHENTICATE, "Basic realm=\"RabbitMQ Management\""),
            (self.status == StatusCode::SERVICE_UNAVAILABLE, RETRY_AFTER, "1"),
        ];
        let mut response = hyper::Response::new(http_body(self.body, self.rest));
        *response.status_mut() = self.status;
        for (_, name, value) in headers.into_iter().filter(|(applies, ..)| *applies) {
            response.headers_mut().insert(name, HeaderValue::from_static(value));
        }
        if let Some(location) = self.location.and_then(|location| HeaderValue::try_from(location).ok()) {
            response.headers_mut().insert(LOCATION, location);
        }
        response
    }
}

fn http_body(first: String, rest: Option<Pieces>) -> Body {
    if rest.is_none() {
        return Body::new(Full::from(first));
    }
    let later = stream::unfold(rest, |rest| async move { Some(next_chunk(rest?).await) });
    let chunks = stream::iter([first]).chain(later);
    Body::new(StreamBody::new(chunks.map(|chunk| Ok(Frame::data(Bytes::from(chunk))))))
}

/// Also returns the pieces, unless they have ended. It yields, because MQTT connections share the thread.
async fn next_chunk(mut pieces: Pieces) -> (String, Option<Pieces>) {
    let mut chunk = String::new();
    while chunk.len() < CHUNK_BYTES {
        for _ in 0..PIECES_PER_TURN {
            let Some(piece) = pieces.next() else { return (chunk, None) };
            chunk += &piece;
        }
        yield_now().await;
    }
    (chunk, Some(pieces))
}

impl From<InputError> for Reply {
    fn from(error: InputError) -> Self {
        Self::bad_request(error)
    }
}

impl From<DirectoryError> for Reply {
    fn from(error: DirectoryError) -> Self {
        Self::unavailable(error)
    }
}

impl From<QueueError> for Reply {
    fn from(error: QueueError) -> Self {
        match error {
            QueueError::NotFound | QueueError::NoExchange(_) => Self::not_found(),
            QueueError::Denied(_) => Self::refused(error),
            QueueError::Unavailable(_) => Self::unavailable(error),
            _ => Self::bad_request(error),
        }
    }
}

impl From<ChangeError> for Reply {
    fn from(error: ChangeError) -> Self {
        match error {
            ChangeError::NotFound => Self::not_found(),
            ChangeError::Native => Self::bad_request(format!("{error}; change it through ciqadamq's REST API")),
            _ if error.is_temporary() => Self::unavailable(error),
            _ => Self::bad_request(error),
        }
    }
}
