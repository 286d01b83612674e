//! The part of a response that groups and AMQP queues have in common.

use ciqadamq_core::{QueueConsumer, QueueDetails};
use salvo::oapi::ToSchema;
use serde::Serialize;

#[derive(Serialize, ToSchema)]
#[salvo(schema(name = QueueUse))]
pub(crate) struct UseView {
    /// whether it holds the backend's input, which a full store never drops
    backend: bool,
    /// the user who has declared the queue; null for a group, for an import, and if it is not known
    creator: Option<String>,
    /// whether that user was untrusted then, or is disabled or deleted now
    lacks_trusted_creator: bool,
    /// up to 100 connections that consume from the queue, or members of the group
    consumers: Vec<ConsumerView>,
    /// each way in which it can lose a message, as a sentence; empty if it drops none
    losses: Vec<String>,
}

#[derive(Serialize, ToSchema)]
#[salvo(schema(name = QueueConsumer))]
struct ConsumerView {
    clientid: String,
    username: String,
    /// null for a member that is offline
    node: Option<u64>,
}

impl From<QueueDetails> for UseView {
    fn from(details: QueueDetails) -> Self {
        let QueueDetails { is_backend, creator, lacks_trusted_creator, consumers, losses, .. } = details;
        let view =
            |QueueConsumer { client_id, username, node, .. }| ConsumerView { clientid: client_id, username, node };
        let consumers = consumers.into_iter().map(view).collect();
        Self { backend: is_backend, creator, lacks_trusted_creator, consumers, losses }
    }
}
