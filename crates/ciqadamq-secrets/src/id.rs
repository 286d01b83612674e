//! Names a secret in its sources: one of the node's own, a named API token, or that of an HTTP group.

use std::fmt;
use std::sync::Arc;

use ciqadamq_core::SecretName;

use crate::error::{NOT_WEBHOOK_SECRET, ReadError};
use crate::source::{Found, Source};
use crate::value::webhook_key;

/// A secret that a source may hold.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[non_exhaustive]
pub enum SecretId {
    /// One of the secrets that every node has.
    Node(SecretName),
    /// The API token with this name. The name must be fit for a file name and a URL.
    Token(Arc<str>),
    /// The secret that signs the requests of the HTTP group with this name, which has the same form.
    Webhook(Arc<str>),
}

impl SecretId {
    /// The name of its file, and what `{name}` stands for in a vault's path.
    pub fn short(&self) -> String {
        match self {
            Self::Node(name) => name.short().into(),
            Self::Token(name) => format!("{}-{name}", SecretName::ApiToken.short()),
            Self::Webhook(name) => format!("webhook-secret-{name}"),
        }
    }

    /// The environment variable that holds it.
    pub fn variable(&self) -> String {
        match self {
            Self::Node(name) => name.variable().into(),
            Self::Token(_) | Self::Webhook(_) => self.short().to_ascii_uppercase().replace('-', "_"),
        }
    }

    /// The secret whose rules its value must meet.
    pub(crate) fn checked_as(&self) -> SecretName {
        match self {
            Self::Node(name) => *name,
            Self::Token(_) | Self::Webhook(_) => SecretName::ApiToken,
        }
    }

    pub(crate) async fn read(&self, source: &dyn Source) -> Result<Found, ReadError> {
        match self {
            Self::Node(name) => source.read(*name).await,
            Self::Token(name) => source.read_token(name).await,
            Self::Webhook(name) => match source.read_webhook(name).await? {
                Found::Value { secret, .. } if webhook_key(&secret).is_none() => {
                    Err(ReadError::Nonsense(NOT_WEBHOOK_SECRET))
                }
                found => Ok(found),
            },
        }
    }

    pub(crate) fn describe(&self, source: &dyn Source) -> String {
        match self {
            Self::Node(name) => source.describe(*name),
            Self::Token(name) => source.describe_token(name),
            Self::Webhook(name) => source.describe_webhook(name),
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
            Self::Webhook(_) => write!(f, "ciqada/{}", self.short()),
        }
    }
}
