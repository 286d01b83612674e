//! What the end of a request says about its messages and about the backend.

use std::collections::HashSet;
use std::time::Duration;

use ciqadamq_core::FailureReason;
use thiserror::Error;

/// A response that only the application can have made.
#[derive(Debug)]
pub(crate) struct Valid {
    pub(crate) status: u16,
    /// The ids that a batch's response lists. Without batches, the status acknowledges the message.
    pub(crate) done: Option<HashSet<u128>>,
}

/// Why a request has no valid response. No text has the URL's path or a body, which may hold secrets.
#[derive(Debug, Clone, Error)]
pub(crate) enum RequestError {
    #[error("the backend responded with {status}")]
    Status { status: u16, retry_after: Option<Duration> },
    #[error(r#"the backend responded with {0}, but not with the JSON {{"done": [...]}}"#)]
    InvalidResponse(u16),
    /// The response is valid, and its items have failed. Only an outage has this as its cause.
    #[error("the backend responded with {0}, but listed no item as done")]
    NothingDone(u16),
    #[error("the backend did not respond in time")]
    Timeout,
    #[error("{0}")]
    BrokenConnection(String),
    /// The backend has not seen the messages.
    #[error("{0}")]
    NoConnection(String),
}

impl Valid {
    pub(crate) fn acknowledges(&self, id: u128) -> bool {
        self.done.as_ref().is_none_or(|done| done.contains(&id))
    }
}

impl RequestError {
    /// What the queue records if a message is at fault. `None` if no message can be.
    pub(crate) fn failure_reason(&self) -> Option<FailureReason> {
        match self {
            Self::Status { status, .. } | Self::InvalidResponse(status) | Self::NothingDone(status) => {
                Some(FailureReason::HttpStatus(*status))
            }
            Self::Timeout | Self::BrokenConnection(_) => Some(FailureReason::NoResponse),
            Self::NoConnection(_) => None,
        }
    }

    /// Whether the broker or a proxy has abandoned the request. The backend may still be working on it.
    pub(crate) fn is_timeout(&self) -> bool {
        matches!(self, Self::Timeout | Self::Status { status: 504, .. })
    }

    /// Whether the status is one that an overloaded backend causes.
    pub(crate) fn is_refusal(&self) -> bool {
        matches!(self, Self::Status { status: 429 | 502 | 503, .. })
    }

    pub(crate) fn is_rate_limit(&self) -> bool {
        matches!(self, Self::Status { status: 429, .. })
    }

    /// Whether the backend or its proxy does not accept this node's address or credentials.
    pub(crate) fn is_denial(&self) -> bool {
        matches!(self, Self::Status { status: 401 | 403, .. })
    }

    /// Whether the broker or a proxy cannot reach the application.
    pub(crate) fn is_unreachable(&self) -> bool {
        matches!(self, Self::NoConnection(_) | Self::Status { status: 502, .. })
    }

    /// Whether another node would probably get the same response.
    pub(crate) fn is_of_application(&self) -> bool {
        matches!(self, Self::Status { status: 429 | 500 | 503, .. })
    }

    pub(crate) fn is_too_large(&self) -> bool {
        matches!(self, Self::Status { status: 413, .. })
    }

    pub(crate) fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::Status { retry_after, .. } => *retry_after,
            _ => None,
        }
    }
}
