//! What an operator asks of a running cluster: diagnosis, traces, statistics, publishing and Retained Messages.
//!
//! All times are Unix milliseconds.

use std::collections::BTreeMap;

use async_trait::async_trait;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::{
    FailedLogins, Inspection, NodeId, Page, PublishRequest, PublishResult, QueuePage, QueueQuery, SessionDetails,
    SessionInfo, SessionQuery, SharedGroup, Timeline, UserPresence,
};

/// Operations on the whole cluster, from any node.
#[async_trait]
pub trait Operations: Send + Sync {
    /// The session of a Client Identifier, and what the nodes remember of its connections.
    async fn diagnose(&self, client_id: &str) -> Diagnosis;

    /// Starts or renews a trace, and takes its events. A trace ends a few seconds after the last call.
    async fn poll_trace(&self, trace: &Trace) -> Result<TraceBatch, OperationError>;

    /// Current totals.
    async fn statistics(&self) -> Statistics;

    /// Publishes in order, without the ACL, and returns for each message whether a subscription matched.
    ///
    /// If one message is invalid, none is published. The caller must not be cancelled.
    async fn publish(&self, messages: Vec<ApplicationMessage>) -> Result<Vec<bool>, OperationError>;

    /// [`Self::publish`] for messages that may have properties and a list of users.
    async fn publish_requests(&self, requests: Vec<PublishRequest>) -> Result<Vec<PublishResult>, OperationError> {
        if requests.iter().any(|request| request.list.is_some() || request.properties != Default::default()) {
            return Err(OperationError::Unavailable("this broker publishes no properties and no lists".into()));
        }
        if requests.iter().any(|request| request.idempotency_key.is_some()) {
            return Err(unsupported("idempotency keys"));
        }
        if requests.iter().any(|request| request.excludes_reserved_topics) {
            return Err(OperationError::Unavailable("this broker cannot exclude reserved topics".into()));
        }
        let matched = self.publish(requests.into_iter().map(|request| request.message).collect()).await?;
        Ok(matched.into_iter().map(|is_matched| PublishResult::new(is_matched, Vec::new())).collect())
    }

    /// The user names whose logins this node trusts as the backend's. They need not be in the user directory.
    fn trusted_names(&self) -> Vec<String> {
        Vec::new()
    }

    /// The Retained Messages that match a valid filter and sort after a topic, in topic order.
    async fn list_retained(&self, filter: &str, after: &str, limit: usize)
    -> Result<Vec<RetainedInfo>, OperationError>;

    /// The Retained Message of a topic.
    async fn read_retained(&self, topic: &str) -> Result<Option<ApplicationMessage>, OperationError>;

    /// Deletes a Retained Message without telling subscribers, and returns whether there was one.
    async fn delete_retained(&self, topic: &str) -> Result<bool, OperationError>;

    /// [`Self::diagnose`] with further details.
    async fn inspect(&self, client_id: &str) -> Inspection {
        let diagnosis = self.diagnose(client_id).await;
        let session = diagnosis.session.clone();
        let username = session.as_ref().map(|session| session.username.clone());
        Inspection { diagnosis, session: session.map(Into::into), disconnect_code: None, username, stuck: None }
    }

    /// A page of sessions, sorted by Client Identifier, and optionally only those that are online or offline.
    ///
    /// `None` if the implementation has only [`SessionControl::list`](crate::SessionControl::list).
    async fn search_sessions(&self, _query: &SessionQuery, _online: Option<bool>) -> Option<Page<SessionDetails>> {
        None
    }

    /// [`Self::list_retained`] as a page.
    async fn search_retained(
        &self,
        filter: &str,
        after: &str,
        limit: usize,
    ) -> Result<Page<RetainedInfo>, OperationError> {
        let mut items = self.list_retained(filter, after, limit.saturating_add(1)).await?;
        let has_more = items.len() > limit;
        items.truncate(limit);
        let next = items.last().filter(|_| has_more).map(|last| last.topic.clone());
        Ok(Page::new(items, next))
    }

    /// The presence of each userid, in the same order. An unknown userid is offline.
    async fn presence(&self, _userids: &[String]) -> Result<Vec<UserPresence>, OperationError> {
        Err(unsupported("presence"))
    }

    /// The recent refused logins of a user name, which need not exist.
    async fn failed_logins(&self, _username: &str) -> Result<FailedLogins, OperationError> {
        Err(unsupported("failed logins"))
    }

    /// The devices that keep failing in the same way on any node, or only those of one userid.
    async fn stuck_devices(&self, _userid: Option<&str>) -> Result<crate::StuckDevices, OperationError> {
        Err(unsupported("stuck devices"))
    }

    /// Messages that wait for a session. For an offline session they include the unacknowledged ones. `None` if there
    /// is no such session.
    async fn read_queue(&self, _client_id: &str, _query: QueueQuery) -> Result<Option<QueuePage>, OperationError> {
        Err(unsupported("queues"))
    }

    /// Discards the messages that wait for a session, and returns their number. `None` if there is no such session.
    async fn purge_queue(&self, _client_id: &str) -> Result<Option<usize>, OperationError> {
        Err(unsupported("queues"))
    }

    /// A page of shared groups, sorted by filter and name. `after` is the [`Page::next`] of the previous page.
    async fn shared_groups(&self, _after: Option<&str>, _limit: usize) -> Result<Page<SharedGroup>, OperationError> {
        Err(unsupported("shared groups"))
    }

    /// Messages that wait in the group with this Share Name and filter. `None` if there is no such group.
    async fn read_group(
        &self,
        _name: &str,
        _filter: &str,
        _query: QueueQuery,
    ) -> Result<Option<QueuePage>, OperationError> {
        Err(unsupported("shared groups"))
    }

    /// Discards the messages that wait in a group, and returns their number. `None` if there is no such group.
    async fn purge_group(&self, _name: &str, _filter: &str) -> Result<Option<usize>, OperationError> {
        Err(unsupported("shared groups"))
    }

    /// Creates a declared group, adopts an undeclared one with its messages, or replaces a declaration.
    async fn declare_group(
        &self,
        _name: &str,
        _filter: &str,
        _declaration: crate::GroupDeclaration,
    ) -> Result<crate::DeclareOutcome, OperationError> {
        Err(unsupported("declared groups"))
    }

    /// Like [`Self::declare_group`], which keeps the settings of a work queue, with new ones. `None` makes it a plain group.
    async fn declare_work_queue(
        &self,
        _name: &str,
        _filter: &str,
        _declaration: crate::GroupDeclaration,
        _settings: Option<crate::WorkSettings>,
    ) -> Result<crate::DeclareOutcome, OperationError> {
        Err(unsupported("work queues"))
    }

    /// Reads the failing or the parked messages of a work queue. `None` if there is no such work queue.
    async fn read_failed(
        &self,
        _name: &str,
        _filter: &str,
        _state: crate::FailedState,
        _query: QueueQuery,
    ) -> Result<Option<crate::FailedPage>, OperationError> {
        Err(unsupported("work queues"))
    }

    /// Retries or deletes the message with this id, or all in this state, and returns their number. `None` if there is no such
    /// work queue.
    async fn handle_failed(
        &self,
        _name: &str,
        _filter: &str,
        _state: crate::FailedState,
        _id: Option<u64>,
        _action: crate::FailedAction,
    ) -> Result<Option<usize>, OperationError> {
        Err(unsupported("work queues"))
    }

    /// Reads one lane of a work queue, or else those after `after` that a failure delays. `None` if there is no such work queue.
    async fn read_lanes(
        &self,
        _name: &str,
        _filter: &str,
        _only: Option<&crate::LaneChoice>,
        _after: Option<u64>,
        _limit: usize,
    ) -> Result<Option<Page<crate::WorkLane>>, OperationError> {
        Err(unsupported("lanes"))
    }

    /// Ends the wait of one lane or of all, and returns how many were waiting. `None` if there is no such work queue.
    async fn resume_lanes(
        &self,
        _name: &str,
        _filter: &str,
        _only: Option<&crate::LaneChoice>,
    ) -> Result<Option<usize>, OperationError> {
        Err(unsupported("lanes"))
    }

    /// Deletes the messages of a lane in any state, and returns their number. `None` if there is no such work queue.
    async fn empty_lane(
        &self,
        _name: &str,
        _filter: &str,
        _lane: &crate::LaneChoice,
    ) -> Result<Option<usize>, OperationError> {
        Err(unsupported("lanes"))
    }

    /// Ends a group and its members' subscriptions, and returns the number of discarded messages. `None` if there is no
    /// such group.
    async fn delete_group(&self, _name: &str, _filter: &str) -> Result<Option<usize>, OperationError> {
        Err(unsupported("declared groups"))
    }

    /// Up to `limit` undeclared groups that would end with the sessions of a built-in user. With `keep_sessions`, only
    /// the user's clean sessions end.
    async fn groups_ending_with(
        &self,
        _username: &str,
        _keep_sessions: bool,
        _limit: usize,
    ) -> Result<Vec<SharedGroup>, OperationError> {
        Err(unsupported("shared groups"))
    }

    /// The members of a group, and the ways in which it can lose messages. `None` if there is no such group.
    async fn group_details(&self, _name: &str, _filter: &str) -> Result<Option<crate::QueueDetails>, OperationError> {
        Err(unsupported("shared groups"))
    }

    /// Like [`Self::group_details`], for a named queue.
    async fn named_queue_details(&self, _name: &str) -> Result<Option<crate::QueueDetails>, OperationError> {
        Err(unsupported("the details of queues"))
    }

    /// Messages that wait in a named queue. `None` if there is no such queue.
    async fn read_named_queue(&self, _name: &str, _query: QueueQuery) -> Result<Option<QueuePage>, OperationError> {
        Err(unsupported("the messages of queues"))
    }

    /// The queues that are not served, the limits that are nearly reached, and the recent refusals of all nodes.
    async fn problems(&self) -> Result<crate::Problems, OperationError> {
        Ok(crate::Problems::default())
    }

    /// The use of the store, with up to `limit` of the largest queues, the oldest queues and the largest accounts.
    async fn store_status(&self, _limit: usize) -> Result<crate::StoreStatus, OperationError> {
        Err(unsupported("its store"))
    }

    /// What one userid holds in the store.
    async fn store_account(&self, _userid: &str) -> Result<crate::StoreAccount, OperationError> {
        Err(unsupported("accounts"))
    }

    /// A page of delayed messages.
    async fn list_delayed(&self, _query: &crate::DelayedQuery) -> Result<Page<crate::DelayedMessage>, OperationError> {
        Err(unsupported("delayed messages"))
    }

    /// Discards a delayed message, and returns whether it was still waiting.
    async fn cancel_delayed(&self, _id: crate::DelayedId) -> Result<bool, OperationError> {
        Err(unsupported("delayed messages"))
    }

    /// The named queues, if the implementation has them.
    fn queues(&self) -> Option<&dyn crate::Queues> {
        None
    }

    /// Logouts, bans and erasures, if the implementation has them.
    fn userids(&self) -> Option<&dyn crate::Userids> {
        None
    }

    /// The statistics of the last hour, as far as they are later than `since`.
    async fn timeline(&self, _since: i64) -> Result<Timeline, OperationError> {
        Err(unsupported("past statistics"))
    }
}

fn unsupported(subject: &str) -> OperationError {
    OperationError::Unavailable(format!("this broker does not report {subject}"))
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

/// Everything that is known about a Client Identifier.
#[derive(Debug, Default)]
pub struct Diagnosis {
    /// `None` if the session has ended or never began.
    pub session: Option<SessionInfo>,
    /// The granted QoS of each Topic Filter.
    pub filters: BTreeMap<String, u8>,
    /// The merged records of the nodes.
    pub history: ClientHistory,
    /// The nodes whose records are missing.
    pub unreachable: Vec<NodeId>,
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
