//! Which users are online.

use std::collections::BTreeMap;

use salvo::oapi::ToSchema;
use serde::{Deserialize, Serialize};

#[derive(Serialize, ToSchema)]
#[salvo(schema(name = PresenceQuery))]
pub struct PresenceQuery {
    /// up to 1,000
    #[salvo(schema(max_items = 1000))]
    pub userids: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = Presence))]
pub struct Presence {
    /// agrees with the presence events, so it stays true during `presence.grace_secs`
    pub online: bool,
    /// open connections on all nodes
    pub devices: u32,
    /// when the last device left, in Unix milliseconds; null while one is connected, and if none was seen in 90 days
    #[salvo(schema(required))]
    pub last_seen: Option<i64>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = PresenceList))]
pub struct PresenceList {
    /// by userid
    pub presence: BTreeMap<String, Presence>,
}
