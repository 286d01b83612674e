//! Client-id ownership across nodes, for the auth plugin on a stock rmqtt server.

use async_trait::async_trait;

/// Checks the other nodes' sessions before a client is accepted.
#[async_trait]
pub trait RemoteOwners: Send + Sync {
    /// Whether another node has a session with this client id that does not belong to `userid`, who logs in as
    /// `username`. Returns `true` if that cannot be determined.
    async fn is_foreign(&self, client_id: &str, username: &str, userid: &str) -> bool;
}
