//! Work queues, their lanes, and their failing and parked messages.

use std::num::NonZeroU32;

use ciqadamq_core::{FailedPage, Page, QueueQuery, WorkLane, WorkStatus};
use salvo::oapi::ToSchema;
use serde::{Deserialize, Serialize};

use crate::QueuedMessage;

/// A setting that is left out gets its default.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = WorkSettings))]
pub struct WorkSettings {
    /// whether each sender has at most one message in flight; default true
    #[salvo(schema(required = false))]
    pub ordered: bool,
    /// a member is disconnected once one message has been its oldest for this long; default 60
    #[salvo(schema(minimum = 1, required = false))]
    pub ack_wait_secs: u32,
    /// a message is parked if it still fails this long after its first failure; default 3600
    #[salvo(schema(minimum = 1, required = false))]
    pub park_after_secs: u32,
}

/// The settings of a work queue. `true` stands for the defaults, and `false` makes it a plain group again.
#[derive(Debug, Clone, Copy, Serialize, ToSchema)]
#[serde(untagged)]
#[salvo(schema(name = DeclareWork))]
pub enum DeclareWork {
    Settings(WorkSettings),
    Switch(bool),
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = WorkQueue))]
pub struct WorkQueue {
    /// whether each sender has at most one message in flight
    pub ordered: bool,
    /// 4294967295 means no limit, as for an HTTP group, whose requests have a timeout of their own
    pub ack_wait_secs: u32,
    pub park_after_secs: u32,
    /// messages that have failed and will be tried again
    pub failing: usize,
    /// messages that wait for an operator; the backlog includes them
    pub parked: usize,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = FailedMessage))]
pub struct FailedMessage {
    /// its number in the queue; a restore changes it
    pub id: u64,
    /// the userid of its sender; null for an event, for the API, and if it is not known
    #[salvo(schema(required))]
    pub sender: Option<String>,
    /// of the latest failure: `failure_code`, `too_large`, `disconnected` or `timeout`
    pub reason: String,
    /// that reason in words
    pub detail: String,
    pub failures: u32,
    /// Unix time in milliseconds
    pub first_failed_at: i64,
    /// Unix time in milliseconds
    pub last_failed_at: i64,
    pub message: QueuedMessage,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = FailedMessageList))]
pub struct FailedMessageList {
    /// oldest first
    pub messages: Vec<FailedMessage>,
    /// the number of all messages in this state
    pub total: usize,
    /// the value of `after` for the next page, if there is one
    #[serde(skip_serializing_if = "Option::is_none")]
    #[salvo(schema(value_type = String, required = false))]
    pub next: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = Retried))]
pub struct Retried {
    /// the number of messages that get another attempt now
    pub retried: usize,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = Lane))]
pub struct Lane {
    pub id: String,
    /// the userid whose messages it has; null for the lane of a topic, and if it is not known
    #[salvo(schema(required))]
    pub sender: Option<String>,
    /// of its first message; null if the sender is known, or the lane is empty
    #[salvo(schema(required))]
    pub topic: Option<String>,
    /// those that wait or are in flight; the parked ones have left the lane
    pub messages: usize,
    /// the end of its wait, in Unix milliseconds; null if it does not wait now
    #[salvo(schema(required))]
    pub retry_at: Option<i64>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = LaneList))]
pub struct LaneList {
    /// sorted by id
    pub lanes: Vec<Lane>,
    /// the value of `after` for the next page, if there is one
    #[serde(skip_serializing_if = "Option::is_none")]
    #[salvo(schema(value_type = String, required = false))]
    pub next: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = Resumed))]
pub struct Resumed {
    /// the number of lanes whose wait has ended now
    pub resumed: usize,
}

impl DeclareWork {
    /// `None` for a plain group.
    pub fn settings(self) -> Option<ciqadamq_core::WorkSettings> {
        let mut settings = ciqadamq_core::WorkSettings::default();
        match self {
            Self::Switch(is_on) => is_on.then_some(settings),
            Self::Settings(WorkSettings { ordered, ack_wait_secs, park_after_secs }) => {
                settings.is_ordered = ordered;
                settings.ack_wait_secs = ack_wait_secs;
                settings.park_after_secs = park_after_secs;
                Some(settings)
            }
        }
    }
}

impl WorkSettings {
    /// Fills in the defaults.
    pub fn new(ordered: Option<bool>, ack_wait_secs: Option<NonZeroU32>, park_after_secs: Option<NonZeroU32>) -> Self {
        let default = ciqadamq_core::WorkSettings::default();
        Self {
            ordered: ordered.unwrap_or(default.is_ordered),
            ack_wait_secs: ack_wait_secs.map_or(default.ack_wait_secs, Into::into),
            park_after_secs: park_after_secs.map_or(default.park_after_secs, Into::into),
        }
    }
}

impl FailedMessageList {
    /// The response with the page that `wanted` has selected.
    pub fn new(FailedPage { total, messages }: FailedPage, wanted: QueueQuery) -> Self {
        let end = wanted.skip + messages.len();
        Self {
            messages: messages.into_iter().map(Into::into).collect(),
            total,
            next: (end < total).then(|| end.to_string()),
        }
    }
}

impl From<WorkStatus> for WorkQueue {
    fn from(WorkStatus { settings, failing, parked, .. }: WorkStatus) -> Self {
        let ciqadamq_core::WorkSettings { is_ordered, ack_wait_secs, park_after_secs, .. } = settings;
        Self { ordered: is_ordered, ack_wait_secs, park_after_secs, failing, parked }
    }
}

impl From<ciqadamq_core::FailedMessage> for FailedMessage {
    fn from(ciqadamq_core::FailedMessage { id, sender, failure, message }: ciqadamq_core::FailedMessage) -> Self {
        Self {
            id,
            sender,
            reason: failure.reason.as_str().into(),
            detail: failure.reason.to_string(),
            failures: failure.count,
            first_failed_at: failure.first_at,
            last_failed_at: failure.last_at,
            message: message.into(),
        }
    }
}

impl From<Page<WorkLane>> for LaneList {
    fn from(Page { items, next, .. }: Page<WorkLane>) -> Self {
        let describe = |WorkLane { id, sender, topic, messages, retry_at, .. }| Lane {
            id: WorkLane::name(id),
            sender,
            topic,
            messages,
            retry_at,
        };
        Self { lanes: items.into_iter().map(describe).collect(), next }
    }
}
