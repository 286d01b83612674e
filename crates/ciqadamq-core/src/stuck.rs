//! The devices that keep failing in the same way.

use serde::{Deserialize, Serialize};

use crate::NodeId;

/// The stuck devices of the cluster.
#[derive(Debug, Default)]
pub struct StuckDevices {
    /// The devices, sorted by userid and Client Identifier.
    pub items: Vec<StuckDevice>,
    /// Whether further devices are stuck.
    pub has_more: bool,
    /// The nodes whose records are missing.
    pub unreachable: Vec<NodeId>,
}

/// One stuck device, in words for an operator. Nodes exchange it, so the order of the fields is a wire format.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct StuckDevice {
    /// The start of the Client Identifier.
    pub client_id: String,
    /// The start of the user name.
    pub username: String,
    /// `None` if the login has no userid.
    pub userid: Option<String>,
    /// A stable code, such as `unacknowledged`.
    pub kind: String,
    /// What is wrong.
    pub cause: String,
    /// What to do. It has no text that a client has chosen.
    pub remedy: String,
    /// The first failure, in Unix milliseconds.
    pub since: i64,
    /// The latest failure, in Unix milliseconds.
    pub last_at: i64,
}
