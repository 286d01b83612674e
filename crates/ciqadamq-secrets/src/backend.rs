//! The trait of this crate's own sources, which treat a named token like any other secret.

use std::time::Duration;

use async_trait::async_trait;
use ciqadamq_core::SecretName;

use crate::error::ReadError;
use crate::id::SecretId;
use crate::source::{Found, Pace, Source};

/// A [`Source`] that takes a [`SecretId`]. The methods from `kind` on are those of that trait.
#[async_trait]
pub(crate) trait Backend: Send + Sync {
    /// Reads a secret.
    async fn fetch(&self, id: SecretId) -> Result<Found, ReadError>;

    /// Describes a secret's location for an operator.
    fn place(&self, id: &SecretId) -> String;

    fn kind(&self) -> &'static str;

    fn pace(&self) -> Pace;

    async fn upkeep(&self) -> Option<Duration> {
        None
    }

    fn renewal_problem(&self) -> Option<&'static str> {
        None
    }

    async fn log_out(&self) -> Result<(), ReadError> {
        Ok(())
    }
}

#[async_trait]
impl<T: Backend> Source for T {
    async fn read(&self, name: SecretName) -> Result<Found, ReadError> {
        self.fetch(name.into()).await
    }

    fn describe(&self, name: SecretName) -> String {
        self.place(&name.into())
    }

    async fn read_token(&self, name: &str) -> Result<Found, ReadError> {
        self.fetch(SecretId::Token(name.into())).await
    }

    fn describe_token(&self, name: &str) -> String {
        self.place(&SecretId::Token(name.into()))
    }

    async fn read_webhook(&self, name: &str) -> Result<Found, ReadError> {
        self.fetch(SecretId::Webhook(name.into())).await
    }

    fn describe_webhook(&self, name: &str) -> String {
        self.place(&SecretId::Webhook(name.into()))
    }

    async fn read_webhook_headers(&self, name: &str) -> Result<Found, ReadError> {
        self.fetch(SecretId::WebhookHeaders(name.into())).await
    }

    fn describe_webhook_headers(&self, name: &str) -> String {
        self.place(&SecretId::WebhookHeaders(name.into()))
    }

    fn kind(&self) -> &'static str {
        Backend::kind(self)
    }

    fn pace(&self) -> Pace {
        Backend::pace(self)
    }

    async fn upkeep(&self) -> Option<Duration> {
        Backend::upkeep(self).await
    }

    fn renewal_problem(&self) -> Option<&'static str> {
        Backend::renewal_problem(self)
    }

    async fn log_out(&self) -> Result<(), ReadError> {
        Backend::log_out(self).await
    }
}
