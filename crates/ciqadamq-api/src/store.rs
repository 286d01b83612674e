//! The use of the session store, and the delayed messages in it.

use ciqadamq_core::StoreStatus;
use salvo::oapi::ToSchema;
use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = Store))]
pub struct Store {
    /// stored messages, each counted once
    pub messages: u64,
    /// `mqtt.msg_max_msgs`; 0 = no limit
    pub messages_max: u64,
    pub bytes: u64,
    /// `mqtt.msg_max_bytes`; 0 = no limit
    pub bytes_max: u64,
    /// the memory that messages, sessions and idempotency keys are charged; absent before 2.9.0, as are the next two fields
    #[serde(default)]
    pub memory_bytes: u64,
    /// the limit on `memory_bytes`; 0 = no limit
    #[serde(default)]
    pub memory_bytes_max: u64,
    /// whether the leader has derived that limit, because `mqtt.msg_max_memory_bytes` is not set
    #[serde(default)]
    pub memory_limit_derived: bool,
    /// `mqtt.store_overflow`
    pub overflow: String,
    /// messages that the full store has dropped
    pub evicted: u64,
    /// delayed messages
    pub delayed: u64,
    /// largest first
    pub largest: Vec<StoredQueue>,
    /// the queues that have waited longest, oldest first
    pub oldest: Vec<StoredQueue>,
    /// the users who hold most, the one that is nearest to a limit first; with `userid`, only that user
    pub accounts: Vec<StoreAccount>,
    /// the limit on an account's `memory_bytes`; 0 = no limit
    pub account_bytes_max: u64,
    /// the limit on its `input_messages`; 0 = no limit
    pub input_messages_max: u64,
    /// the limit on its `input_bytes`; 0 = no limit
    pub input_bytes_max: u64,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = StoredQueue))]
pub struct StoredQueue {
    /// `session`, `group`, `queue` (AMQP) or `stream`
    pub kind: String,
    /// the client id, the group's `NAME/FILTER`, the queue's name or the stream's filter
    pub name: String,
    /// null unless it is a session's
    #[salvo(schema(required))]
    pub username: Option<String>,
    pub messages: u64,
    pub bytes: u64,
    /// when its first message was published, as Unix time in milliseconds; null if that is not known
    #[salvo(schema(required))]
    pub oldest_at: Option<i64>,
    /// whether a client reads it now
    pub online: bool,
    /// whether it holds the backend's input, which a full store never drops
    pub backend: bool,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = StoreAccount))]
pub struct StoreAccount {
    pub userid: String,
    /// the memory of its subscriptions, queues, exchanges, bindings and dead letters, without clean sessions' own filters
    pub memory_bytes: u64,
    /// its messages that wait in the backend's queues
    pub input_messages: u64,
    pub input_bytes: u64,
    /// the messages that wait in its own sessions, groups and queues
    pub queued_messages: u64,
    pub queued_bytes: u64,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = DelayedMessage))]
pub struct DelayedMessage {
    pub id: String,
    /// the topic that it will be published to
    pub topic: String,
    /// Unix time in milliseconds
    pub due_at: i64,
    /// its size in the store
    pub bytes: u64,
    /// the user against whose limit it counts; null for superusers and plugins
    #[salvo(schema(required))]
    pub owner: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = DelayedList))]
pub struct DelayedList {
    /// in the order in which they are due
    pub delayed: Vec<DelayedMessage>,
    /// the value of `after` for the next page, if there is one
    #[serde(skip_serializing_if = "Option::is_none")]
    #[salvo(schema(value_type = String, required = false))]
    pub next: Option<String>,
}

impl From<StoreStatus> for Store {
    fn from(status: StoreStatus) -> Self {
        Self {
            messages: status.messages,
            messages_max: status.messages_max,
            bytes: status.bytes,
            bytes_max: status.bytes_max,
            memory_bytes: status.memory_bytes,
            memory_bytes_max: status.memory_bytes_max,
            memory_limit_derived: status.is_memory_limit_derived,
            overflow: if status.drops_oldest { "drop_oldest" } else { "refuse" }.into(),
            evicted: status.evicted,
            delayed: status.delayed,
            largest: status.largest.into_iter().map(Into::into).collect(),
            oldest: status.oldest.into_iter().map(Into::into).collect(),
            accounts: status.accounts.into_iter().map(Into::into).collect(),
            account_bytes_max: status.account_bytes_max,
            input_messages_max: status.input_messages_max,
            input_bytes_max: status.input_bytes_max,
        }
    }
}

impl From<ciqadamq_core::StoredQueue> for StoredQueue {
    fn from(queue: ciqadamq_core::StoredQueue) -> Self {
        let ciqadamq_core::StoredQueue {
            kind, name, username, messages, bytes, oldest_at, is_online, is_backend, ..
        } = queue;
        Self { kind: kind.into(), name, username, messages, bytes, oldest_at, online: is_online, backend: is_backend }
    }
}

impl From<ciqadamq_core::StoreAccount> for StoreAccount {
    fn from(account: ciqadamq_core::StoreAccount) -> Self {
        Self {
            userid: account.userid,
            memory_bytes: account.memory_bytes,
            input_messages: account.input_messages,
            input_bytes: account.input_bytes,
            queued_messages: account.queued_messages,
            queued_bytes: account.queued_bytes,
        }
    }
}

impl From<ciqadamq_core::DelayedMessage> for DelayedMessage {
    fn from(message: ciqadamq_core::DelayedMessage) -> Self {
        let ciqadamq_core::DelayedMessage { id, topic, bytes, owner, .. } = message;
        Self { id: id.to_string(), topic, due_at: id.due_at, bytes, owner }
    }
}
