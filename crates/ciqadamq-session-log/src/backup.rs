//! The access to the log that backup and restore need.

use std::io;

use async_trait::async_trait;
use ciqadamq_session_state::{Command, Operation, PayloadId, State};

use crate::store::Payloads;
use crate::{Payload, SessionLog};

/// Proposes commands through this node's [`crate::Driver`].
#[async_trait]
pub trait Commits: Send + Sync {
    /// Waits until this replica has everything that was committed before the call.
    async fn catch_up(&self) -> io::Result<()>;

    /// Returns when all commands are applied, in order, and durable. After an error any of them may be applied.
    async fn commit(&self, commands: Vec<Command>) -> io::Result<()>;

    /// Like [`Self::commit`], for the commands of cluster version 3. Fails while an earlier version is in force.
    async fn commit_operations(&self, operations: Vec<Operation>) -> io::Result<()>;

    /// Ends the sessions that bridges have made for their queues, if the state has no others and those queues are
    /// empty. The bridges create them again after a second, so a restore must begin within that time.
    async fn end_idle_bridges(&self) -> io::Result<()>;

    /// Makes the nodes that respond refuse logins for some seconds, or until a restore has begun.
    async fn pause_logins(&self) -> io::Result<()>;

    /// Ends the sessions with these Client Identifiers, without their Wills.
    async fn end_sessions(&self, client_ids: &[Box<str>]) -> io::Result<()>;
}

/// The content that a copy of the replica refers to. It has no handle for each message, because those would take as much
/// memory as the replica.
pub struct CapturedPayloads(Payloads);

impl CapturedPayloads {
    /// Returns a payload, or `None` if the copy of the replica does not refer to it.
    pub fn get(&self, id: PayloadId) -> Option<Payload> {
        self.0.get(id)
    }
}

impl SessionLog {
    /// A copy of the replica at one index, and its content. Blocks, but entries do not wait for it.
    pub fn capture(&self) -> (State, CapturedPayloads) {
        let (.., snapshot, payloads) = self.group.replica.copy();
        (snapshot.into_state(), CapturedPayloads(payloads))
    }
}
