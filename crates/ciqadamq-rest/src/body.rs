//! Reads a request body, and checks its content type, size and arrival time.
//!
//! A route whose body may be large reads it under a permit of the memory pool. The others take none, because an operator
//! and the other nodes must not wait for a backend's bulk job.
//!
//! salvo's extractor does not fit: it accepts other content types, has one global size limit and has no timeout.

use std::time::Duration;

use ciqadamq_http::{BodyError, BodyLimits, read_without_permit};
use ciqadamq_memory_pool::Permit;
use salvo::http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use salvo::http::{HeaderMap, Mime, Request, StatusCode};
use zeroize::Zeroizing;

use crate::app::App;
use crate::error::ApiError;
use crate::json::JsonBody;

/// Reads the body as one JSON object of at most `bytes_max` bytes that arrives within `patience`.
pub(crate) async fn read_object(req: &mut Request, bytes_max: usize, patience: Duration) -> Result<JsonBody, ApiError> {
    check_content_type(req.headers())?;
    read_wiped(req, bytes_max, patience).await.map(JsonBody)
}

/// Like [`read_object`], for a request whose fields are all optional. `None` if it has no body.
pub(crate) async fn read_optional_object(
    req: &mut Request,
    bytes_max: usize,
    patience: Duration,
) -> Result<Option<JsonBody>, ApiError> {
    let bytes = read_bytes(req, bytes_max, patience).await?;
    if bytes.is_empty() {
        return Ok(None);
    }
    check_content_type(req.headers())?;
    Ok(Some(JsonBody(bytes.into())))
}

/// Reads the body as bytes, whatever it is declared as, within the same bounds.
pub(crate) async fn read_bytes(req: &mut Request, bytes_max: usize, patience: Duration) -> Result<Vec<u8>, ApiError> {
    Ok(std::mem::take(&mut *read_wiped(req, bytes_max, patience).await?))
}

/// Passwords pass through here, so the buffer is wiped when it is dropped.
async fn read_wiped(req: &mut Request, bytes_max: usize, patience: Duration) -> Result<Zeroizing<Vec<u8>>, ApiError> {
    let mut bytes = Zeroizing::new(Vec::new());
    read_without_permit(req.take_body(), &mut bytes, bytes_max, patience).await.map_err(refuse)?;
    Ok(bytes)
}

/// Like [`read_object`], for a body that may be large. Keep the permit until the request's data is gone.
pub(crate) async fn read_large_object(
    req: &mut Request,
    app: &App,
    bytes_max: usize,
) -> Result<(JsonBody, Option<Permit>), ApiError> {
    check_content_type(req.headers())?;
    let (bytes, permit) = read_large_bytes(req, app, bytes_max).await?;
    Ok((JsonBody(bytes.into()), permit))
}

/// The same for [`read_bytes`].
pub(crate) async fn read_large_bytes(
    req: &mut Request,
    app: &App,
    bytes_max: usize,
) -> Result<(Vec<u8>, Option<Permit>), ApiError> {
    let timeout = app.config.request_timeout;
    let limits = BodyLimits { bytes_max, wait_max: timeout, timeout, pace: timeout };
    app.bodies.read(req.take_body(), limits).await.map_err(refuse)
}

fn refuse(error: BodyError) -> ApiError {
    let refusal = match error {
        BodyError::TooLarge(_) => ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, error.to_string()),
        BodyError::Incomplete => ApiError::bad_request(error.to_string()),
        BodyError::Late(_) | BodyError::TooSlow => ApiError::new(StatusCode::REQUEST_TIMEOUT, error.to_string()),
        BodyError::Busy | BodyError::ShortOfMemory => ApiError::unavailable(error.to_string()),
    };
    refusal.closing()
}

fn check_content_type(headers: &HeaderMap) -> Result<(), ApiError> {
    let refuse = |error| Err(ApiError::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, error));
    let mut types = headers.get_all(CONTENT_TYPE).iter();
    let (Some(declared), None) = (types.next(), types.next()) else {
        return refuse("send one `Content-Type: application/json`");
    };
    let plain_json = declared.to_str().ok().and_then(|v| v.parse::<Mime>().ok()).is_some_and(|mime| {
        mime.essence_str().eq_ignore_ascii_case("application/json")
            && mime.params().all(|(name, value)| name == "charset" && value.as_str().eq_ignore_ascii_case("utf-8"))
    });
    if !plain_json {
        return refuse("the body must be `application/json` in UTF-8");
    }
    let encoded = headers.get_all(CONTENT_ENCODING).iter().any(|v| !v.as_bytes().eq_ignore_ascii_case(b"identity"));
    if encoded {
        return refuse("the body must not be compressed");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use salvo::http::HeaderValue;

    fn accepts(values: &[&'static str]) -> bool {
        let mut headers = HeaderMap::new();
        for value in values {
            headers.append(CONTENT_TYPE, HeaderValue::from_static(value));
        }
        check_content_type(&headers).is_ok()
    }

    #[test]
    fn only_json_in_utf8_is_a_json_body() {
        for good in [
            "application/json",
            "Application/JSON",
            "application/json; charset=utf-8",
            "application/json;charset=\"UTF-8\"",
        ] {
            assert!(accepts(&[good]), "{good}");
        }
        for bad in [
            "",
            "json",
            "text/json",
            "text/plain",
            "application/json; charset=latin1",
            "application/json; x=y",
            "application/jsonp",
            "application/x-www-form-urlencoded",
            "multipart/form-data; boundary=a",
            "*/*",
        ] {
            assert!(!accepts(&[bad]), "{bad}");
        }
        assert!(!accepts(&[]));
        assert!(!accepts(&["application/json", "application/json"]));
    }
}
