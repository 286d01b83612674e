//! Names a secret in its sources: one of the node's own, a named API token, or that of an HTTP group.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use ciqadamq_core::{Secret, SecretName};

use crate::error::{NOT_WEBHOOK_SECRET, ReadError};
use crate::headers::{self, BadHeaders, ConfiguredHeaders};
use crate::source::{Found, Source};
use crate::value::{self, BadValue};

/// A secret that a source may hold.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum SecretId {
    /// One of the secrets that every node has.
    Node(SecretName),
    /// The API token with this name. The name must be fit for a file name and a URL.
    Token(Arc<str>),
    /// The secret that signs the requests of the HTTP group with this name, which has the same form.
    Webhook(Arc<str>),
    /// The extra headers of that group's requests.
    WebhookHeaders(Arc<str>),
}

impl SecretId {
    /// The name of its file, and what `{name}` stands for in a vault's path.
    pub fn short(&self) -> String {
        match self {
            Self::Node(name) => name.short().into(),
            Self::Token(name) => format!("{}-{name}", SecretName::ApiToken.short()),
            Self::Webhook(name) => format!("webhook-secret-{name}"),
            Self::WebhookHeaders(name) => format!("webhook-headers-{name}"),
        }
    }

    /// The environment variable that holds it.
    pub fn variable(&self) -> String {
        match self {
            Self::Node(name) => name.variable().into(),
            Self::Token(_) | Self::Webhook(_) | Self::WebhookHeaders(_) => {
                self.short().to_ascii_uppercase().replace('-', "_")
            }
        }
    }

    /// The headers of those groups that need some, each with its configured value.
    pub(crate) fn of_headers(groups: &BTreeMap<String, ConfiguredHeaders>) -> BTreeMap<Self, Option<Secret>> {
        let needed = groups.iter().filter(|(_, headers)| headers.are_needed());
        needed
            .map(|(name, headers)| (Self::WebhookHeaders(name.as_str().into()), headers.fallback().cloned()))
            .collect()
    }

    pub(crate) fn is_of_group(&self) -> bool {
        matches!(self, Self::Webhook(_) | Self::WebhookHeaders(_))
    }

    /// Validates a source's value. [`Self::read`] checks the format of a group's secrets.
    pub(crate) fn check(&self, raw: &[u8]) -> Result<Secret, BadValue> {
        match self {
            Self::Node(name) => value::check(*name, raw),
            Self::Token(_) => value::check(SecretName::ApiToken, raw),
            Self::Webhook(_) => Ok(value::check_webhook_secret(raw).unwrap_or_else(|| Secret::new(raw))),
            Self::WebhookHeaders(_) => Ok(Secret::new(raw)),
        }
    }

    /// Reads the secret from a source, and checks the format of a group's secrets.
    pub(crate) async fn read(&self, source: &dyn Source) -> Result<Found, ReadError> {
        match (self, source.read(self).await) {
            (Self::Webhook(_), Ok(Found::Value { secret, version })) => {
                let checked = value::check_webhook_secret(secret.expose());
                Ok(Found::Value { secret: checked.ok_or(ReadError::Nonsense(NOT_WEBHOOK_SECRET))?, version })
            }
            (Self::WebhookHeaders(_), Ok(Found::Value { secret, version })) => {
                Ok(Found::Value { secret: headers::check(secret.expose())?, version })
            }
            // The remedy for a bad value would ask for a random one.
            (Self::WebhookHeaders(_), Err(ReadError::Value(fault))) => Err(BadHeaders::from(fault).into()),
            (_, other) => other,
        }
    }
}

impl From<SecretName> for SecretId {
    fn from(name: SecretName) -> Self {
        Self::Node(name)
    }
}

/// The name in a vault.
impl fmt::Display for SecretId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(name) => name.fmt(f),
            Self::Token(name) => write!(f, "{}-{name}", SecretName::ApiToken),
            Self::Webhook(_) | Self::WebhookHeaders(_) => write!(f, "ciqada/{}", self.short()),
        }
    }
}
