//! Questions about the sessions of a stock rmqtt server.

use async_trait::async_trait;

/// The owners of this node's sessions.
#[deprecated(note = "use `SessionOwners`")]
#[async_trait]
pub trait LocalOwners: Send + Sync {
    /// The userid that owns the session. An owner outside the directory gets a name that no userid can equal. `None` if
    /// there is no session, or it is revoked.
    async fn owner(&self, client_id: &str) -> Option<String>;

    /// The userid of a user name, in the form that [`Self::owner`] returns.
    fn person(&self, username: &str) -> String;
}

/// Counts the messages of sessions whose queues are outside the engine.
#[deprecated(note = "ciqadamq-connection reports its own queues through `SessionControl`")]
pub trait Waiting: Send + Sync {
    /// The numbers of queued and of unacknowledged messages. `None` if the engine has the queue.
    fn waiting(&self, client_id: &str) -> Option<(usize, usize)>;
}
