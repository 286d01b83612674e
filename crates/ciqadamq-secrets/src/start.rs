//! Reads each secret at start-up. It retries for a while, and then falls back to the configured value.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ciqadamq_core::{Secret, SecretName};
use thiserror::Error;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tracing::{info, warn};

use crate::error::ReadError;
use crate::id::SecretId;
use crate::metrics::Metrics;
use crate::source::{Found, Source};

/// A budget that allows no retry.
pub(crate) const ONE_ATTEMPT: Duration = Duration::ZERO;
/// Pause after the first failure; it doubles.
const PAUSE: Duration = Duration::from_millis(250);
/// Longest pause.
const PAUSE_MAX: Duration = Duration::from_secs(4);
/// The pause after a 429 without `Retry-After`. An immediate retry would be refused again.
const PAUSE_RATE_LIMITED: Duration = Duration::from_secs(5);

/// The origin of a secret's value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Origin {
    /// The source.
    Source {
        /// The value's version, if the source has versions.
        version: Option<String>,
    },
    /// The environment or the configuration file, because there is no source or it lacks the secret.
    Configured,
    /// The environment or the configuration file, because the source failed with this error.
    Substitute(ReadError),
}

/// A secret's state at start-up.
#[derive(Debug, Clone)]
pub(crate) enum Resolved {
    /// A value and its origin.
    Value(Secret, Origin),
    /// The secret does not exist.
    Absent,
    /// The source failed, and no value is configured.
    Unknown(ReadError),
}

/// Why a node cannot start.
#[derive(Debug, Error)]
pub enum StartError {
    /// The source failed, and no value is configured.
    #[error("secret `{name}`: {source_name} {error}, tried for {tried_secs} s; {}, or set {} to start without it", .error.remedy(), .name.variable())]
    NoAnswer {
        /// The secret's name.
        name: SecretName,
        /// The source's description.
        source_name: String,
        /// The last error.
        error: ReadError,
        /// How long the source was retried, in seconds.
        tried_secs: u64,
    },
    /// Neither the source nor the configuration has the secret.
    #[error("secret `{name}`: {source_name} has no such secret; store a random value there (openssl rand -hex 32), or set {}", .name.variable())]
    NoValue {
        /// The secret's name.
        name: SecretName,
        /// The source's description.
        source_name: String,
    },
    /// The metrics are already registered.
    #[error("the metrics of secrets cannot be registered")]
    Metrics(#[from] prometheus::Error),
}

/// Reads a secret, and retries for up to `budget`.
async fn insist(source: &dyn Source, name: &SecretId, budget: Duration, metrics: &Metrics) -> Result<Found, ReadError> {
    let deadline = Instant::now() + budget;
    let mut pause = PAUSE;
    let mut said = false;
    loop {
        // The budget does not interrupt a read, because the source's own error says more than a timeout.
        let error = match name.read(source).await {
            Ok(found) => {
                metrics.read(name, if matches!(found, Found::Absent) { "absent" } else { "ok" });
                return Ok(found);
            }
            Err(error) => error,
        };
        metrics.read(name, error.kind());
        let wait = match &error {
            ReadError::RateLimited { retry_after } => retry_after.unwrap_or(PAUSE_RATE_LIMITED).max(pause),
            ReadError::LockedOut => PAUSE_RATE_LIMITED,
            // Add up to 50 % of jitter, so that nodes that start together do not retry together.
            _ => pause.mul_f64(rand::random_range(1.0..1.5)),
        };
        if Instant::now() + wait >= deadline {
            return Err(error);
        }
        if !said {
            said = true;
            let source = source.describe(name);
            warn!(secret = %name, %source, %error, budget_secs = budget.as_secs(), "secret cannot be read yet; trying again");
        }
        tokio::time::sleep(wait).await;
        pause = (pause * 2).min(PAUSE_MAX);
    }
}

/// Resolves the secrets of named API tokens and of HTTP groups concurrently, with one attempt each. The result is sorted.
pub(crate) async fn resolve_named(
    source: Option<&Arc<dyn Source>>,
    secrets: BTreeMap<SecretId, Option<Secret>>,
    metrics: &Metrics,
) -> Vec<(SecretId, Resolved)> {
    let mut reads = JoinSet::new();
    for (id, configured) in secrets {
        let (source, metrics) = (source.cloned(), metrics.clone());
        reads.spawn(async move {
            let resolved = resolve(source.as_ref(), &id, configured, ONE_ATTEMPT, &metrics).await;
            (id, resolved)
        });
    }
    let mut resolved = reads.join_all().await;
    resolved.sort_by(|(one, _), (other, _)| one.cmp(other));
    resolved
}

/// Reads a secret from the source, and falls back to the configured value.
pub(crate) async fn resolve(
    source: Option<&Arc<dyn Source>>,
    name: &SecretId,
    configured: Option<Secret>,
    budget: Duration,
    metrics: &Metrics,
) -> Resolved {
    let Some(source) = source else {
        return configured.map_or(Resolved::Absent, |secret| Resolved::Value(secret, Origin::Configured));
    };
    match (insist(&**source, name, budget, metrics).await, configured) {
        (Ok(Found::Value { secret, version }), _) => {
            info!(secret = %name, source = source.kind(), version = version.as_deref(), "secret read");
            Resolved::Value(secret, Origin::Source { version })
        }
        (Ok(Found::Absent), Some(secret)) => {
            info!(secret = %name, source = source.kind(), instead = name.variable(), "secret not found; using the configured value");
            Resolved::Value(secret, Origin::Configured)
        }
        (Ok(Found::Absent), None) => Resolved::Absent,
        (Err(error), Some(secret)) => {
            let (source, remedy) = (source.describe(name), error.remedy());
            warn!(secret = %name, %source, %error, remedy, instead = name.variable(), "secret cannot be read; the configured value is used");
            Resolved::Value(secret, Origin::Substitute(error))
        }
        (Err(error), None) => Resolved::Unknown(error),
    }
}
