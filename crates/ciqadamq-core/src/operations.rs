//! What an operator asks of a running cluster: diagnosis, traces, statistics, publishing and Retained Messages.
//!
//! All times are Unix milliseconds.

use std::collections::BTreeMap;

use async_trait::async_trait;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::{
    FailedLogins, Inspection, NodeId, Page, PublishRequest, PublishResult, QueuePage, QueueQuery, SessionDetails,
    SessionQuery, SharedGroup, Timeline, UserPresence,
};

/// Operations on the whole cluster, from any node. The trait lets the REST API be built and tested without the broker.
#[async_trait]
pub trait Operations: Send + Sync {
    /// Starts or renews a trace, and takes its events. A trace ends a few seconds after the last call.
    async fn poll_trace(&self, trace: &Trace) -> Result<TraceBatch, OperationError>;

    /// Current totals.
    async fn statistics(&self) -> Statistics;

    /// Publishes in order, without the ACL.
    ///
    /// If one message is invalid, none is published. The caller must not be cancelled.
    async fn publish(&self, requests: Vec<PublishRequest>) -> Result<Vec<PublishResult>, OperationError>;

    /// The user names whose logins this node trusts as the backend's. They need not be in the user directory.
    fn trusted_names(&self) -> Vec<String>;

    /// The Retained Message of a topic.
    async fn read_retained(&self, topic: &str) -> Result<Option<ApplicationMessage>, OperationError>;

    /// Deletes a Retained Message without telling subscribers, and returns whether there was one.
    async fn delete_retained(&self, topic: &str) -> Result<bool, OperationError>;

    /// The session of a Client Identifier, and what the nodes remember of its connections.
    async fn inspect(&self, client_id: &str) -> Inspection;

    /// A page of sessions, sorted by Client Identifier, and optionally only those that are online or offline.
    async fn search_sessions(&self, query: &SessionQuery, online: Option<bool>) -> Page<SessionDetails>;

    /// A page of the Retained Messages that match a valid filter and sort after a topic, in topic order.
    async fn search_retained(
        &self,
        filter: &str,
        after: &str,
        limit: usize,
    ) -> Result<Page<RetainedInfo>, OperationError>;

    /// The presence of each userid, in the same order. An unknown userid is offline.
    async fn presence(&self, userids: &[String]) -> Result<Vec<UserPresence>, OperationError>;

    /// The recent refused logins of a user name, which need not exist.
    async fn failed_logins(&self, username: &str) -> Result<FailedLogins, OperationError>;

    /// The devices that keep failing in the same way on any node, or only those of one userid.
    async fn stuck_devices(&self, userid: Option<&str>) -> Result<crate::StuckDevices, OperationError>;

    /// Messages that wait for a session. For an offline session they include the unacknowledged ones. `None` if there
    /// is no such session.
    async fn read_queue(&self, client_id: &str, query: QueueQuery) -> Result<Option<QueuePage>, OperationError>;

    /// Discards the messages that wait for a session, and returns their number. `None` if there is no such session.
    async fn purge_queue(&self, client_id: &str) -> Result<Option<usize>, OperationError>;

    /// A page of shared groups, sorted by filter and name. `after` is the [`Page::next`] of the previous page.
    async fn shared_groups(&self, after: Option<&str>, limit: usize) -> Result<Page<SharedGroup>, OperationError>;

    /// Messages that wait in the group with this Share Name and filter. `None` if there is no such group.
    async fn read_group(
        &self,
        name: &str,
        filter: &str,
        query: QueueQuery,
    ) -> Result<Option<QueuePage>, OperationError>;

    /// Discards the messages that wait in a group, and returns their number. `None` if there is no such group.
    async fn purge_group(&self, name: &str, filter: &str) -> Result<Option<usize>, OperationError>;

    /// Creates a declared group, adopts an undeclared one with its messages, or replaces a declaration.
    async fn declare_group(
        &self,
        name: &str,
        filter: &str,
        declaration: crate::GroupDeclaration,
    ) -> Result<crate::DeclareOutcome, OperationError>;

    /// Like [`Self::declare_group`], which keeps the settings of a work queue, with new ones. `None` makes it a plain group.
    async fn declare_work_queue(
        &self,
        name: &str,
        filter: &str,
        declaration: crate::GroupDeclaration,
        settings: Option<crate::WorkSettings>,
    ) -> Result<crate::DeclareOutcome, OperationError>;

    /// Reads the failing or the parked messages of a work queue. `None` if there is no such work queue.
    async fn read_failed(
        &self,
        name: &str,
        filter: &str,
        state: crate::FailedState,
        query: QueueQuery,
    ) -> Result<Option<crate::FailedPage>, OperationError>;

    /// Retries or deletes the message with this id, or all in this state, and returns their number. `None` if there is no such
    /// work queue.
    async fn handle_failed(
        &self,
        name: &str,
        filter: &str,
        state: crate::FailedState,
        id: Option<u64>,
        action: crate::FailedAction,
    ) -> Result<Option<usize>, OperationError>;

    /// Reads one lane of a work queue, or else those after `after` that a failure delays. `None` if there is no such work queue.
    async fn read_lanes(
        &self,
        name: &str,
        filter: &str,
        only: Option<&crate::LaneChoice>,
        after: Option<u64>,
        limit: usize,
    ) -> Result<Option<Page<crate::WorkLane>>, OperationError>;

    /// Ends the wait of one lane or of all, and returns how many were waiting. `None` if there is no such work queue.
    async fn resume_lanes(
        &self,
        name: &str,
        filter: &str,
        only: Option<&crate::LaneChoice>,
    ) -> Result<Option<usize>, OperationError>;

    /// Deletes the messages of a lane in any state, and returns their number. `None` if there is no such work queue.
    async fn empty_lane(
        &self,
        name: &str,
        filter: &str,
        lane: &crate::LaneChoice,
    ) -> Result<Option<usize>, OperationError>;

    /// Ends a group and its members' subscriptions, and returns the number of discarded messages. `None` if there is no
    /// such group.
    async fn delete_group(&self, name: &str, filter: &str) -> Result<Option<usize>, OperationError>;

    /// Up to `limit` undeclared groups that would end with the sessions of a built-in user. With `keep_sessions`, only
    /// the user's clean sessions end.
    async fn groups_ending_with(
        &self,
        username: &str,
        keep_sessions: bool,
        limit: usize,
    ) -> Result<Vec<SharedGroup>, OperationError>;

    /// Whether a persistent session of this built-in user holds what users have sent to the backend.
    async fn has_input_queue(&self, username: &str) -> Result<bool, OperationError>;

    /// The members of a group, and the ways in which it can lose messages. `None` if there is no such group.
    async fn group_details(&self, name: &str, filter: &str) -> Result<Option<crate::QueueDetails>, OperationError>;

    /// Like [`Self::group_details`], for a named queue.
    async fn named_queue_details(&self, name: &str) -> Result<Option<crate::QueueDetails>, OperationError>;

    /// Messages that wait in a named queue. `None` if there is no such queue.
    async fn read_named_queue(&self, name: &str, query: QueueQuery) -> Result<Option<QueuePage>, OperationError>;

    /// The queues that are not served, the limits that are nearly reached, and the recent refusals of all nodes.
    async fn problems(&self) -> Result<crate::Problems, OperationError>;

    /// The use of the store, with up to `limit` of the largest queues, the oldest queues and the largest accounts.
    async fn store_status(&self, limit: usize) -> Result<crate::StoreStatus, OperationError>;

    /// What one userid holds in the store.
    async fn store_account(&self, userid: &str) -> Result<crate::StoreAccount, OperationError>;

    /// A page of delayed messages.
    async fn list_delayed(&self, query: &crate::DelayedQuery) -> Result<Page<crate::DelayedMessage>, OperationError>;

    /// Discards a delayed message, and returns whether it was still waiting.
    async fn cancel_delayed(&self, id: crate::DelayedId) -> Result<bool, OperationError>;

    /// The named queues.
    fn queues(&self) -> &dyn crate::Queues;

    /// Logouts, bans and erasures.
    fn userids(&self) -> &dyn crate::Userids;

    /// The statistics of the last hour, as far as they are later than `since`.
    async fn timeline(&self, since: i64) -> Result<Timeline, OperationError>;
}

/// Why an operation failed.
#[derive(Debug, Clone, Error)]
pub enum OperationError {
    /// A message is invalid, and none was published.
    #[error("{reason}")]
    Invalid {
        /// Its position, from 0.
        index: usize,
        /// The field of [`ApplicationMessage`] that is wrong.
        field: &'static str,
        /// What is wrong.
        reason: String,
    },
    /// The operation may succeed later. A change may still take effect.
    #[error("{0}")]
    Unavailable(String),
}

/// A message without properties. It has no `Debug`, which keeps payloads out of logs.
pub struct ApplicationMessage {
    /// The Topic Name.
    pub topic: String,
    /// The payload.
    pub payload: Vec<u8>,
    /// 0, 1 or 2.
    pub qos: u8,
    /// The RETAIN flag.
    pub retain: bool,
}

/// A Retained Message without its payload.
#[derive(Debug)]
pub struct RetainedInfo {
    /// The Topic Name.
    pub topic: String,
    /// The publisher's QoS.
    pub qos: u8,
    /// The user against whose limit it counts.
    pub owner: Option<String>,
    /// `None` if it never expires, or if a plugin stores it.
    pub expires_at: Option<i64>,
}

/// Recent problems of a Client Identifier, across its sessions.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientHistory {
    /// Messages that did not reach it, by reason.
    pub dropped: BTreeMap<String, u64>,
    /// Newest first.
    pub denials: Vec<Denial>,
    /// The time and the reason of the last disconnect.
    pub last_disconnect: Option<(i64, String)>,
}

/// A refused request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Denial {
    /// When it was last refused.
    pub at: i64,
    /// `connect`, `subscribe` or `publish`.
    pub action: String,
    /// The start of the user name, Topic Filter or Topic Name.
    pub subject: String,
    /// Why it was refused.
    pub reason: String,
    /// How often it was refused.
    pub count: u64,
}

/// Selects the connections that match all given names.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Trace {
    /// A random number that tells traces apart.
    pub id: u64,
    /// The Client Identifier.
    pub client_id: Option<String>,
    /// The user name in CONNECT.
    pub username: Option<String>,
}

/// The events of a trace since the previous poll.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct TraceBatch {
    /// Oldest first.
    pub events: Vec<TraceEvent>,
    /// The number of events that did not fit the buffers.
    pub lost: u64,
    /// The nodes that do not take part.
    pub unreachable: Vec<NodeId>,
}

/// A packet or a decision. It never holds a password, a payload or a property.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct TraceEvent {
    /// The time, by the clock of the node that recorded the event.
    pub at: i64,
    /// The node that recorded it.
    pub node: NodeId,
    /// The start of the Client Identifier.
    pub client_id: String,
    /// `in`, `out`, `allowed`, `denied`, `dropped` or `closed`.
    pub kind: String,
    /// A description for people.
    pub detail: String,
}

/// Totals of the cluster.
#[derive(Debug)]
pub struct Statistics {
    /// Online and offline sessions.
    pub sessions: u64,
    /// Retained Messages.
    pub retained: u64,
    /// The nodes that responded.
    pub nodes: Vec<NodeStatistics>,
    /// The nodes that did not respond.
    pub unreachable: Vec<NodeId>,
}

/// Totals of one node. Messages are counted from its start.
#[derive(Debug, Serialize, Deserialize)]
pub struct NodeStatistics {
    /// The node.
    pub id: NodeId,
    /// Connected clients.
    pub connections: u64,
    /// Messages that passed the ACL.
    pub received: u64,
    /// PUBLISH packets sent to clients.
    pub sent: u64,
    /// Messages that left a session's queue unsent.
    pub dropped: u64,
}
