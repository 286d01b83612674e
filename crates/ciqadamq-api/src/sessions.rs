//! Sessions, their diagnosis and their traces.

use std::collections::BTreeMap;

use ciqadamq_core::SessionDetails;
use salvo::oapi::ToSchema;
use serde::{Deserialize, Serialize};

use crate::{Permitted, StuckDevice};

/// One session, online or waiting for its client.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = SessionView))]
pub struct SessionView {
    /// client id
    pub clientid: String,
    /// login name
    pub username: String,
    /// the person; null when the login was not made by the user directory
    #[salvo(schema(required))]
    pub userid: Option<String>,
    /// node that holds it
    pub node: u64,
    /// a network connection is open
    pub online: bool,
    /// the peer's `address:port`
    #[salvo(schema(required))]
    pub address: Option<String>,
    /// 3 (MQTT 3.1), 4 (3.1.1), 5, or 91 (AMQP 0-9-1)
    pub protocol: u8,
    /// Unix time in milliseconds
    pub connected_at: i64,
    /// Unix time in milliseconds, for an offline session
    #[salvo(schema(required))]
    pub disconnected_at: Option<i64>,
    /// number of subscriptions
    pub subscriptions: usize,
    /// messages waiting
    pub queued: usize,
    /// messages sent and not acknowledged
    pub inflight: usize,
    /// the Keep Alive of the latest CONNECT; 0 means none
    #[salvo(schema(required))]
    pub keep_alive_secs: Option<u16>,
    /// how long the session outlives its connection; 0 for a clean session
    #[salvo(schema(required))]
    pub session_expiry_secs: Option<u32>,
    /// Unix time in milliseconds at which an offline session ends
    #[salvo(schema(required))]
    pub expires_at: Option<i64>,
}

/// Sessions.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = SessionList))]
pub struct SessionList {
    /// sorted by client id
    pub sessions: Vec<SessionView>,
    /// give this as `after` for the rest; only if there is more
    #[serde(skip_serializing_if = "Option::is_none")]
    #[salvo(schema(value_type = String, required = false))]
    pub next: Option<String>,
}

/// A client id's session and recent problems.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = Diagnosis))]
pub struct Diagnosis {
    pub clientid: String,
    /// null if the session has ended or the client never logged in
    #[salvo(schema(required))]
    pub session: Option<SessionView>,
    /// at most 1,000 subscriptions
    pub filters: Vec<Subscription>,
    /// undelivered messages by reason: `queue_full`, `expired`, `too_large`, `session_expired`, `session_ended`
    pub dropped: BTreeMap<String, u64>,
    /// the last 10 different refusals, newest first
    pub denials: Vec<Denial>,
    /// what the user of the session or of the last connection may do; null if it is not a built-in user
    #[salvo(schema(required))]
    pub permitted: Option<Permitted>,
    #[salvo(schema(required))]
    pub last_disconnect: Option<Disconnect>,
    /// null unless the client keeps failing in the same way
    #[salvo(schema(required))]
    pub stuck: Option<StuckDevice>,
    /// nodes whose records are missing from this response
    pub unreachable_nodes: Vec<u64>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = Subscription))]
pub struct Subscription {
    /// the Topic Filter, with its `$share` prefix if it has one
    pub filter: String,
    /// the granted QoS
    pub qos: u8,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = Denial))]
pub struct Denial {
    /// Unix time of the latest refusal, in milliseconds
    pub at: i64,
    /// `connect`, `subscribe` or `publish`
    pub action: String,
    /// the first 128 bytes of the user name, filter or topic
    pub subject: String,
    pub reason: String,
    /// how often it was refused
    pub count: u64,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = Disconnect))]
pub struct Disconnect {
    /// Unix time in milliseconds
    pub at: i64,
    /// a stable word: `client_disconnect`, `connection_closed`, `network_error`, `keep_alive_timeout`, `too_slow`,
    /// `taken_over`, `kicked`, `revoked`, `not_authorized`, `publish_refused`, `protocol_error`, `quota_exceeded`,
    /// `low_memory`, `shutdown`, `server_error` or `unknown`
    pub code: String,
    /// the same for people
    pub reason: String,
}

/// One line of a trace.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = TraceLine))]
pub struct TraceLine {
    /// Unix time in milliseconds
    pub at: i64,
    pub node: u64,
    /// null in lines about the trace itself
    #[salvo(schema(required))]
    pub clientid: Option<String>,
    /// `in`, `out`, `allowed`, `denied`, `dropped`, `closed`; about the trace itself: `started`, `warning`, `ended`
    pub kind: String,
    /// a description for people, whose wording may change
    pub detail: String,
}

impl From<SessionDetails> for SessionView {
    fn from(SessionDetails { info: s, keep_alive_secs, session_expiry_secs, expires_at, .. }: SessionDetails) -> Self {
        Self {
            clientid: s.clientid,
            username: s.username,
            userid: s.userid,
            node: s.node,
            online: s.online,
            address: s.address,
            protocol: s.protocol,
            connected_at: s.connected_at,
            disconnected_at: s.disconnected_at,
            subscriptions: s.subscriptions,
            queued: s.queued,
            inflight: s.inflight,
            keep_alive_secs,
            session_expiry_secs,
            expires_at,
        }
    }
}

impl From<ciqadamq_core::Denial> for Denial {
    fn from(ciqadamq_core::Denial { at, action, subject, reason, count }: ciqadamq_core::Denial) -> Self {
        Self { at, action, subject, reason, count }
    }
}
