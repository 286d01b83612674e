//! A group's settings, and the HTTP client that sends its requests.

use std::num::NonZeroU16;
use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};

use ciqadamq_broker::{Job, QueueLimits};
use ciqadamq_core::{Secret, WorkSettings, with_causes};
use ciqadamq_dns::Resolver;
use ciqadamq_secrets::{SetupError, read_authorities};
use reqwest::header::CONTENT_TYPE;
use reqwest::{Client, ClientBuilder, Response, Url, redirect};
use thiserror::Error;

use crate::congestion::Slowness;
use crate::{body, signature};

pub(crate) const CONNECT_TIMEOUT_MAX: Duration = Duration::from_secs(5);
/// A request fails if the server closes its connection just then, so the client closes an idle one before servers do.
const IDLE_TIMEOUT: Duration = Duration::from_secs(1);
/// A longer response costs its connection.
const RESPONSE_BYTES_MAX: usize = 64 << 10;
/// A reader holds more messages than it has requests, so that no request waits for the commit of an acknowledgement.
const MESSAGES_PER_REQUEST: u16 = 4;

/// One section `[http_groups.NAME]`, without its secret.
pub struct Settings {
    /// The section's name.
    pub name: String,
    /// The Topic Filters, of which each has a queue.
    pub filters: Vec<String>,
    /// The target of the requests.
    pub url: String,
    /// The only authorities that HTTPS trusts, in PEM format.
    pub ca_file: Option<PathBuf>,
    /// The concurrent requests of each queue.
    pub requests_max: u16,
    /// The longest time for one request.
    pub timeout: Duration,
    /// See [`WorkSettings::is_ordered`].
    pub is_ordered: bool,
    /// See [`WorkSettings::park_after_secs`].
    pub park_after_secs: u32,
    /// The limits of each queue.
    pub limits: QueueLimits,
}

/// The web application behind one group.
pub struct Backend {
    pub(crate) settings: Settings,
    pub(crate) slowness: Slowness,
    url: Url,
    client: Client,
}

/// Why a request has not acknowledged its message. No text has the URL's path or a body, which may hold secrets.
#[derive(Debug, Error)]
pub(crate) enum RequestError {
    #[error("the backend responded with {0}")]
    Status(u16),
    #[error("{0}")]
    NoResponse(String),
    /// The backend has not seen the message.
    #[error("{0}")]
    NoConnection(String),
}

impl Settings {
    pub(crate) fn work(&self) -> WorkSettings {
        let mut work = WorkSettings::default();
        work.is_ordered = self.is_ordered;
        work.park_after_secs = self.park_after_secs;
        // Each request has its own timeout, and a message that waits for a connection must not fail.
        work.ack_wait_secs = u32::MAX;
        work.fixed_window = NonZeroU16::new(self.requests_max.saturating_mul(MESSAGES_PER_REQUEST));
        work
    }
}

impl Backend {
    /// Reads the CA file. It contacts no server.
    pub fn new(settings: Settings) -> Result<Self, SetupError> {
        let url = Url::parse(&settings.url).map_err(|error| SetupError::Address(error.to_string()))?;
        let mut builder = Client::builder()
            .dns_resolver(Resolver::for_url(&url))
            // Messages go to the configured server and nowhere else.
            .no_proxy()
            .redirect(redirect::Policy::none())
            .http1_only()
            .user_agent("ciqadamq")
            .timeout(settings.timeout)
            // It must end first, or a server that takes no connection would count against the message.
            .connect_timeout(CONNECT_TIMEOUT_MAX.min(settings.timeout / 2))
            .pool_idle_timeout(IDLE_TIMEOUT);
        if let Some(path) = &settings.ca_file {
            builder = builder.tls_built_in_root_certs(false);
            builder = read_authorities(path)?.into_iter().fold(builder, ClientBuilder::add_root_certificate);
        }
        let client = builder.build().map_err(|error| SetupError::Client(with_causes(&error)))?;
        Ok(Self { settings, slowness: Slowness::default(), url, client })
    }

    /// The scheme, the host and the port.
    pub(crate) fn origin(&self) -> String {
        self.url.origin().ascii_serialization()
    }

    pub(crate) async fn post(&self, job: &Job, keys: &[Secret]) -> Result<(), RequestError> {
        let id = format!("msg_{:032x}", job.id);
        let body = serde_json::to_vec(&body::of(job, id.clone()))
            .map_err(|error| RequestError::NoResponse(error.to_string()))?;
        let timestamp = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        let request = self
            .client
            .post(self.url.clone())
            .header(CONTENT_TYPE, "application/json")
            .header("webhook-signature", signature::sign(keys, &id, timestamp, &body))
            .header("webhook-id", id)
            .header("webhook-timestamp", timestamp);
        let response = request.body(body).send().await?;
        let status = response.status();
        skip_body(response).await;
        if status.is_success() { Ok(()) } else { Err(RequestError::Status(status.as_u16())) }
    }
}

impl From<reqwest::Error> for RequestError {
    fn from(error: reqwest::Error) -> Self {
        let error = error.without_url();
        let text = with_causes(&error);
        if error.is_connect() { Self::NoConnection(text) } else { Self::NoResponse(text) }
    }
}

/// Reads the body, so that the connection can take another request. Only the status counts, so an error changes nothing.
async fn skip_body(mut response: Response) {
    let mut bytes = 0;
    while bytes <= RESPONSE_BYTES_MAX
        && let Ok(Some(chunk)) = response.chunk().await
    {
        bytes += chunk.len();
    }
}
