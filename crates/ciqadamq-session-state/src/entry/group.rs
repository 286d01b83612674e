//! The changes to declared groups, which need cluster version 7. The order of the variants is part of the format.

use ciqadamq_core::{FailedAction, FailedState, GroupDeclaration, WorkSettings};
use serde::{Deserialize, Serialize};

/// A change to the group of a Shared Subscription.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum GroupChange {
    /// Creates the group, adopts it with its messages and members, or replaces its declaration.
    ///
    /// [`crate::Reply::Existed`] says whether it was declared before. [`crate::Refusal::UntrustedMember`] means that one of
    /// its members is not trusted.
    Declare(GroupDeclaration),
    /// Ends any group. Its members lose their subscriptions, and their connections are closed.
    ///
    /// [`crate::Reply::discarded_messages`] has the number of discarded messages, unless the group does not exist.
    Delete,
    /// [`Self::Declare`], which keeps the settings of a work queue, with new ones. `None` makes it a plain group. This and the
    /// following changes need version 8.
    DeclareWork(GroupDeclaration, Option<WorkSettings>),
    /// Retries or deletes those of these numbered messages that are in this state. [`crate::Reply::handled_messages`] counts them.
    HandleFailed(FailedState, FailedAction, Vec<u64>),
    /// Gives lanes to the messages of a [`crate::Adoption`]. A repeat does no harm.
    Adopt(Vec<crate::Origin>),
    /// Ends the waits of these lanes. [`crate::Reply::handled_messages`] counts those that were waiting. This and the following
    /// changes need version 9.
    ResumeLanes(Vec<u64>),
    /// Deletes those of these numbered messages that are from a lane, in any state, and ends its wait.
    /// [`crate::Reply::handled_messages`] counts them.
    EmptyLane(u64, Vec<u64>),
}
