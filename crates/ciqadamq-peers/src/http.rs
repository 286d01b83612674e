//! One HTTP request on a connection to a node's API.

use bytes::Bytes;
use ciqadamq_core::{INTERNAL_BODY_BYTES_MAX, PeerError, with_causes};
use ciqadamq_gate::ClientTls;
use ciqadamq_os::dns::Endpoint;
use http::header::{CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, HOST, UPGRADE};
use http::{HeaderMap, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper::body::{Body as _, Incoming};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use url::{Position, Url};

use crate::connection::Protocol;
use crate::frame::{Framed, OFFER_HEADER, PROTOCOL, Stream};
use crate::standing::too_large;
use crate::trust::Trust;

/// The most bytes to read from an error response.
const ERROR_BYTES_MAX: usize = 4096;

pub(crate) type Request = http::Request<Full<Bytes>>;

/// The base URL of a node's API.
pub(crate) struct BaseUrl {
    url: Url,
    tls: Option<ClientTls>,
    pub(crate) endpoint: Endpoint,
}

impl BaseUrl {
    /// The error quotes the URL, which holds no secret.
    pub(crate) fn parse(text: &str, trust: &Trust) -> Result<Self, PeerError> {
        let invalid = || PeerError::Unreachable(format!("`{text}` is not an http:// or https:// URL"));
        let url = Url::parse(text).map_err(|_| invalid())?;
        let tls = match url.scheme() {
            "http" => None,
            "https" => Some(trust.tls().map_err(|error| PeerError::Unreachable(error.to_string()))?),
            _ => return Err(invalid()),
        };
        let (host, port) = url.host_str().zip(url.port_or_known_default()).ok_or_else(invalid)?;
        let endpoint = Endpoint::new(host, port).with_tls(tls.is_some());
        Ok(Self { url, tls, endpoint })
    }

    /// The TLS settings, and the host that the certificate must name.
    pub(crate) fn tls(&self) -> Option<(&ClientTls, &str)> {
        self.tls.as_ref().zip(self.url.host_str())
    }

    pub(crate) fn post(&self, service: &str, headers: HeaderMap, body: Bytes) -> Result<Request, PeerError> {
        let path = format!("{}/internal/v1/{service}", self.url.path().trim_end_matches('/'));
        let request = http::Request::post(path)
            .header(HOST, &self.url[Position::BeforeHost..Position::AfterPort])
            .header(CONTENT_TYPE, "application/octet-stream")
            .header(CONTENT_LENGTH, body.len())
            .body(Full::new(body));
        let mut request = request.map_err(|error| PeerError::Refused(with_causes(&error)))?;
        request.headers_mut().extend(headers);
        Ok(request)
    }
}

/// Dropping this closes the connection.
pub(crate) struct HttpConnection {
    sender: SendRequest<Full<Bytes>>,
    /// A request is not repeated if a new connection fails, because the next one would too.
    is_new: bool,
}

/// A whole response.
pub(crate) struct Response {
    pub(crate) status: StatusCode,
    pub(crate) offers_upgrade: bool,
    body: Vec<u8>,
}

/// Why a request has no response.
pub(crate) enum SendError {
    /// The node had closed a connection that was used or idle, and the request can go on another.
    Stale,
    Failed(PeerError),
}

impl HttpConnection {
    pub(crate) async fn open(stream: impl Stream + 'static) -> hyper::Result<Self> {
        let (sender, connection) = handshake(TokioIo::new(stream)).await?;
        // The task ends with the sender or with an upgrade. Its errors reach the request.
        tokio::spawn(connection.with_upgrades());
        Ok(Self { sender, is_new: true })
    }

    pub(crate) fn resume(&mut self) -> bool {
        self.is_new = false;
        !self.sender.is_closed()
    }

    /// Returns the response, and the connection if it stays open.
    pub(crate) async fn send(mut self, request: Request) -> Result<(Response, Option<Protocol>), SendError> {
        let was_new = std::mem::take(&mut self.is_new);
        let failed = |error: hyper::Error| SendError::Failed(PeerError::NoAnswer(with_causes(&error)));
        let unsent = |error| if was_new { failed(error) } else { SendError::Stale };
        self.sender.ready().await.map_err(unsent)?;
        let head = self.sender.try_send_request(request).await.map_err(|mut error| match error.take_message() {
            Some(_) => unsent(error.into_error()),
            None => failed(error.into_error()),
        })?;

        let status = head.status();
        let has = |name: &str, value: &str| head.headers().get_all(name).iter().any(|found| found == value);
        let mut response = Response { status, offers_upgrade: has(OFFER_HEADER, PROTOCOL), body: Vec::new() };
        if status == StatusCode::SWITCHING_PROTOCOLS && has(UPGRADE.as_str(), PROTOCOL) {
            let upgraded = hyper::upgrade::on(head).await.map_err(failed)?;
            let framed = Framed::new(Box::new(TokioIo::new(upgraded)));
            return Ok((response, Some(Protocol::Standing(framed))));
        }
        let stays_open = !has(CONNECTION.as_str(), "close");
        let bytes_max = if status == StatusCode::OK { INTERNAL_BODY_BYTES_MAX } else { ERROR_BYTES_MAX };
        match read(head.into_body(), bytes_max).await {
            Ok(body) => response.body = body,
            Err(error) if status == StatusCode::OK => return Err(SendError::Failed(error)),
            // The status of an error counts without its text.
            Err(_) => return Ok((response, None)),
        }
        Ok((response, stays_open.then_some(Protocol::Http(self))))
    }
}

impl Response {
    /// A node throttles only wrong credentials, so the next one may still be right after a 429.
    pub(crate) fn is_credential_refused(&self) -> bool {
        matches!(self.status, StatusCode::UNAUTHORIZED | StatusCode::TOO_MANY_REQUESTS)
    }

    /// A node checks the credential before it looks for the service.
    pub(crate) fn is_credential_accepted(&self) -> bool {
        matches!(self.status, StatusCode::OK | StatusCode::SWITCHING_PROTOCOLS | StatusCode::NOT_FOUND)
    }

    /// The result of the call.
    pub(crate) fn into_outcome(self) -> Result<Vec<u8>, PeerError> {
        Err(match self.status {
            StatusCode::OK => return Ok(self.body),
            status @ (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN | StatusCode::TOO_MANY_REQUESTS) => {
                PeerError::Refused(format!(
                    "it rejected this node's credential ({status}); api.repl_token must be the same on all nodes"
                ))
            }
            StatusCode::SERVICE_UNAVAILABLE => PeerError::Unavailable(self.error_text()),
            // This comes from the node's own timeout or from a proxy, so the call may have run.
            status if status.is_server_error() => PeerError::NoAnswer(self.error_text()),
            _ => PeerError::Refused(self.error_text()),
        })
    }

    /// The text of an error response, or else its status.
    pub(crate) fn error_text(&self) -> String {
        let said = serde_json::from_slice::<serde_json::Value>(&self.body).unwrap_or_default();
        said["error"].as_str().map_or_else(|| self.status.to_string(), str::to_owned)
    }
}

/// Reads a whole body, and fails if it exceeds `max` bytes.
async fn read(mut body: Incoming, max: usize) -> Result<Vec<u8>, PeerError> {
    let mut bytes = Vec::with_capacity((body.size_hint().lower() as usize).min(max));
    while let Some(frame) = body.frame().await {
        // The node has accepted the call, so it may have run despite any later error.
        let frame = frame.map_err(|error| PeerError::NoAnswer(with_causes(&error)))?;
        let Some(chunk) = frame.data_ref() else { continue };
        if bytes.len() + chunk.len() > max {
            return Err(too_large(max));
        }
        bytes.extend_from_slice(chunk);
    }
    Ok(bytes)
}
