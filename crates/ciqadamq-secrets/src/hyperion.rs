//! hyperion-vault: `GET {VAULT_ADDR}/v1/secrets/{name}`, the name one percent-encoded segment; reads carry no token.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use percent_encoding::utf8_percent_encode;
use reqwest::header::{ACCEPT, HeaderValue};
use reqwest::{Method, Request, Url};
use tokio::sync::Mutex;

use crate::error::{NOT_HYPERION, ReadError};
use crate::http::{Answer, Http, SetupError, UNRESERVED, base, parse_address};
use crate::id::SecretId;
use crate::json::{Field, Fields, parse};
use crate::refusal::{Fingerprint, LastRefusal};
use crate::source::{Found, Pace, Source};
use crate::value::BadValue;
use crate::versions::Versions;

/// By default, hyperion-vault locks an address for 900 s after five 403s within 300 s.
const REFUSAL_PAUSE: Duration = Duration::from_secs(305);
/// The shortest interval between reads that unknown tokens cause.
pub(crate) const AT_LEAST: Duration = Duration::from_secs(5);

/// A hyperion-vault.
pub struct Hyperion {
    http: Http,
    base: String,
    poll: Duration,
    timeout: Duration,
    refusal: LastRefusal,
    /// Whether the vault accepted the last request from this address.
    admitted: AtomicBool,
    /// Held across requests until the address is admitted, so that concurrent reads cause only one 403.
    probe: Mutex<()>,
    versions: Versions,
}

impl Hyperion {
    /// A client of the vault at `address`; nothing is sent yet. It records refusals in `refusal_file`, so that a
    /// restarted process does not repeat them.
    pub fn new(
        address: &str,
        timeout: Duration,
        poll: Duration,
        ca_file: Option<&Path>,
        refusal_file: Option<PathBuf>,
    ) -> Result<Self, SetupError> {
        Ok(Self {
            http: Http::new(timeout, ca_file)?,
            base: base(&parse_address(address)?),
            poll,
            timeout,
            refusal: LastRefusal::new(refusal_file),
            admitted: AtomicBool::new(false),
            probe: Mutex::new(()),
            versions: Versions::default(),
        })
    }

    async fn send(&self, request: Request) -> Result<Answer, ReadError> {
        let fingerprint = Fingerprint::of(&[&self.base]);
        let turn = async {
            let probe = self.probe.lock().await;
            self.refusal.check(fingerprint, &ReadError::Forbidden).await?;
            Ok((!self.admitted.load(Ordering::Relaxed)).then_some(probe))
        };
        let _probe = tokio::time::timeout(self.timeout, turn).await.unwrap_or(Err(ReadError::Timeout(self.timeout)))?;
        let answer = self.http.send(request).await?;
        // hyperion-vault has a single `error` instead of a list.
        if matches!(answer.status, 400 | 403) && answer.body.starts_with(br#"{"errors":["#) {
            return Err(ReadError::Nonsense(NOT_HYPERION));
        }
        self.admitted.store(matches!(answer.status, 200 | 404), Ordering::Relaxed);
        if answer.status == 403 {
            self.refusal.record(fingerprint, REFUSAL_PAUSE).await;
        }
        Ok(answer)
    }

    fn url(&self, id: &SecretId) -> Result<Url, ReadError> {
        let url = format!("{}/v1/secrets/{}", self.base, utf8_percent_encode(&id.to_string(), UNRESERVED));
        Url::parse(&url).map_err(|_| ReadError::Unreachable("its address is not a URL".into()))
    }
}

#[async_trait]
impl Source for Hyperion {
    async fn read(&self, id: &SecretId) -> Result<Found, ReadError> {
        let mut request = Request::new(Method::GET, self.url(id)?);
        request.headers_mut().insert(ACCEPT, HeaderValue::from_static("application/json"));
        let answer = self.send(request).await?;
        // The vault has no rate limit and sends no Retry-After. A 429 with that header comes from a proxy.
        if answer.status == 429 && answer.retry_after.is_none() {
            return Err(ReadError::LockedOut);
        }
        if answer.status == 404 {
            return self.versions.check(id, Found::Absent, None);
        }
        answer.check_status()?;
        read_answer(id, &answer.body, &self.versions)
    }

    fn describe(&self, id: &SecretId) -> String {
        format!("hyperion-vault at {} (secret {id})", self.base)
    }

    fn kind(&self) -> &'static str {
        "hyperion-vault"
    }

    fn pace(&self) -> Pace {
        Pace { at_least: AT_LEAST, poll: self.poll }
    }
}

/// Parses `{"name", "version", "created_at", "value", ...}` and ignores other fields.
fn read_answer(id: &SecretId, body: &[u8], versions: &Versions) -> Result<Found, ReadError> {
    let mut fields: Fields = parse(body, "hyperion-vault's JSON object")?;
    // Refuse a response that is about another secret.
    if let Some(told) = fields.remove("name")
        && !told.is_text(&id.to_string())
    {
        return Err(ReadError::Nonsense("for the requested secret"));
    }
    let version = fields.remove("version").and_then(Field::into_version);
    let created_at = fields.remove("created_at").and_then(Field::into_time);
    let value = fields.remove("value").ok_or(BadValue::Missing)?;
    versions.check(id, Found::Value { secret: value.into_secret(id)?, version }, created_at)
}

#[cfg(test)]
mod tests {
    use super::*;
    use ciqadamq_core::SecretName::ApiToken;

    fn read(body: &str) -> Result<Found, ReadError> {
        read_answer(&ApiToken.into(), body.as_bytes(), &Versions::default())
    }

    #[test]
    fn the_name_is_one_encoded_segment_below_the_address() {
        let url = |address| {
            let wait = Duration::from_secs(1);
            Hyperion::new(address, wait, wait, None, None).unwrap().url(&ApiToken.into()).unwrap().to_string()
        };
        assert_eq!(url("http://vault:8200"), "http://vault:8200/v1/secrets/ciqada%2Fapi-token");
        assert_eq!(url("http://vault:8200/"), "http://vault:8200/v1/secrets/ciqada%2Fapi-token");
        assert_eq!(url("https://v/prefix/"), "https://v/prefix/v1/secrets/ciqada%2Fapi-token");
    }

    #[test]
    fn value_and_version_are_read_and_other_fields_ignored() {
        let body =
            r#"{"name":"ciqada/api-token","version":3,"value":"token-0123456789\n","created_at":null,"x":{"y":[1]}}"#;
        let Ok(Found::Value { secret, version }) = read(body) else { panic!() };
        assert_eq!((secret.expose(), version.as_deref()), (&b"token-0123456789"[..], Some("3")));
        assert!(read(r#"{"value":"token-0123456789"}"#).is_ok());
    }

    #[test]
    fn an_invalid_response_is_an_error_that_does_not_quote_it() {
        for body in [
            "{}",
            r#"{"value":null}"#,
            r#""""#,
            r#""hunter2hunter2""#,
            "5",
            r#"{"value":5}"#,
            r#"{"value":""}"#,
            r#"{"value":["hunter2hunter2"]}"#,
            r#"{"value":"hunter2 hunter2"}"#,
            r#"{"value":"hunter2hunter2"#,
            r#"{"name":"ciqada/pepper","value":"hunter2hunter2"}"#,
            r#"{"value":"hunter2hunter2"} trailing"#,
            "<html>hunter2</html>",
            "[]",
            "",
            "\u{0}",
        ] {
            let error = read(body).unwrap_err();
            assert_eq!(error.kind(), "nonsense", "{body}");
            assert!(!format!("{error} {error:?}").contains("hunter2"), "{error:?}");
        }
    }
}
