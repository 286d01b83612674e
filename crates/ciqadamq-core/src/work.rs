//! Work queues: declared groups that keep each sender's order, and retry and park failed messages.
//!
//! The order of the fields and variants of the serialised types is part of the stored format.

use std::fmt;
use std::num::NonZeroU16;

use serde::{Deserialize, Serialize};

use crate::QueuedMessage;

/// The settings that make a declared group a work queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkSettings {
    /// Whether each lane has at most one message in flight. A lane is a sending user, or else a topic.
    pub is_ordered: bool,
    /// A member is disconnected once one message has been its oldest for this long.
    pub ack_wait_secs: u32,
    /// A message is parked if it still fails this long after its first failure.
    pub park_after_secs: u32,
    /// For a reader inside the broker: the messages that it holds at once, of which failing lanes get half. With `None`,
    /// a member's window grows with its successes, and it holds one failing lane.
    pub fixed_window: Option<NonZeroU16>,
}

/// A work queue's settings and counts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct WorkStatus {
    /// The settings.
    pub settings: WorkSettings,
    /// The messages that have failed and will be tried again.
    pub failing: usize,
    /// The messages that wait for the operator.
    pub parked: usize,
}

/// Why an attempt has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum FailureReason {
    /// The member has responded with this Reason Code.
    FailureCode(u8),
    /// The message exceeds the member's Maximum Packet Size.
    TooLarge,
    /// The member's connection has ended.
    Disconnected,
    /// The member has not acknowledged the message in time.
    Timeout,
    /// The backend of an HTTP group has responded with this status. A 2xx to a batch has not listed the message as done.
    HttpStatus(u16),
    /// The request of an HTTP group has ended without a response.
    NoResponse,
}

/// The failures of one message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkFailure {
    /// The reason of the latest.
    pub reason: FailureReason,
    /// Their number.
    pub count: u32,
    /// The Unix time of the first, in milliseconds.
    pub first_at: i64,
    /// The time of the latest.
    pub last_at: i64,
}

/// What a work queue does with a message that has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum FailedState {
    /// The queue tries the message again.
    Failing,
    /// The queue keeps the message for the operator, and its lane has gone on.
    Parked,
}

/// What the operator does with a failed message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum FailedAction {
    /// Ends the wait of a failing message, or gives a parked one another attempt.
    Retry,
    /// Discards the message.
    Delete,
}

/// A failing or parked message.
pub struct FailedMessage {
    /// Its number in the queue. A restore changes it.
    pub id: u64,
    /// The userid of its sender, if that is known.
    pub sender: Option<String>,
    /// Its failures.
    pub failure: WorkFailure,
    /// The message.
    pub message: QueuedMessage,
}

/// Some of the failing or of the parked messages of a work queue, oldest first.
pub struct FailedPage {
    /// The number of all of them.
    pub total: usize,
    /// The selected ones.
    pub messages: Vec<FailedMessage>,
}

/// The messages of one sender in a work queue. Events and the backend's messages have a lane for each topic.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WorkLane {
    /// A hash of the userid or the topic.
    pub id: u64,
    /// The userid, if that is known.
    pub sender: Option<String>,
    /// The topic of its first message, unless the sender is known.
    pub topic: Option<String>,
    /// The messages that wait or are in flight. The parked ones have left the lane.
    pub messages: usize,
    /// The Unix time at which its wait ends, in milliseconds. `None` if it does not wait.
    pub retry_at: Option<i64>,
}

/// Names one lane of a work queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LaneChoice {
    /// By its [`WorkLane::id`].
    Id(u64),
    /// By the userid of its sender.
    Sender(String),
}

impl WorkLane {
    /// An id as the API shows it.
    pub fn name(id: u64) -> String {
        format!("{id:016x}")
    }
}

impl Default for WorkSettings {
    fn default() -> Self {
        Self { is_ordered: true, ack_wait_secs: 60, park_after_secs: 3600, fixed_window: None }
    }
}

impl FailureReason {
    /// Its name in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::FailureCode(_) => "failure_code",
            Self::TooLarge => "too_large",
            Self::Disconnected => "disconnected",
            Self::Timeout => "timeout",
            Self::HttpStatus(_) => "http_status",
            Self::NoResponse => "no_response",
        }
    }
}

impl fmt::Display for FailureReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::FailureCode(code) => write!(f, "the worker responded with 0x{code:02X}"),
            Self::TooLarge => f.write_str("it exceeds the worker's Maximum Packet Size"),
            Self::Disconnected => f.write_str("the worker's connection ended"),
            Self::Timeout => f.write_str("the worker did not acknowledge it in time"),
            Self::HttpStatus(status @ 200..=299) => {
                write!(f, "the backend responded with {status}, but did not list it as done")
            }
            Self::HttpStatus(status) => write!(f, "the backend responded with {status}"),
            Self::NoResponse => f.write_str("the request ended without a response"),
        }
    }
}

impl FailedState {
    /// Its name in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Failing => "failing",
            Self::Parked => "parked",
        }
    }
}
