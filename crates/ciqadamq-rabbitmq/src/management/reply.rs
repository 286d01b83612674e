//! Responses and errors in RabbitMQ's shapes.

use bytes::Bytes;
use ciqadamq_core::{DirectoryError, QueueError};
use http_body_util::Full;
use hyper::StatusCode;
use hyper::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue, LOCATION, RETRY_AFTER, WWW_AUTHENTICATE};
use serde_json::{Value, json};

use crate::accounts::ChangeError;
use crate::fields::InputError;

/// A handler's result. The client gets the reply in either case; `Err` only lets a handler return early with `?`.
pub(super) type Response = Result<Reply, Reply>;

pub(super) struct Reply {
    status: StatusCode,
    /// JSON, or nothing.
    body: String,
    location: Option<String>,
}

impl Reply {
    pub(super) fn ok(body: &Value) -> Response {
        Self::rendered(body.to_string())
    }

    pub(super) fn rendered(body: String) -> Response {
        Ok(Self { body, ..Self::empty(StatusCode::OK) })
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
        Self { status, body: String::new(), location: None }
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

    pub(super) fn into_http(self) -> hyper::Response<Full<Bytes>> {
        let headers = [
            (true, CACHE_CONTROL, "no-store"),
            (!self.body.is_empty(), CONTENT_TYPE, "application/json"),
            (self.status == StatusCode::UNAUTHORIZED, WWW_AUTHENTICATE, "Basic realm=\"RabbitMQ Management\""),
            (self.status == StatusCode::SERVICE_UNAVAILABLE, RETRY_AFTER, "1"),
        ];
        let mut response = hyper::Response::new(Full::from(self.body));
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
