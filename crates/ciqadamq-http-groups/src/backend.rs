//! The HTTP client of one group.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use ciqadamq_api::HttpGroupResponse;
use ciqadamq_core::with_causes;
use ciqadamq_gate::ca_file_config;
use ciqadamq_os::dns::Endpoint;
use ciqadamq_secrets::SetupError;
use reqwest::header::{CONTENT_LENGTH, CONTENT_TYPE, RETRY_AFTER, TRANSFER_ENCODING};
use reqwest::{Client, Response, Url, redirect};
use tokio::time::Instant;

use crate::addresses::Addresses;
use crate::body::{self, Body};
use crate::credentials::Credentials;
use crate::response::{RequestError, Valid};
use crate::settings::Settings;

const CONNECT_TIMEOUT_MAX: Duration = Duration::from_secs(5);
/// A request fails if the server closes its connection just then, so the client closes an idle one before servers do.
const IDLE_TIMEOUT: Duration = Duration::from_secs(1);
/// Connections get new requests for at most this long, so that a busy group follows its backend's name to a new address.
const CONNECTION_SECS: u64 = 10;
/// A longer response costs its connection, and acknowledges no batch.
const RESPONSE_BYTES_MAX: usize = 64 << 10;
/// PHP sends it before every response if an editor has saved a script with it.
const BYTE_ORDER_MARK: char = '\u{FEFF}';

/// The web application behind one group.
pub struct Backend {
    pub(crate) settings: Settings,
    /// Every node looks the name up, so that it has an address if it takes a queue while the DNS fails.
    pub(crate) endpoint: Endpoint,
    url: Url,
    addresses: Arc<Addresses>,
    /// reqwest cannot limit a connection's age. So two pools take turns, and the connections of the resting one become idle.
    pools: [Client; 2],
    created: Instant,
}

impl Backend {
    /// Reads the CA file. It contacts no server.
    pub fn new(settings: Settings) -> Result<Self, SetupError> {
        let url = Url::parse(&settings.url).map_err(|error| SetupError::Address(error.to_string()))?;
        let addresses = Arc::new(Addresses::of(&url));
        let pools = [client(&settings, &url, &addresses)?, client(&settings, &url, &addresses)?];
        let endpoint = Endpoint::new(url.host_str().unwrap_or_default(), 0).with_tls(url.scheme() == "https");
        Ok(Self { settings, endpoint, url, addresses, pools, created: Instant::now() })
    }

    /// The scheme, the host and the port.
    pub(crate) fn origin(&self) -> String {
        self.url.origin().ascii_serialization()
    }

    pub(crate) async fn post(&self, body: Body, credentials: &Credentials) -> Result<Valid, RequestError> {
        let is_batch = body.is_batch();
        let (id, body) = body.finish();
        let timestamp = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        let pool = &self.pools[(self.created.elapsed().as_secs() / CONNECTION_SECS % 2) as usize];
        let request = pool.post(self.url.clone()).header(CONTENT_TYPE, "application/json");
        let response = credentials.authenticate(request, &id, timestamp, &body).body(body).send().await?;
        if let Some(address) = response.remote_addr() {
            self.addresses.note_response(address.ip());
        }
        let status = response.status();
        let retry_after = response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok());
        let retry_after = retry_after.and_then(|text| parse_retry_after(text, SystemTime::now()));
        // The connection can take another request only after the body, whatever the status is.
        let content = read_body(response).await;
        if !status.is_success() {
            return Err(RequestError::Status { status: status.as_u16(), retry_after });
        }
        let status = status.as_u16();
        let content = content?;
        if !is_batch {
            return Ok(Valid { status, done: None });
        }
        let listed = content.as_deref().and_then(parse_response).ok_or(RequestError::InvalidResponse(status))?;
        Ok(Valid { status, done: Some(listed.done.iter().filter_map(|id| body::parse_id(id)).collect()) })
    }
}

impl From<reqwest::Error> for RequestError {
    fn from(error: reqwest::Error) -> Self {
        let error = error.without_url();
        if error.is_connect() {
            Self::NoConnection(with_causes(&error))
        } else if error.is_timeout() {
            Self::Timeout
        } else {
            Self::BrokenConnection(with_causes(&error))
        }
    }
}

fn client(settings: &Settings, url: &Url, addresses: &Arc<Addresses>) -> Result<Client, SetupError> {
    let mut builder = Client::builder()
        .dns_resolver(addresses.clone())
        // Messages go to the configured server and nowhere else.
        .no_proxy()
        .redirect(redirect::Policy::none())
        .http1_only()
        .user_agent("ciqadamq")
        .timeout(settings.timeout)
        // It must end first, or a server that takes no connection would count against the message.
        .connect_timeout(CONNECT_TIMEOUT_MAX.min(settings.timeout / 2))
        .pool_idle_timeout(IDLE_TIMEOUT);
    if url.scheme() == "http" {
        // OpenSSL would read the system's roots, which takes longer than the rest of a node's start.
        builder = builder.use_rustls_tls().tls_built_in_root_certs(false);
    }
    if let Some(path) = &settings.ca_file {
        let unusable = |reason| SetupError::CaFile { path: path.display().to_string(), reason };
        builder = builder.use_preconfigured_tls(ca_file_config(path).map_err(unusable)?);
    }
    builder.build().map_err(|error| SetupError::Client(with_causes(&error)))
}

/// `None` if the body is too long.
async fn read_body(mut response: Response) -> reqwest::Result<Option<Vec<u8>>> {
    let ends_with_connection =
        ![CONTENT_LENGTH, TRANSFER_ENCODING].iter().any(|name| response.headers().contains_key(name));
    let mut content = Vec::new();
    loop {
        match response.chunk().await {
            Ok(Some(chunk)) if content.len() + chunk.len() > RESPONSE_BYTES_MAX => return Ok(None),
            Ok(Some(chunk)) => content.extend_from_slice(&chunk),
            Ok(None) => return Ok(Some(content)),
            // Simple servers close the connection without TLS's `close_notify`, or leave it open.
            Err(_) if ends_with_connection => return Ok(Some(content)),
            Err(error) => return Err(error),
        }
    }
}

fn parse_response(content: &[u8]) -> Option<HttpGroupResponse> {
    let json = str::from_utf8(content).ok()?.trim_start_matches([BYTE_ORDER_MARK, ' ', '\t', '\r', '\n']);
    // serde also reads a struct from an array.
    serde_json::from_str(json).ok().filter(|_| json.starts_with('{'))
}

/// The header has seconds or a date (RFC 9110 §10.2.3).
fn parse_retry_after(text: &str, now: SystemTime) -> Option<Duration> {
    let until_date = || httpdate::parse_http_date(text).ok()?.duration_since(now).ok();
    text.parse().ok().map(Duration::from_secs).or_else(until_date)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_object_with_a_list_of_ids_is_a_valid_response() {
        let done = |text: &str| parse_response(text.as_bytes()).map(|response| response.done);
        assert_eq!(done(r#"{"done": []}"#), Some(Vec::new()));
        assert_eq!(done("\u{FEFF}\r\n{\"ok\": 1, \"done\": [\"a\"]}\n"), Some(vec!["a".into()]));
        let pages = ["", "ok", "<html>", "{}", "[]", r#"[["a"]]"#, r#"{"done": true}"#, r#"{"done": null}"#];
        for text in pages.into_iter().chain([r#"{"done": ["a"]"#, r#"{"done": ["a"]}<b>Fatal error</b>"#]) {
            assert_eq!(done(text), None, "{text}");
        }
    }

    #[test]
    fn retry_after_has_seconds_or_a_date() {
        let now = UNIX_EPOCH + Duration::from_secs(60);
        let secs = |text| parse_retry_after(text, now).map(|wait| wait.as_secs());
        assert_eq!(secs("30"), Some(30));
        assert_eq!(secs("Thu, 01 Jan 1970 00:01:20 GMT"), Some(20));
        assert_eq!(["Thu, 01 Jan 1970 00:00:20 GMT", "-1", "soon"].map(secs), [None; 3]);
    }
}
