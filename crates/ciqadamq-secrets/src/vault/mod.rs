//! HashiCorp Vault and OpenBao: a KV engine, version 1 or 2, read with a token or a role.
//!
//! The requests are `vaultrs` endpoints, but our own client ([`call`]) sends them. The `vaultrs` client reads responses
//! of any length, follows redirects to any host and quotes responses in its errors. Ours also controls the timeouts and
//! wipes its buffers.

mod call;
mod config;
mod end;
mod mount;
mod session;

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use ciqadamq_core::Secret;
use serde::Deserialize;
use vaultrs::api::{kv1::requests::GetSecretRequest, kv2::requests::ReadSecretRequest};

use crate::error::{NOT_KV_1, NOT_KV_2, ReadError};
use crate::http::{Answer, SetupError};
use crate::hyperion::AT_LEAST;
use crate::id::SecretId;
use crate::json::{Field, Fields, parse};
use crate::source::{Found, Pace, Source};
use crate::value::BadValue;
use crate::versions::Versions;

use call::Api;
pub use config::{Credential, KvVersion, Login, VaultConfig};
use session::Session;

/// Names the expected response in errors.
const KV: &str = "a KV secret";

/// A Vault or an OpenBao.
pub struct Vault {
    config: VaultConfig,
    api: Api,
    session: Session,
    /// The mount is known to have the configured version of the KV engine.
    is_version_confirmed: AtomicBool,
    versions: Versions,
}

impl Vault {
    /// A client of the vault; nothing is sent yet.
    pub fn new(config: VaultConfig) -> Result<Self, SetupError> {
        let api = Api::new(&config)?;
        let session = Session::new(config.login.clone(), config.refusal_file.clone());
        Ok(Self { config, api, session, is_version_confirmed: AtomicBool::new(false), versions: Versions::default() })
    }

    /// Reads a secret. If the token is refused and another is available, it retries once.
    async fn read_in_time(&self, id: &SecretId) -> Result<Found, ReadError> {
        let token = self.session.token(&self.api).await?;
        match self.read_with(id, &token).await {
            Err(ReadError::Forbidden) if self.session.give_up(&token).await => {
                let token = self.session.token(&self.api).await?;
                self.read_with(id, &token).await
            }
            outcome => outcome,
        }
    }

    async fn read_with(&self, id: &SecretId, token: &Secret) -> Result<Found, ReadError> {
        let (mount, path) = (self.config.mount.clone(), self.config.path(id));
        let answer = match self.config.kv_version {
            KvVersion::V1 => self.api.call(GetSecretRequest { mount, path }, Some(token)).await?,
            KvVersion::V2 => self.api.call(ReadSecretRequest { mount, path, version: None }, Some(token)).await?,
        };
        let outcome = read_answer(id, self.config.kv_version, &self.config.field(id), &answer, &self.versions);
        match &outcome {
            Ok(Found::Value { .. }) => self.is_version_confirmed.store(true, Ordering::Relaxed),
            // The two versions have different paths, so the wrong one looks like a missing secret or a missing right.
            Ok(Found::Absent) | Err(ReadError::Forbidden) => self.confirm_version(token).await?,
            Err(_) => {}
        }
        outcome
    }

    /// Fails only if the vault names another version than the configured one.
    async fn confirm_version(&self, token: &Secret) -> Result<(), ReadError> {
        if self.is_version_confirmed.load(Ordering::Relaxed) {
            return Ok(());
        }
        let Some(found) = mount::kv_version(&self.api, &self.config.mount, token).await else { return Ok(()) };
        match (self.config.kv_version, found) {
            (KvVersion::V1, KvVersion::V2) => return Err(ReadError::Nonsense(NOT_KV_1)),
            (KvVersion::V2, KvVersion::V1) => return Err(ReadError::Nonsense(NOT_KV_2)),
            _ => self.is_version_confirmed.store(true, Ordering::Relaxed),
        }
        Ok(())
    }
}

#[async_trait]
impl Source for Vault {
    async fn read(&self, id: &SecretId) -> Result<Found, ReadError> {
        // The timeout covers the login, the read and the retry.
        let timeout = self.config.timeout;
        tokio::time::timeout(timeout, self.read_in_time(id)).await.unwrap_or(Err(ReadError::Timeout(timeout)))
    }

    fn describe(&self, id: &SecretId) -> String {
        let Self { config, api, .. } = self;
        let namespace = config.namespace.as_deref().map(|n| format!(", namespace {n}")).unwrap_or_default();
        let (mount, path, field) = (&config.mount, config.path(id), config.field(id));
        format!(
            "vault at {} (KV v{}, {mount}/{path}, field `{field}`{namespace})",
            api.base,
            config.kv_version.number()
        )
    }

    fn kind(&self) -> &'static str {
        "vault"
    }

    fn pace(&self) -> Pace {
        Pace { at_least: AT_LEAST, poll: self.config.poll }
    }

    async fn upkeep(&self) -> Option<Duration> {
        self.session.upkeep(&self.api).await
    }

    fn renewal_problem(&self) -> Option<&'static str> {
        self.session.renewal_problem()
    }

    async fn log_out(&self) -> Result<(), ReadError> {
        self.session.log_out(&self.api).await
    }
}

#[derive(Deserialize)]
struct Enveloped<T> {
    data: Option<T>,
}

#[derive(Deserialize)]
struct Versioned {
    data: Option<Fields>,
    metadata: Option<Metadata>,
}

#[derive(Default, Deserialize)]
struct Metadata {
    version: Option<Field>,
    created_time: Option<Field>,
}

fn read_answer(
    id: &SecretId,
    version: KvVersion,
    field: &str,
    answer: &Answer,
    versions: &Versions,
) -> Result<Found, ReadError> {
    if answer.status == 404 {
        // A version that was deleted is a 404 too.
        let no_mount = answer.body.windows(NO_HANDLER.len()).any(|window| window == NO_HANDLER);
        return if no_mount { Err(ReadError::NoMount) } else { versions.check(id, Found::Absent, None) };
    }
    answer.check_status()?;
    let (fields, metadata) = match version {
        KvVersion::V1 => (parse::<Enveloped<Fields>>(&answer.body, KV)?.data, None),
        KvVersion::V2 => {
            let inner = parse::<Enveloped<Versioned>>(&answer.body, KV)?.data.ok_or(ReadError::Nonsense(KV))?;
            (inner.data, inner.metadata)
        }
    };
    let mut fields = fields.ok_or(ReadError::Nonsense(KV))?;
    let value = fields.remove(field).ok_or(BadValue::Missing)?;
    let Metadata { version, created_time } = metadata.unwrap_or_default();
    let found = Found::Value { secret: value.into_secret(id)?, version: version.and_then(Field::into_version) };
    versions.check(id, found, created_time.and_then(Field::into_time))
}

const NO_HANDLER: &[u8] = b"no handler for route";

#[cfg(test)]
mod tests {
    use super::*;
    use ciqadamq_core::SecretName::ApiToken;

    fn read(version: KvVersion, status: u16, body: &str) -> Result<Found, ReadError> {
        let answer = Answer { status, retry_after: None, body: body.as_bytes().to_vec().into() };
        read_answer(&ApiToken.into(), version, "value", &answer, &Versions::default())
    }

    #[test]
    fn both_versions_of_the_engine_are_understood() {
        let v2 = r#"{"request_id":"x","data":{"data":{"value":"token-0123456789","n":1},"metadata":{"version":7}},"warnings":null}"#;
        let Ok(Found::Value { secret, version }) = read(KvVersion::V2, 200, v2) else { panic!() };
        assert_eq!((secret.expose(), version.as_deref()), (&b"token-0123456789"[..], Some("7")));
        let v1 = r#"{"data":{"value":"token-0123456789"}}"#;
        assert!(matches!(read(KvVersion::V1, 200, v1), Ok(Found::Value { version: None, .. })));
        let deleted = r#"{"data":{"data":null,"metadata":{"version":7,"deletion_time":"x"}}}"#;
        assert!(matches!(read(KvVersion::V2, 404, deleted), Ok(Found::Absent)));
        assert!(matches!(read(KvVersion::V2, 404, r#"{"errors":[]}"#), Ok(Found::Absent)));
        let no_mount = r#"{"errors":["no handler for route \"x/data/y\". route entry not found."]}"#;
        assert_eq!(read(KvVersion::V2, 404, no_mount).unwrap_err(), ReadError::NoMount);
    }

    #[test]
    fn an_invalid_response_is_an_error_that_does_not_quote_it() {
        for body in [
            "",
            "{}",
            "5",
            "\"hunter2\"",
            "<html>hunter2</html>",
            r#"{"data":{}}"#,
            r#"{"data":null}"#,
            r#"{"data":{"data":{}}}"#,
            r#"{"data":{"data":{"other":"hunter2hunter2"}}}"#,
            r#"{"data":{"data":{"value":null}}}"#,
            r#"{"data":{"data":{"value":5}}}"#,
            r#"{"data":{"data":{"value":"hunter2 hunter2"}}}"#,
            r#"{"data":{"data":{"value":"hunter2hunter2"#,
        ] {
            let error = read(KvVersion::V2, 200, body).unwrap_err();
            assert_eq!(error.kind(), "nonsense", "{body}");
            assert!(!format!("{error} {error:?}").contains("hunter2"), "{error:?}");
        }
        assert_eq!(read(KvVersion::V2, 503, r#"{"errors":["Vault is sealed"]}"#).unwrap_err(), ReadError::Sealed);
        assert_eq!(read(KvVersion::V2, 403, r#"{"errors":["permission denied"]}"#).unwrap_err(), ReadError::Forbidden);
    }
}
