//! The changes to declared groups, which need cluster version 7. The order of fields and variants is part of the format.

use std::num::{NonZeroU32, NonZeroU64};

use serde::{Deserialize, Serialize};

/// The settings of a group that exists without members, and that only trusted logins can join.
///
/// The default is a durable group without limits of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct GroupDeclaration {
    /// The group drops its oldest waiting messages beyond this number. The senders' quota then does not apply in it.
    pub messages_max: Option<NonZeroU64>,
    /// The group drops a message that has waited this long.
    pub age_max_secs: Option<NonZeroU32>,
    /// Whether the group ignores [`crate::Policy::message_expiry_secs`] and is never abandoned.
    pub is_durable: bool,
    /// A closed group takes no more messages. It ends when it is empty and none of its members is connected.
    pub is_closed: bool,
}

/// A change to the group of a Shared Subscription.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum GroupChange {
    /// Creates the group, adopts it with its messages and members, or replaces its declaration.
    ///
    /// [`crate::Reply::Existed`] says whether it was declared before. [`crate::Refusal::Conflict`] means that one of
    /// its members is not trusted.
    Declare(GroupDeclaration),
    /// Ends any group. Its members lose their subscriptions, and their connections are closed.
    ///
    /// [`crate::Reply::Published`] has the number of discarded messages, unless the group does not exist.
    Delete,
}

impl Default for GroupDeclaration {
    fn default() -> Self {
        Self { messages_max: None, age_max_secs: None, is_durable: true, is_closed: false }
    }
}

impl GroupDeclaration {
    /// [`Self::age_max_secs`] as an interval, in which `u32::MAX` means no limit.
    pub(crate) fn lifetime_secs(&self) -> u32 {
        self.age_max_secs.map_or(u32::MAX, NonZeroU32::get)
    }
}
