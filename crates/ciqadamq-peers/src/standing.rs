//! One call on a standing connection, from the caller's own task.

use ciqadamq_core::{INTERNAL_BODY_BYTES_MAX, PeerError, with_causes};
use http::StatusCode;
use tokio::time::Instant;

use crate::connection::Connection;
use crate::frame::{CLOSING, FrameError, Framed};
use crate::linger::Exchanged;

/// The result of a call on a standing connection.
pub(crate) enum Exchange {
    Finished(Result<Vec<u8>, PeerError>),
    /// The connection ended and the node did nothing, so the call with this body can be repeated.
    NotTaken(Vec<u8>),
}

/// Returns the connection only after a whole response. Dropping the future closes it, which cancels the call.
pub(crate) async fn exchange(
    mut framed: Framed,
    opened_at: Instant,
    service: String,
    body: Vec<u8>,
) -> Exchanged<Exchange> {
    if let Err(error) = framed.write_call(&service, &body).await {
        tracing::debug!(%error, "standing connection ended before a call was sent");
        return (Exchange::NotTaken(body), None);
    }
    let (status, response) = match framed.read_response().await {
        Ok(frame) => frame,
        Err(error) => return (Exchange::Finished(Err(unreadable(&error))), None),
    };
    let connection = Connection::standing(framed, opened_at);
    let connection = match status {
        CLOSING => return (Exchange::NotTaken(body), None),
        StatusCode::OK | StatusCode::SERVICE_UNAVAILABLE => Some(connection),
        StatusCode::BAD_REQUEST | StatusCode::NOT_FOUND => Some(connection),
        _ => None,
    };
    (Exchange::Finished(outcome(status, response)), connection)
}

/// The result of a call that has this response.
pub(crate) fn outcome(status: StatusCode, response: Vec<u8>) -> Result<Vec<u8>, PeerError> {
    let error = match status {
        StatusCode::OK => return Ok(response),
        StatusCode::BAD_REQUEST | StatusCode::NOT_FOUND => PeerError::Refused,
        StatusCode::REQUEST_TIMEOUT | StatusCode::PAYLOAD_TOO_LARGE => PeerError::Refused,
        StatusCode::SERVICE_UNAVAILABLE => PeerError::Unavailable,
        _ => PeerError::NoAnswer,
    };
    Err(error(String::from_utf8_lossy(&response).into_owned()))
}

/// The result of a call whose response could not be read.
pub(crate) fn unreadable(error: &FrameError) -> PeerError {
    match error {
        FrameError::TooLarge => too_large(INTERNAL_BODY_BYTES_MAX),
        error => PeerError::NoAnswer(with_causes(error)),
    }
}

pub(crate) fn too_large(bytes_max: usize) -> PeerError {
    PeerError::NoAnswer(format!("the response has more than {bytes_max} bytes"))
}
