//! Sends a request to the service, within the limits on time, size and concurrency.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ciqadamq_core::{LogBudget, ServiceRefusal, with_causes};
use ciqadamq_gate::ca_file_config;
use ciqadamq_os::dns::Resolver;
use reqwest::header::{AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderValue};
use reqwest::{RequestBuilder, Response, StatusCode, Url, redirect};
use thiserror::Error;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};
use tracing::warn;

use crate::config::{AuthHttpConfig, Method};
use crate::metrics::Metrics;
use crate::protocol::{Path, Request, ServiceVerdict};

/// A longer request is denied without being sent. The limit is needed because the client chooses most of the content.
const FORM_BYTES_MAX: usize = 32 * 1024;
const BODY_BYTES_MAX: usize = 4096;
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
const REDIRECTS_MAX: usize = 3;

/// A permit for one open request. The number of permits limits the concurrent requests to the service.
pub(crate) type Turn = OwnedSemaphorePermit;

/// Why the settings cannot be used.
#[derive(Debug, Error)]
pub enum SetupError {
    /// [`AuthHttpConfig::ca_file`] is unreadable or has no certificate.
    #[error("`{}` cannot be used: {reason}; specify a PEM file with CA certificates", path.display())]
    CaFile {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        reason: String,
    },
    /// [`AuthHttpConfig::authorization`] cannot be sent.
    #[error("is not a valid header value; use printable ASCII")]
    Authorization,
    /// The TLS library does not start.
    #[error("cannot create an HTTP client: {0}")]
    Client(String),
}

/// Checks the settings and reads the CA file. It contacts no server.
pub fn check(config: &AuthHttpConfig) -> Result<(), SetupError> {
    http_client(config).map(drop)
}

/// Why there is no verdict. No text has a URL or a part of a body, because either can hold a password.
#[derive(Debug, Error)]
enum Failure {
    #[error("too many requests are open; check the service, or raise auth_http.max_requests")]
    Busy,
    #[error("no response within auth_http.timeout_secs")]
    Timeout,
    #[error("{0}")]
    Transport(String),
    #[error("the response has status {0}; expected 200 or 201")]
    Status(u16),
    #[error("the response is neither `allow` nor `deny`, or has over {BODY_BYTES_MAX} bytes")]
    Body,
}

impl Failure {
    fn as_str(&self) -> &'static str {
        match self {
            Self::Busy => "busy",
            Self::Timeout => "timeout",
            Self::Transport(_) => "unreachable",
            Self::Status(_) | Self::Body => "invalid",
        }
    }
}

impl From<reqwest::Error> for Failure {
    fn from(error: reqwest::Error) -> Self {
        Self::Transport(with_causes(&error.without_url()))
    }
}

pub(crate) struct ServiceClient {
    http: reqwest::Client,
    config: AuthHttpConfig,
    /// Logins have their own permits, so a storm of logins does not disconnect the clients that are online. A
    /// connection runs several checks at once only while permits are free, which limits the number of waiting requests.
    login_turns: Arc<Semaphore>,
    permission_turns: Arc<Semaphore>,
    metrics: Arc<Metrics>,
    log: LogBudget,
}

impl ServiceClient {
    pub(crate) fn new(config: AuthHttpConfig, metrics: Arc<Metrics>) -> Result<Self, SetupError> {
        Ok(Self {
            http: http_client(&config)?,
            login_turns: Arc::new(Semaphore::new(config.requests_max)),
            permission_turns: Arc::new(Semaphore::new(config.requests_max)),
            config,
            metrics,
            log: LogBudget::new(5, Duration::from_secs(5)),
        })
    }

    pub(crate) fn config(&self) -> &AuthHttpConfig {
        &self.config
    }

    /// How many requests for permissions could start without a wait.
    pub(crate) fn free_permission_turns(&self) -> usize {
        self.permission_turns.available_permits()
    }

    /// Sends a request, and returns the response's tags if the service allows it. This waits for a permit unless `turn`
    /// holds one, and leaves the permit in `turn` for the caller's next request.
    pub(crate) async fn ask(&self, request: &Request, turn: &mut Option<Turn>) -> Result<String, ServiceRefusal> {
        if request.form.len() > FORM_BYTES_MAX {
            return Err(ServiceRefusal::Denied);
        }
        let path = request.path.as_str();
        let began = Instant::now();
        let outcome = self.send_in_turn(request, turn).await;
        self.metrics.seconds.observe(began.elapsed().as_secs_f64());
        let (result, verdict) = match outcome {
            Ok(ServiceVerdict::Allow { tags }) => ("allow", Ok(tags)),
            Ok(ServiceVerdict::Deny) => ("deny", Err(ServiceRefusal::Denied)),
            Err(error) => {
                if let Some(suppressed) = self.log.spend() {
                    warn!(path, %error, suppressed, "authentication service unavailable");
                }
                (error.as_str(), Err(ServiceRefusal::Unavailable))
            }
        };
        self.metrics.requests.with_label_values(&[path, result]).inc();
        verdict
    }

    /// The wait for a permit and the request each get the full timeout. With a shared one, a request in a storm would
    /// be sent with almost no time left, and then abandoned.
    async fn send_in_turn(&self, request: &Request, turn: &mut Option<Turn>) -> Result<ServiceVerdict, Failure> {
        if turn.is_none() {
            let turns = if request.path.is_for_login() { &self.login_turns } else { &self.permission_turns };
            let next = timeout(self.config.timeout, turns.clone().acquire_owned()).await;
            *turn = Some(next.ok().and_then(Result::ok).ok_or(Failure::Busy)?);
        }
        timeout(self.config.timeout, self.send(request)).await.map_err(|_| Failure::Timeout)?
    }

    async fn send(&self, request: &Request) -> Result<ServiceVerdict, Failure> {
        let response = match self.build(request).send().await {
            // Retry once, because the service may have closed an idle connection just as it was reused.
            Err(error) if !error.is_connect() => self.build(request).send().await?,
            sent => sent?,
        };
        match response.status() {
            StatusCode::OK | StatusCode::CREATED => {
                ServiceVerdict::parse(request.path, &read_body(response).await?).ok_or(Failure::Body)
            }
            StatusCode::BAD_REQUEST | StatusCode::NOT_FOUND | StatusCode::UNPROCESSABLE_ENTITY => {
                Ok(ServiceVerdict::Deny)
            }
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN if self.config.authorization.is_none() => {
                Ok(ServiceVerdict::Deny)
            }
            // If the broker sends its own credentials, 401 and 403 may refuse those rather than the user, so they count
            // as failures.
            status => Err(Failure::Status(status.as_u16())),
        }
    }

    fn build(&self, request: &Request) -> RequestBuilder {
        let urls = &self.config.urls;
        let mut url = match request.path {
            Path::User => urls.user.clone(),
            Path::Vhost => urls.vhost.clone(),
            Path::Resource => urls.resource.clone(),
            Path::Topic => urls.topic.clone(),
        };
        match self.config.method {
            Method::Get => {
                url.set_query(Some(&request.form));
                self.http.get(url)
            }
            Method::Post => {
                self.http.post(url).header(CONTENT_TYPE, "application/x-www-form-urlencoded").body(request.form.clone())
            }
        }
    }
}

async fn read_body(mut response: Response) -> Result<Vec<u8>, Failure> {
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await? {
        if body.len() + chunk.len() > BODY_BYTES_MAX {
            return Err(Failure::Body);
        }
        body.extend_from_slice(&chunk);
    }
    Ok(body)
}

fn http_client(config: &AuthHttpConfig) -> Result<reqwest::Client, SetupError> {
    let mut headers = HeaderMap::new();
    if let Some(secret) = &config.authorization {
        let mut value = HeaderValue::from_bytes(secret.expose()).map_err(|_| SetupError::Authorization)?;
        value.set_sensitive(true);
        headers.insert(AUTHORIZATION, value);
    }
    let mut builder = reqwest::Client::builder()
        .dns_resolver(Resolver::shared())
        // Passwords go to the configured servers and nowhere else.
        .no_proxy()
        .redirect(redirect::Policy::custom(follow_on_same_server))
        .referer(false)
        .default_headers(headers)
        .tcp_nodelay(true)
        .pool_idle_timeout(IDLE_TIMEOUT)
        .pool_max_idle_per_host(2 * config.requests_max);
    if let Some(path) = &config.ca_file {
        let tls = ca_file_config(path).map_err(|reason| SetupError::CaFile { path: path.into(), reason })?;
        builder = builder.use_preconfigured_tls(tls);
    }
    builder.build().map_err(|error| SetupError::Client(with_causes(&error)))
}

/// Follows only a redirect that keeps the request's fields. The response to any other would not be about this request.
fn follow_on_same_server(attempt: redirect::Attempt<'_>) -> redirect::Action {
    let keeps_body = matches!(attempt.status(), StatusCode::TEMPORARY_REDIRECT | StatusCode::PERMANENT_REDIRECT);
    let next = attempt.url();
    let is_same = |first: &Url| first.origin() == next.origin() && first.query() == next.query();
    let earlier = attempt.previous();
    if keeps_body && earlier.len() <= REDIRECTS_MAX && earlier.first().is_some_and(is_same) {
        attempt.follow()
    } else {
        attempt.stop()
    }
}
