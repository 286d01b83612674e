//! The secrets that a request needs.

use ciqadamq_core::Secret;
use ciqadamq_secrets::headers::Header;
use ciqadamq_secrets::{SecretId, Secrets};
use reqwest::RequestBuilder;

use crate::settings::Settings;
use crate::signature;

/// The current secrets of one group.
pub(crate) struct Credentials {
    keys: Vec<Secret>,
    headers: Vec<Header>,
}

/// Why a group cannot send. See [`ciqadamq_broker::BridgeReporter::set_fault`].
pub(crate) struct Missing {
    pub(crate) fact: String,
    pub(crate) remedy: String,
}

impl Credentials {
    /// Takes the values that the node has in memory.
    pub(crate) fn current(secrets: &Secrets, settings: &Settings) -> Result<Self, Missing> {
        let name = settings.name.as_str();
        let keys = secrets.webhook_keys(name);
        if keys.is_empty() {
            return Err(Missing::new("secret", &SecretId::Webhook(name.into())));
        }
        let Some(headers) = secrets.webhook_headers(name, &settings.headers) else {
            return Err(Missing::new("headers", &SecretId::WebhookHeaders(name.into())));
        };
        Ok(Self { keys, headers })
    }

    /// Adds the headers that prove the request's origin, to the application and to a gateway in front of it.
    pub(crate) fn authenticate(
        &self,
        request: RequestBuilder,
        id: &str,
        timestamp: u64,
        body: &[u8],
    ) -> RequestBuilder {
        let request =
            self.headers.iter().fold(request, |request, header| request.header(header.name(), header.value()));
        request
            .header("webhook-signature", signature::sign(&self.keys, id, timestamp, body))
            .header("webhook-id", id)
            .header("webhook-timestamp", timestamp)
    }
}

impl Missing {
    fn new(what: &str, id: &SecretId) -> Self {
        Self {
            fact: format!("has no {what}, so its messages wait"),
            remedy: format!(
                "On every node, store the secret {} and reload, or set {} and restart.",
                id.short(),
                id.variable()
            ),
        }
    }
}
