//! The errors that close a channel or a connection.

use std::fmt;

use amq_protocol::types::ShortString;
use ciqadamq_core::QueueError;

/// A reply code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Code {
    ConnectionForced = 320,
    AccessRefused = 403,
    NotFound = 404,
    ResourceLocked = 405,
    PreconditionFailed = 406,
    FrameError = 501,
    CommandInvalid = 503,
    ChannelError = 504,
    UnexpectedFrame = 505,
    ResourceError = 506,
    NotAllowed = 530,
    NotImplemented = 540,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Exception {
    pub(crate) code: Code,
    text: String,
}

impl Code {
    pub(crate) fn with(self, text: impl Into<String>) -> Exception {
        Exception { code: self, text: text.into() }
    }

    pub(super) fn closes_connection(self) -> bool {
        !matches!(self, Self::AccessRefused | Self::NotFound | Self::ResourceLocked | Self::PreconditionFailed)
    }

    /// The name of the code. Clients look for it in the reply text.
    fn name(self) -> &'static str {
        match self {
            Self::ConnectionForced => "CONNECTION_FORCED",
            Self::AccessRefused => "ACCESS_REFUSED",
            Self::NotFound => "NOT_FOUND",
            Self::ResourceLocked => "RESOURCE_LOCKED",
            Self::PreconditionFailed => "PRECONDITION_FAILED",
            Self::FrameError => "FRAME_ERROR",
            Self::CommandInvalid => "COMMAND_INVALID",
            Self::ChannelError => "CHANNEL_ERROR",
            Self::UnexpectedFrame => "UNEXPECTED_FRAME",
            Self::ResourceError => "RESOURCE_ERROR",
            Self::NotAllowed => "NOT_ALLOWED",
            Self::NotImplemented => "NOT_IMPLEMENTED",
        }
    }
}

impl Exception {
    /// The error for an unsupported feature. Name the `feature` in the plural.
    pub(super) fn unsupported(feature: &'static str) -> Self {
        Code::NotImplemented.with(QueueError::Unsupported(feature).to_string())
    }

    /// Converts an error of the broker. `subject` says what was refused, such as `queue 'jobs'`. It comes last in the
    /// text, because the text may be truncated.
    pub(crate) fn of(error: &QueueError, subject: &str) -> Self {
        let code = match error {
            QueueError::Unavailable(reason) => return Code::ConnectionForced.with(reason),
            QueueError::NotFound => return Code::NotFound.with(format!("no {subject}")),
            QueueError::NoExchange(_) => return Code::NotFound.with(error.to_string()),
            QueueError::Locked | QueueError::ExclusiveDiffers => Code::ResourceLocked,
            QueueError::Denied(_) | QueueError::ExclusiveUse => Code::AccessRefused,
            QueueError::Unsupported(_) => Code::NotImplemented,
            _ => Code::PreconditionFailed,
        };
        code.with(format!("{error} ({subject})"))
    }

    pub(super) fn reply_text(&self) -> ShortString {
        ShortString::truncated(self.to_string().replace('\0', ""))
    }
}

impl fmt::Display for Exception {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} - {}", self.code.name(), self.text)
    }
}
