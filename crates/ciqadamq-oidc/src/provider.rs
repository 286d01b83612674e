//! Fetches the provider's keys, within limits on time and size.

use std::path::PathBuf;
use std::time::Duration;

use ciqadamq_core::{file_text, with_causes};
use ciqadamq_gate::ca_file_config;
use ciqadamq_os::dns::Resolver;
use reqwest::{Client, StatusCode, Url, redirect};
use serde_json::Value;
use thiserror::Error;

use crate::config::{OidcConfig, is_loopback, parse_url};
use crate::keys::KeySet;
use crate::refusal::Quoted;

const DISCOVERY_PATH: &str = "/.well-known/openid-configuration";
/// The longest time for one request, including its body.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const BODY_BYTES_MAX: usize = 1024 * 1024;
const REDIRECTS_MAX: usize = 3;

/// Why the settings cannot be used.
#[derive(Debug, Error)]
pub enum SetupError {
    /// [`OidcConfig::ca_file`] is unreadable or has no certificate.
    #[error("`{}` cannot be used: {reason}; specify a PEM file with CA certificates", path.display())]
    CaFile {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        reason: String,
    },
    /// The URL at which a fetch starts is invalid or unprotected.
    #[error("is not an https URL; only a provider on this machine may use http")]
    Url,
    /// The TLS library does not start.
    #[error("cannot create an HTTP client: {0}")]
    Client(String),
    /// The metrics exist already.
    #[error(transparent)]
    Metrics(#[from] prometheus::Error),
}

/// Checks the settings and reads the CA file. It contacts no server.
pub fn check(config: &OidcConfig) -> Result<(), SetupError> {
    Provider::new(config).map(drop)
}

/// Why a fetch has failed. `/ready` shows the text without a token, so only [`Self::detail`] quotes anything.
#[derive(Debug, Error)]
pub(crate) enum FetchError {
    #[error("the provider is unreachable, or its certificate is not trusted")]
    Transport(#[from] reqwest::Error),
    #[error("the provider responds with status {}", .1.as_u16())]
    Status(Url, StatusCode),
    #[error("the provider's response is not JSON, or has over 1 MiB")]
    Body(Url),
    #[error("the provider's discovery document has another issuer than auth.oidc.issuer")]
    Issuer(Quoted),
    #[error("the provider's discovery document has no jwks_uri with https")]
    KeysUrl(Quoted),
    #[error("the provider's response is no key set")]
    NoKeySet(Url),
    #[error("the provider publishes no usable key")]
    NoKeys(Url),
}

pub(crate) struct Provider {
    http: Client,
    source: Source,
}

enum Source {
    Discovery { url: Url, issuer: String },
    Keys(Url),
}

impl FetchError {
    pub(crate) fn detail(&self) -> String {
        match self {
            Self::Transport(error) => with_causes(error),
            Self::Status(url, _) | Self::Body(url) | Self::NoKeySet(url) | Self::NoKeys(url) => url.to_string(),
            Self::Issuer(found) | Self::KeysUrl(found) => format!("it is {found}"),
        }
    }
}

impl Provider {
    pub(crate) fn new(config: &OidcConfig) -> Result<Self, SetupError> {
        let discovery = format!("{}{DISCOVERY_PATH}", config.issuer.trim_end_matches('/'));
        let url = parse_url(config.jwks_url.as_ref().unwrap_or(&discovery)).ok_or(SetupError::Url)?;
        let mut builder = Client::builder()
            .dns_resolver(Resolver::shared())
            .timeout(REQUEST_TIMEOUT)
            .redirect(redirect::Policy::custom(follow_on_same_server))
            .user_agent("ciqadamq")
            // Fetches are rare, and a firewall may drop an idle connection between them.
            .pool_max_idle_per_host(0);
        // `HTTPS_PROXY` applies otherwise. A proxy must not get a plain request, because it could replace the keys.
        if is_loopback(&url) {
            builder = builder.no_proxy();
        }
        if let Some(path) = &config.ca_file {
            let tls = ca_file_config(path).map_err(|reason| SetupError::CaFile { path: path.into(), reason })?;
            builder = builder.use_preconfigured_tls(tls);
        }
        let source = match config.jwks_url {
            Some(_) => Source::Keys(url),
            None => Source::Discovery { url, issuer: config.issuer.clone() },
        };
        Ok(Self { http: builder.build().map_err(|error| SetupError::Client(with_causes(&error)))?, source })
    }

    /// Fetches a set that has at least one key.
    pub(crate) async fn keys(&self) -> Result<KeySet, FetchError> {
        let url = match &self.source {
            Source::Discovery { url, issuer } => self.discover(url, issuer).await?,
            Source::Keys(url) => url.clone(),
        };
        let document = self.get(&url).await?;
        if !document["keys"].is_array() {
            return Err(FetchError::NoKeySet(url));
        }
        let keys = KeySet::parse(&document);
        if keys.is_empty() { Err(FetchError::NoKeys(url)) } else { Ok(keys) }
    }

    /// Returns the URL of the keys.
    async fn discover(&self, url: &Url, issuer: &str) -> Result<Url, FetchError> {
        let document = self.get(url).await?;
        // OpenID Connect Discovery 1.0 §4.3
        if document["issuer"] != issuer {
            return Err(FetchError::Issuer(Quoted::new(&document["issuer"])));
        }
        let keys_url = document["jwks_uri"].as_str().and_then(parse_url);
        let keys_url = keys_url.filter(|keys_url| keys_url.scheme() == "https" || is_loopback(url));
        keys_url.ok_or_else(|| FetchError::KeysUrl(Quoted::new(&document["jwks_uri"])))
    }

    async fn get(&self, url: &Url) -> Result<Value, FetchError> {
        let mut response = self.http.get(url.clone()).send().await?;
        if response.status() != StatusCode::OK {
            return Err(FetchError::Status(url.clone(), response.status()));
        }
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await? {
            if body.len() + chunk.len() > BODY_BYTES_MAX {
                return Err(FetchError::Body(url.clone()));
            }
            body.extend_from_slice(&chunk);
        }
        // A key set that is served from a file may have a byte order mark.
        serde_json::from_slice(file_text(&body).expose()).map_err(|_| FetchError::Body(url.clone()))
    }
}

fn follow_on_same_server(attempt: redirect::Attempt<'_>) -> redirect::Action {
    let earlier = attempt.previous();
    let is_same = earlier.first().is_some_and(|first| first.origin() == attempt.url().origin());
    if is_same && earlier.len() <= REDIRECTS_MAX { attempt.follow() } else { attempt.stop() }
}
