//! Sessions and passwords as the REST API needs them.

use std::net::IpAddr;

use async_trait::async_trait;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::{Account, OperationError, Operations, PasswordHash, Secret, User};

/// Why a password was not hashed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum HashError {
    /// The queue of the hashing pool is full, or the deadline passed in it.
    #[error("too many passwords are waiting to be hashed")]
    Busy,
    /// The hash function refused (out of memory).
    #[error("the password could not be hashed")]
    Failed,
}

/// Makes password hashes, on a bounded pool off the network threads.
#[async_trait]
pub trait PasswordHashing: Send + Sync {
    /// Hashes a password with the configured parameters into a PHC string.
    async fn hash(&self, password: Secret) -> Result<PasswordHash, HashError>;

    /// Whether `stored` is known to be a hash of `password`. This is not throttled, so the caller must be trusted.
    async fn is_hash_of(&self, _stored: &PasswordHash, _password: &Secret) -> Result<bool, HashError> {
        Ok(false)
    }

    /// Whether `stored` has the verifier of `given`, or is known to have replaced that verifier at a login. It compares
    /// no permissions, and hashes no password.
    fn is_same_hash(&self, stored: &PasswordHash, given: &PasswordHash) -> bool {
        stored.verifier() == given.verifier()
    }

    /// A new hash of the password that `stored` accepts, if `stored` is imported or has outdated parameters.
    async fn upgraded(&self, _stored: &PasswordHash, _password: &Secret) -> Result<Option<PasswordHash>, HashError> {
        Ok(None)
    }

    /// Reports that the stored record `user` has a hash that [`Self::hash`] made of `password`, so that its first login
    /// need not hash again. The caller must have compared the hashes: a login with `password` is then accepted without
    /// a check against the stored hash.
    fn remember(&self, _user: &User, _password: &Secret) {}

    /// Whether `phc` is a hash this broker can verify: known algorithm, parameters within bounds.
    fn check_phc(&self, phc: &str) -> Result<(), String>;
}

/// Checks passwords outside MQTT.
#[async_trait]
pub trait PasswordLogins: Send + Sync {
    /// The user, if the password is right, the user is enabled and the attempt is not throttled.
    async fn log_in(&self, username: &str, password: &Secret, address: IpAddr) -> Result<Option<Account>, HashError>;

    /// Whether `stored` is a hash of `password`. This is not throttled, so the caller must be trusted.
    async fn matches(&self, stored: &PasswordHash, password: &Secret) -> Result<bool, HashError>;
}

/// Which sessions to list.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct SessionQuery {
    /// Only the sessions of this user name.
    pub username: Option<String>,
    /// Only the sessions of this userid.
    pub userid: Option<String>,
    /// Only client ids that start with this.
    pub prefix: String,
    /// Only client ids that sort after this one.
    pub after: Option<String>,
    /// The most sessions to return.
    pub limit: usize,
}

/// One session, online or waiting for its client.
#[derive(Debug, Clone, Serialize, Deserialize, PartialEq, Eq)]
pub struct SessionInfo {
    /// The Client Identifier.
    pub clientid: String,
    /// The user name.
    pub username: String,
    /// The userid. `None` if the login has none.
    pub userid: Option<String>,
    /// The node that holds the session.
    pub node: u64,
    /// Whether a network connection is open.
    pub online: bool,
    /// The client's `address:port`.
    pub address: Option<String>,
    /// The protocol: 3 (MQTT 3.1), 4 (3.1.1), 5, or [`crate::AMQP_PROTOCOL`].
    pub protocol: u8,
    /// When the client connected, as Unix time in milliseconds.
    pub connected_at: i64,
    /// When the client of an offline session disconnected, as Unix time in milliseconds.
    pub disconnected_at: Option<i64>,
    /// The number of subscriptions.
    pub subscriptions: usize,
    /// The number of queued messages.
    pub queued: usize,
    /// The number of messages that were sent and are not acknowledged.
    pub inflight: usize,
}

/// Lists and ends sessions.
#[async_trait]
pub trait SessionControl: Send + Sync {
    /// Sessions sorted by client id.
    async fn list(&self, query: &SessionQuery) -> Vec<SessionInfo>;

    /// Ends a session with its queue and subscriptions, without its Will: `true` if there was one.
    async fn end(&self, client_id: &str) -> bool;

    /// Closes a connection. Its Will is published, and a persistent session stays. `true` if there was a session.
    ///
    /// The default is for implementations that cannot keep the session.
    async fn disconnect(&self, client_id: &str) -> bool {
        self.end(client_id).await
    }

    /// [`Self::disconnect`] or [`Self::end`], but a failure is an error.
    async fn kick(&self, client_id: &str, keep_session: bool) -> Result<bool, OperationError> {
        Ok(if keep_session { self.disconnect(client_id).await } else { self.end(client_id).await })
    }

    /// Diagnosis and publishing, if the implementation has them.
    fn operations(&self) -> Option<&dyn Operations> {
        None
    }
}
