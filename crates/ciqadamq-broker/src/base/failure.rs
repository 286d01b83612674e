//! The ways in which a change to the session log fails.

use std::io;
use std::time::Duration;

use ciqadamq_core::OperationError;
use ciqadamq_protocol::code;
use ciqadamq_session_log::Fault;
use ciqadamq_session_state::{DiscardCause, Refusal};
use thiserror::Error;

use crate::base::limits::{MEMORY_KEY, setting_of};

/// The longest wait for the log.
pub(crate) const COMMIT_WAIT: Duration = Duration::from_secs(30);

/// Why a change cannot be acknowledged.
#[derive(Debug, Clone, Error)]
pub(crate) enum Failure {
    #[error(transparent)]
    Refused(#[from] Refusal),
    #[error(transparent)]
    Disk(#[from] Fault),
    #[error("the session store could not write the change")]
    NotDurable,
    #[error("the session log has no quorum")]
    NoQuorum,
    #[error("the session log did not respond in time")]
    TimedOut,
    #[error("another node has not confirmed the message, and this node is starting or has no quorum")]
    Unconfirmed,
    /// An I/O error, which may be temporary.
    #[error("{0}")]
    ReadFailed(String),
    #[error("this needs cluster version {0}; upgrade all nodes, and remove cluster.version_max")]
    OldVersion(u16),
    #[error("the user has reached a limit ({})", .0.as_str())]
    UserLimit(DiscardCause),
    #[error("the node is short of memory and takes no messages")]
    MemoryAlarm,
    #[error("{0}")]
    Other(String),
}

impl Failure {
    pub(crate) fn other(error: impl ToString) -> Self {
        Self::Other(error.to_string())
    }

    /// Classifies an error from reading a stored message as damaged data or as a temporary failure.
    pub(crate) fn of_read(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::InvalidData {
            Self::other(error)
        } else {
            Self::ReadFailed(error.to_string())
        }
    }

    /// Whether a failure to read may be temporary, so that the message may still be intact.
    pub(crate) fn can_pass(&self) -> bool {
        matches!(self, Self::ReadFailed(_) | Self::TimedOut)
    }

    /// What an operator should check, where the message alone could mislead.
    pub(crate) fn advice(&self) -> Option<&'static str> {
        match self {
            Self::Refused(Refusal::StoreFull) => Some(
                "mqtt.msg_max_bytes, mqtt.msg_max_msgs, mqtt.msg_max_memory_bytes, AMQP queues with x-overflow = reject-publish, \
                 and lines with \"limit reached\"",
            ),
            Self::Refused(Refusal::TooManyRetained) => Some("limits.retained_per_user"),
            Self::Refused(Refusal::SessionsFull) => Some(MEMORY_KEY),
            Self::UserLimit(cause) => setting_of(*cause),
            _ => None,
        }
    }

    /// The Reason Code for DISCONNECT.
    pub(crate) fn code(&self) -> u8 {
        match self {
            Self::Refused(Refusal::StoreFull | Refusal::TooManyRetained) | Self::Disk(Fault::DiskFull(_)) => {
                code::QUOTA_EXCEEDED
            }
            Self::Refused(Refusal::SessionsFull) | Self::UserLimit(_) => code::QUOTA_EXCEEDED,
            Self::Refused(Refusal::Stale) => code::SESSION_TAKEN_OVER,
            _ => code::UNSPECIFIED_ERROR,
        }
    }
}

impl From<Failure> for OperationError {
    fn from(failure: Failure) -> Self {
        Self::Unavailable(failure.to_string())
    }
}
