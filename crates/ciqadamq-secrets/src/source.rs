//! The trait that every source of secrets implements.

use std::time::Duration;

use async_trait::async_trait;
use ciqadamq_core::Secret;

use crate::error::ReadError;
use crate::id::SecretId;

/// The result of reading a secret.
#[derive(Debug, Clone)]
pub enum Found {
    /// A value that has passed [`crate::value::check`], unless it belongs to an HTTP group.
    Value {
        /// The value.
        secret: Secret,
        /// Its version, if the source has versions.
        version: Option<String>,
    },
    /// The source confirms that the secret does not exist.
    Absent,
}

/// How often a source may be asked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pace {
    /// The shortest interval between requested reads of one secret.
    pub at_least: Duration,
    /// The polling interval.
    pub poll: Duration,
}

/// A place that secrets are read from. Each call is bounded in time and memory.
#[async_trait]
pub trait Source: Send + Sync {
    /// Reads a secret.
    async fn read(&self, id: &SecretId) -> Result<Found, ReadError>;

    /// Describes a secret's location for an operator: the kind of source, its address and the secret's name there.
    fn describe(&self, id: &SecretId) -> String;

    /// The kind of source, for unauthenticated responses.
    fn kind(&self) -> &'static str;

    /// How often it may be asked.
    fn pace(&self) -> Pace;

    /// Renews its own credential. Returns the time until the next call, or `None` if none is needed.
    async fn upkeep(&self) -> Option<Duration> {
        None
    }

    /// Why its own credential will stop working, if [`Self::upkeep`] has found that it cannot be kept alive.
    fn renewal_problem(&self) -> Option<&'static str> {
        None
    }

    /// Revokes the credential that it has obtained by logging in. A later read logs in again.
    async fn log_out(&self) -> Result<(), ReadError> {
        Ok(())
    }
}
