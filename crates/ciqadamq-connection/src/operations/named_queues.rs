//! Requests about named queues, and the queues as administrators see them.

use async_trait::async_trait;
use ciqadamq_core::{Page, QueueError, QueueReply, QueueRequest, QueueStatus, Queues};
use ciqadamq_session_state::{Operation, QueueCommand, queue_result};

use crate::Connections;
use crate::replica::failure::Failure;
use crate::replica::{Commit, Replica};

#[async_trait]
impl Queues for Connections {
    fn list_queues(&self, after: &str, limit: usize) -> Page<QueueStatus> {
        self.sessions().replica().read(|state| {
            let mut queues = state.queues_after(after);
            let items: Vec<_> = queues.by_ref().take(limit).collect();
            let next = queues.next().and(items.last()).map(|last| last.name.clone());
            Page::new(items, next)
        })
    }

    fn queue(&self, name: &str) -> Option<QueueStatus> {
        self.sessions().replica().read(|state| state.queue(name))
    }

    fn bindings(&self, name: &str) -> Vec<String> {
        self.sessions().replica().read(|state| state.queue_bindings(name).map(Into::into).collect())
    }

    async fn change_queue(&self, name: &str, request: QueueRequest) -> Result<QueueReply, QueueError> {
        let replica = self.started().map_err(unavailable)?.replica();
        replica.hold().await;
        let command = QueueCommand { session: None, name: name.into(), request: request.clone() };
        let commit = replica.propose_operation(Operation::Queue(Box::new(command)), None).await.map_err(unavailable)?;
        complete(replica, name, &request, commit).await
    }
}

/// Whether a request changes what outlives the connection.
pub(crate) fn is_change(request: &QueueRequest) -> bool {
    !matches!(request, QueueRequest::Inspect | QueueRequest::Consume { .. } | QueueRequest::Cancel | QueueRequest::Get)
}

/// Waits for the result of a request.
pub(crate) async fn complete(
    replica: &Replica,
    name: &str,
    request: &QueueRequest,
    commit: Commit,
) -> Result<QueueReply, QueueError> {
    let outcome = match commit.done().await {
        Ok(committed) if is_change(request) => {
            committed.durable().map_err(unavailable)?;
            // A publisher's node looks for bindings in its own replica.
            replica.reach_everywhere(committed.index).await.map_err(unavailable)?;
            Ok(committed.reply)
        }
        Ok(committed) => Ok(committed.reply),
        Err(Failure::Refused(refusal)) => Err(refusal),
        Err(failure) => return Err(unavailable(failure)),
    };
    let status = replica.read(|state| state.queue(name));
    let discarded = queue_result(request, status.as_ref().map(|status| &status.settings), outcome)?;
    let status = status.unwrap_or_default();
    let is_discarding = matches!(request, QueueRequest::Purge | QueueRequest::Delete { .. });
    let mut reply = QueueReply::default();
    reply.id = status.id;
    reply.messages = if is_discarding { discarded } else { status.ready };
    reply.consumers = status.consumers;
    Ok(reply)
}

pub(crate) fn unavailable(reason: impl ToString) -> QueueError {
    QueueError::Unavailable(reason.to_string())
}
