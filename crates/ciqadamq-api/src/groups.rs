//! The groups of shared subscriptions.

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
    fn from(SharedGroup { name, filter, members, online, backlog, .. }: SharedGroup) -> Self {
        Self { name, filter, members, online, backlog }
    }
}
