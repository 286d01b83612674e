//! The devices that keep failing in the same way.

use salvo::oapi::ToSchema;
use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = StuckDevice))]
pub struct StuckDevice {
    /// the first 128 bytes of the client id
    pub clientid: String,
    /// login name
    pub username: String,
    /// null if the login has none
    #[salvo(schema(required))]
    pub userid: Option<String>,
    /// a stable word: `unacknowledged`, `protocol_error`, `packet_too_large` or `client_id_conflict`
    pub kind: String,
    /// what is wrong; the wording may change
    pub cause: String,
    /// what to do
    pub remedy: String,
    /// Unix time of the first failure, in milliseconds
    pub since: i64,
    /// Unix time of the latest failure, in milliseconds
    pub last_at: i64,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = StuckDeviceList))]
pub struct StuckDeviceList {
    /// at most 1,000, sorted by userid and client id
    pub devices: Vec<StuckDevice>,
    /// further devices are stuck
    pub has_more: bool,
    /// the nodes whose devices are missing, because they did not respond
    pub unreachable_nodes: Vec<u64>,
}

impl From<ciqadamq_core::StuckDevice> for StuckDevice {
    fn from(device: ciqadamq_core::StuckDevice) -> Self {
        let ciqadamq_core::StuckDevice { client_id, username, userid, kind, cause, remedy, since, last_at, .. } =
            device;
        Self { clientid: client_id, username, userid, kind, cause, remedy, since, last_at }
    }
}
