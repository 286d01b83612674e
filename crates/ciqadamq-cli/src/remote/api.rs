//! A small client of the REST API.

mod errors;
mod internal;
mod stream;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ciqadamq_config::{Config, settings};
use ciqadamq_core::{Secret, SecretName, file_text};
use ciqadamq_os::files;
use ciqadamq_secrets::Found;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::{ClientBuilder, Method, StatusCode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use self::errors::refusal;
use super::Failure;
use crate::args::{ApiArgs, Global, reachable};
use crate::listeners::Listeners;

/// The characters to encode in a path segment or a query: all but the unreserved ones.
const UNRESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// A list's next page can wait long for a reader such as `less`, and the node closes an idle connection meanwhile.
const IDLE_TIMEOUT: Duration = Duration::from_secs(2);
/// This includes the look-up, which waits 5 s for a silent name server.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(8);
/// The time limit of a request. It is long, because a write waits for a quorum.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The longest token, with room for UTF-16 and blank lines.
const TOKEN_BYTES_MAX: u64 = 3 * 4096;

/// One node's API and the token for it.
pub struct Api {
    base: String,
    token: Option<String>,
    client: reqwest::Client,
}

impl Api {
    /// Takes the address and the token from the command line, or else from the local configuration.
    pub fn open(global: &Global, args: &ApiArgs) -> Result<Self, Failure> {
        Self::open_for(global, args, SecretName::ApiToken)
    }

    fn open_for(global: &Global, args: &ApiArgs, secret: SecretName) -> Result<Self, Failure> {
        // If both are given, the command also works with a missing or broken configuration.
        let local = match (&args.api, &args.token_file) {
            (Some(_), Some(_)) => None,
            _ => Some(local(global)?),
        };
        let base = match (&args.api, &local) {
            (Some(url), _) => url.clone(),
            (None, Some(local)) => match local.api.internal_addr.filter(|_| secret == SecretName::ReplToken) {
                Some(addr) => bound_url(local, "api.internal_addr", addr)?,
                None => bound_url(local, "api.addr", local.api.addr)?,
            },
            (None, None) => return Err(Failure::Usage("use --api URL".into())),
        };
        let token = match (&args.token_file, &local) {
            (Some(file), _) => token_from(file)?,
            (None, Some(local)) => match local_token(local, secret)? {
                Some(token) => String::from_utf8_lossy(token.expose()).into_owned(),
                None => token_from(&local.db.api_token_file())?,
            },
            (None, None) => return Err(Failure::Usage("use --token-file FILE".into())),
        };
        let mut builder = ClientBuilder::new();
        if let Some(local) = local.filter(|_| args.api.is_none())
            && let Some(cert) = &local.api.tls_cert
        {
            let trust = local.peer_trust();
            let tls = ciqadamq_gate::pinned_tls_config_or(cert, move |chain| {
                trust.as_ref().is_some_and(|trust| trust.judge(chain).is_ok())
            });
            builder = builder.use_preconfigured_tls(tls.map_err(|error| Failure::Usage(error.to_string()))?);
        }
        Self::new(builder, &base, Some(token))
    }

    /// The API at `--api`, for requests that need no token.
    pub(crate) fn open_without_token(url: &str) -> Result<Self, Failure> {
        Self::new(ClientBuilder::new(), url, None)
    }

    /// Like [`Self::open_without_token`], for a node on this machine. The certificate is not verified: a probe sends no
    /// secret, and must not fail while the certificate file is being renewed.
    pub(crate) fn open_local_probe(url: &str) -> Result<Self, Failure> {
        Self::new(ClientBuilder::new().danger_accept_invalid_certs(true), url, None)
    }

    fn new(builder: ClientBuilder, base: &str, token: Option<String>) -> Result<Self, Failure> {
        errors::check_url(base)?;
        // No proxy may see the token, so `http_proxy` is ignored.
        let client = builder
            .no_proxy()
            .connect_timeout(CONNECT_TIMEOUT)
            .timeout(TIMEOUT)
            .pool_idle_timeout(IDLE_TIMEOUT)
            // A redirect could send the token to another host.
            .redirect(reqwest::redirect::Policy::none())
            .build()
            .map_err(|error| Failure::Usage(format!("HTTP client cannot be set up: {error}")))?;
        Ok(Self { base: base.trim_end_matches('/').to_owned(), token, client })
    }

    /// Opens a response that the node streams for `duration`.
    pub async fn follow(&self, path: &str, duration: Duration) -> Result<reqwest::Response, Failure> {
        let request = self.client.get(format!("{}{path}", self.base)).timeout(duration + TIMEOUT);
        let response = request.bearer_auth(self.token.as_deref().unwrap_or_default()).send().await;
        let response = response.map_err(|error| errors::unreachable(&self.base, &error))?;
        match response.status() {
            StatusCode::OK => Ok(response),
            status => Err(refusal(status, &response.text().await.unwrap_or_default())),
        }
    }

    /// Like the other methods, this returns the JSON as the node sent it, for `--json`. [`read`] gives its typed form.
    pub async fn get(&self, path: &str) -> Result<Value, Failure> {
        self.call(Method::GET, path, None::<&()>).await
    }

    pub(crate) async fn post(&self, path: &str, body: &impl Serialize) -> Result<Value, Failure> {
        self.call(Method::POST, path, Some(body)).await
    }

    pub async fn put(&self, path: &str, body: &impl Serialize) -> Result<Value, Failure> {
        self.call(Method::PUT, path, Some(body)).await
    }

    pub(crate) async fn patch(&self, path: &str, body: &impl Serialize) -> Result<Value, Failure> {
        self.call(Method::PATCH, path, Some(body)).await
    }

    pub async fn delete(&self, path: &str) -> Result<Value, Failure> {
        self.call(Method::DELETE, path, None::<&()>).await
    }

    /// Sends a request. Returns the body of a successful response, or `Null` if it is empty.
    async fn call(&self, method: Method, path: &str, body: Option<&impl Serialize>) -> Result<Value, Failure> {
        let mut request = self.client.request(method, format!("{}{path}", self.base));
        if let Some(token) = &self.token {
            request = request.bearer_auth(token);
        }
        if let Some(body) = body {
            request = request.json(body);
        }
        let unreachable = |error: reqwest::Error| errors::unreachable(&self.base, &error);
        let response = request.send().await.map_err(unreachable)?;
        let status = response.status();
        let text = response.text().await.map_err(unreachable)?;
        if !status.is_success() {
            return Err(refusal(status, &text));
        }
        if text.is_empty() {
            return Ok(Value::Null);
        }
        serde_json::from_str(&text)
            .map_err(|_| Failure::Refused(format!("{} did not respond like a ciqadamq node; check --api", self.base)))
    }
}

/// Reads a response as its type in `ciqadamq-api`.
pub fn read<T: DeserializeOwned>(json: &Value) -> Result<T, Failure> {
    T::deserialize(json).map_err(|error| {
        Failure::Refused(format!("unexpected response: {error}; check --api, and use the node's version of ciqadamq"))
    })
}

/// Like [`read`], with an error of the form "the response `fault`".
pub(crate) fn read_or<T: DeserializeOwned>(json: &Value, fault: &str) -> Result<T, Failure> {
    T::deserialize(json).map_err(|_| Failure::Refused(format!("the response {fault}; check --api")))
}

/// The local configuration.
fn local(global: &Global) -> Result<Config, Failure> {
    let loaded = ciqadamq_config::load_values(&global.overrides());
    let advise = |problems| Failure::Usage(format!("{problems}\nCorrect it, or use both --api and --token-file"));
    Ok(loaded.map_err(advise)?.config)
}

/// Where a node of this configuration has its API, for callers on its machine.
pub fn local_url(local: &Config, addr: SocketAddr) -> String {
    format!("{}://{}", if local.api.tls_cert.is_some() { "https" } else { "http" }, reachable(addr))
}

/// Like [`local_url`], but replaces the port 0 by the one that the running node has for `key`.
pub(crate) fn bound_url(local: &Config, key: &str, addr: SocketAddr) -> Result<String, Failure> {
    if addr.port() != 0 {
        return Ok(local_url(local, addr));
    }
    let unknown = |cause: &dyn std::fmt::Display| {
        let path = local.db.listeners_file();
        Failure::Unreachable(format!(
            "{key} has the port 0, and `{}` does not give the real one: {cause}; wait until the node is ready, or use --api",
            path.display()
        ))
    };
    let listeners = Listeners::recorded(local).map_err(|error| unknown(&error))?;
    Ok(local_url(local, listeners.get(key).ok_or_else(|| unknown(&"the node has no such listener"))?))
}

/// The token as a node of this configuration would find it; `None` if the node generates its own.
///
/// The management token stands in for a replication token that is not set.
fn local_token(local: &Config, name: SecretName) -> Result<Option<Secret>, Failure> {
    let (kind, configured) = match name {
        SecretName::ReplToken => ("replication", local.api.repl_token.clone()),
        _ => ("management", local.api.token.clone()),
    };
    let wrong = |error: &dyn std::fmt::Display| Failure::Usage(format!("{kind} token: {error}; use --token-file"));
    let setup = settings::secrets(local).map_err(|error| wrong(&error))?;
    let Some(source) = setup.source else { return Ok(configured.or(setup.configured.api_token)) };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(|error| wrong(&error))?;
    let found = runtime.block_on(source.read(&name.into()));
    if let Err(error) = runtime.block_on(source.log_out()) {
        eprintln!("warning: this command's vault token stays valid until it expires: the vault {error}");
    }
    match (found, configured) {
        (Ok(Found::Value { secret, .. }), _) => Ok(Some(secret)),
        (_, Some(configured)) => Ok(Some(configured)),
        (Ok(Found::Absent), None) if name == SecretName::ReplToken => local_token(local, SecretName::ApiToken),
        (Ok(Found::Absent), None) => {
            let place = source.describe(&name.into());
            Err(Failure::Usage(format!("{kind} token: not found in {place}; use --token-file")))
        }
        (Err(error), None) => {
            let place = source.describe(&name.into());
            Err(Failure::Unreachable(format!("{kind} token: {place} {error}; {}", error.remedy())))
        }
    }
}

/// Percent-encodes one segment of a path, or one value of a query.
pub fn encode(text: &str) -> String {
    utf8_percent_encode(text, UNRESERVED).to_string()
}

/// A query string of the parameters that have a value.
pub fn query(parameters: &[(&str, &Option<String>)]) -> String {
    let pairs = parameters.iter().filter_map(|(name, value)| Some(format!("{name}={}", encode(value.as_ref()?))));
    pairs.collect::<Vec<_>>().join("&")
}

fn token_from(file: &Path) -> Result<String, Failure> {
    let shown: PathBuf = file.into();
    let wrong = |text: String| Failure::Usage(format!("token file `{}`: {text}", shown.display()));
    let bytes = files::read(file, TOKEN_BYTES_MAX)
        .map_err(|error| wrong(format!("{error}; use --token-file, or --config with the node's configuration")))?;
    let text = String::from_utf8(file_text(&bytes).expose().to_vec())
        .map_err(|_| wrong("is not UTF-8; save the token as plain text".into()))?;
    match text.trim() {
        "" => Err(wrong("is empty; write the token into it".into())),
        token if !token.contains(char::is_control) => Ok(token.to_owned()),
        _ => Err(wrong("has several lines or control characters; it must contain only the token".into())),
    }
}
