//! Declared groups of Shared Subscriptions.

use std::num::{NonZeroU32, NonZeroU64};

use serde::{Deserialize, Serialize};

/// The settings of a group that exists without members, and that only trusted logins can join.
///
/// The default is a durable group without limits of its own. The order of the fields is part of the stored format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupDeclaration {
    /// The group drops its oldest waiting messages beyond this number. The senders' quota then does not apply in it.
    pub messages_max: Option<NonZeroU64>,
    /// The group drops a message that has waited this long.
    pub age_max_secs: Option<NonZeroU32>,
    /// Whether the group ignores the broker's message expiry, and is never abandoned.
    pub is_durable: bool,
    /// A closed group takes no more messages. It ends when it is empty and none of its members is connected.
    pub is_closed: bool,
}

/// The result of [`Operations::declare_group`](crate::Operations::declare_group).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DeclareOutcome {
    /// The group is new, or was undeclared.
    Declared,
    /// The group was declared already, and has the new declaration.
    Replaced,
    /// Nothing has changed, because a member is not trusted. This is its Client Identifier, unless it has left since.
    UntrustedMember(Option<String>),
}

impl Default for GroupDeclaration {
    fn default() -> Self {
        Self { messages_max: None, age_max_secs: None, is_durable: true, is_closed: false }
    }
}
