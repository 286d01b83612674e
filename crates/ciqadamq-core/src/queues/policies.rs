//! RabbitMQ's policies, which give arguments to the queues and exchanges whose names match a pattern.
//!
//! The order of fields and variants is part of the formats of the session log and of backups.

use std::collections::BTreeMap;

use async_trait::async_trait;
use serde::{Deserialize, Serialize};

use crate::{ExchangeName, QueueError};

/// The most policies in a cluster. Each new queue is compared with all of them.
pub const POLICIES_MAX: usize = 1000;

/// Lists and changes policies for an administrator. Lists come from this node's replica.
#[async_trait]
pub trait QueuePolicies: Send + Sync {
    /// All policies, in the order of their names.
    fn list_policies(&self) -> Vec<(PolicyName, QueuePolicy)>;

    /// One policy.
    fn policy(&self, name: &PolicyName) -> Option<QueuePolicy>;

    /// The name of the policy that applies to an exchange.
    fn policy_of_exchange(&self, name: &ExchangeName) -> Option<Box<str>>;

    /// Sets or deletes a policy, and returns whether it existed. The change is then durable, and the cluster begins to
    /// apply it to the queues. Needs cluster version 5.
    async fn change_policy(&self, name: PolicyName, policy: Option<QueuePolicy>) -> Result<bool, QueueError>;

    /// Waits until the changes so far are in effect on every node.
    ///
    /// Each change makes the cluster compare every queue with every policy again. A caller with many changes therefore
    /// waits once, after the last.
    async fn await_policies(&self) -> Result<(), QueueError>;
}

/// Identifies a policy.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PolicyName {
    /// An operator policy applies in addition to an ordinary one, and limits it.
    pub is_operator: bool,
    /// Unique within its kind.
    pub name: Box<str>,
}

/// A policy for queues or exchanges.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueuePolicy {
    /// A [`crate::Pattern`] for the names of the queues or exchanges.
    pub pattern: Box<str>,
    /// `apply-to`
    pub scope: PolicyScope,
    /// Of the matching policies of one kind, only the one with the highest priority applies.
    pub priority: i64,
    /// What it sets.
    pub definition: PolicyDefinition,
}

/// Values by RabbitMQ's keys, such as `max-length`.
pub type PolicyDefinition = BTreeMap<Box<str>, PolicyValue>;

/// What a policy can apply to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum PolicyScope {
    /// Queues and exchanges.
    All,
    /// Exchanges.
    Exchanges,
    /// Queues of any type.
    Queues,
    /// Classic queues.
    ClassicQueues,
    /// Quorum queues.
    QuorumQueues,
    /// Nothing, because this broker has no streams.
    Streams,
}

/// A value in a [`PolicyDefinition`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PolicyValue {
    /// An integer.
    Number(i64),
    /// A string.
    Text(Box<str>),
    /// The name of an exchange.
    Exchange(ExchangeName),
}

/// The policies that apply to one queue.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AppliedPolicies {
    /// The name of the ordinary policy.
    pub policy: Option<Box<str>>,
    /// The name of the operator policy.
    pub operator_policy: Option<Box<str>>,
    /// The combined definition of both policies.
    pub definition: PolicyDefinition,
}
