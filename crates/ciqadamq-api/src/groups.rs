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
    /// messages that no member has taken yet
    pub backlog: usize,
    /// only for a declared group
    #[serde(skip_serializing_if = "Option::is_none")]
    #[salvo(schema(value_type = GroupDeclaration, required = false))]
    pub declaration: Option<GroupDeclaration>,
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
#[derive(Debug, Default, Serialize, ToSchema)]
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

impl From<SharedGroup> for Group {
    fn from(SharedGroup { name, filter, members, online, backlog, declaration, .. }: SharedGroup) -> Self {
        Self { name, filter, members, online, backlog, declaration: declaration.map(Into::into) }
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
        let mut declaration = Self::default();
        declaration.messages_max = request.messages_max.map(Into::into);
        declaration.age_max_secs = request.age_max_secs;
        declaration
    }
}
