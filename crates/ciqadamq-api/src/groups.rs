//! The groups of shared subscriptions.

use std::num::NonZeroU32;

use ciqadamq_core::SharedGroup;
use salvo::oapi::ToSchema;
use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = Group))]
pub struct Group {
    /// the Share Name
    pub name: String,
    /// the Topic Filter, without `$share/NAME/`
    pub filter: String,
    /// subscribed sessions
    pub members: usize,
    /// members that are connected
    pub online: usize,
    /// messages that no member has taken yet; for an HTTP group, all that its backend has not acknowledged
    pub backlog: usize,
    /// whether it is undeclared, and outlasts its members because it has got a user's message for the backend
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub input_queue: bool,
    /// only for a declared group
    #[serde(skip_serializing_if = "Option::is_none")]
    #[salvo(schema(value_type = GroupDeclaration, required = false))]
    pub declaration: Option<GroupDeclaration>,
    /// only for a work queue
    #[serde(skip_serializing_if = "Option::is_none")]
    #[salvo(schema(value_type = crate::WorkQueue, required = false))]
    pub work: Option<crate::WorkQueue>,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = GroupDeclaration))]
pub struct GroupDeclaration {
    /// the group drops its oldest waiting messages beyond this number; null for no limit
    #[salvo(schema(required))]
    pub messages_max: Option<u64>,
    /// the group drops a message that has waited this long; null for no limit
    #[salvo(schema(required))]
    pub age_max_secs: Option<u32>,
    /// false for a Kafka entry without `durable`, whose messages expire and which can be abandoned
    pub durable: bool,
    /// true for a removed Kafka entry, whose group takes no more messages and ends when it is empty
    pub closed: bool,
}

/// The limits of a declared group. One that is left out does not apply, even if an earlier declaration had it.
#[derive(Debug, Clone, Copy, Default, Serialize, ToSchema)]
#[salvo(schema(name = DeclareGroup))]
pub struct DeclareGroup {
    /// drop the oldest waiting messages beyond this number
    #[serde(skip_serializing_if = "Option::is_none")]
    #[salvo(schema(value_type = u32, minimum = 1, required = false))]
    pub messages_max: Option<NonZeroU32>,
    /// drop a message that has waited this many seconds
    #[serde(skip_serializing_if = "Option::is_none")]
    #[salvo(schema(value_type = u32, minimum = 1, required = false))]
    pub age_max_secs: Option<NonZeroU32>,
    /// unlike a limit, this stays as it is if it is left out
    #[serde(skip_serializing_if = "Option::is_none")]
    #[salvo(schema(value_type = crate::DeclareWork, required = false))]
    pub work: Option<crate::DeclareWork>,
}

/// A new declaration, and what it does to the messages that waited just before it.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = DeclaredGroup))]
pub struct DeclaredGroup {
    /// the group drops its oldest waiting messages beyond this number; null for no limit
    #[salvo(schema(required))]
    pub messages_max: Option<u64>,
    /// the group drops a message that has waited this long; null for no limit
    #[salvo(schema(required))]
    pub age_max_secs: Option<u32>,
    /// always true
    pub durable: bool,
    /// always false
    pub closed: bool,
    /// the waiting messages that `messages_max` has deleted
    pub discarded: usize,
    /// the other waiting messages if `age_max_secs` is new or shorter; it deletes those that no member takes in that time
    pub expiring: usize,
    /// only for a work queue
    #[serde(skip_serializing_if = "Option::is_none")]
    #[salvo(schema(value_type = crate::WorkQueue, required = false))]
    pub work: Option<crate::WorkQueue>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = GroupList))]
pub struct GroupList {
    /// sorted by filter, then by name
    pub groups: Vec<Group>,
    /// the value of `after` for the next page, if there is one
    #[serde(skip_serializing_if = "Option::is_none")]
    #[salvo(schema(value_type = String, required = false))]
    pub next: Option<String>,
}

impl DeclareGroup {
    /// Whether it has a limit, without which it deletes no message.
    pub fn has_limit(&self) -> bool {
        self.messages_max.is_some() || self.age_max_secs.is_some()
    }

    /// The result for a group with this many waiting messages and this `earlier` declaration.
    pub fn applied_to(&self, waiting: usize, earlier: Option<GroupDeclaration>) -> DeclaredGroup {
        let discarded = self.messages_max.map_or(0, |max| waiting.saturating_sub(max.get() as usize));
        let age_max_secs = self.age_max_secs.map(NonZeroU32::get);
        let earlier_secs = earlier.and_then(|earlier| earlier.age_max_secs);
        let is_shorter = age_max_secs.is_some_and(|secs| earlier_secs.is_none_or(|earlier_secs| secs < earlier_secs));
        DeclaredGroup {
            messages_max: self.messages_max.map(|max| max.get().into()),
            age_max_secs,
            durable: true,
            closed: false,
            discarded,
            expiring: if is_shorter { waiting - discarded } else { 0 },
            work: None,
        }
    }
}

impl From<SharedGroup> for Group {
    fn from(
        SharedGroup { name, filter, members, online, backlog, is_input_queue, declaration, work }: SharedGroup,
    ) -> Self {
        Self {
            name,
            filter,
            members,
            online,
            backlog,
            input_queue: is_input_queue,
            declaration: declaration.map(Into::into),
            work: work.map(Into::into),
        }
    }
}

impl From<ciqadamq_core::GroupDeclaration> for GroupDeclaration {
    fn from(declaration: ciqadamq_core::GroupDeclaration) -> Self {
        Self {
            messages_max: declaration.messages_max.map(Into::into),
            age_max_secs: declaration.age_max_secs.map(Into::into),
            durable: declaration.is_durable,
            closed: declaration.is_closed,
        }
    }
}

impl From<DeclareGroup> for ciqadamq_core::GroupDeclaration {
    fn from(request: DeclareGroup) -> Self {
        Self {
            messages_max: request.messages_max.map(Into::into),
            age_max_secs: request.age_max_secs,
            ..Self::default()
        }
    }
}
