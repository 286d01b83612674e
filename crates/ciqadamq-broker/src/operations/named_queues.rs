//! Requests about named queues, and the queues as administrators see them.

use async_trait::async_trait;
use ciqadamq_core::{
    ExchangeName, Exchanges, Page, QueueDeclaration, QueueError, QueuePolicies, QueueReply, QueueRequest, QueueStatus,
    Queues,
};
use ciqadamq_session_state::{
    Feature, Management, Operation, QueueCommand, ShareId, State, TopologyChange, queue_result,
};

use crate::Connections;
use crate::base::failure::Failure;
use crate::base::trust::declares_lasting_queue;
use crate::broker::Broker;
use crate::operations::authors::{author, retired_creator};
use crate::replica::{Commit, Replica};

#[async_trait]
impl Queues for Connections {
    fn list_queues(&self, after: &str, limit: usize) -> Page<QueueStatus> {
        self.sessions().replica().read(|state| {
            let mut queues = state.queues_after(after);
            let items: Vec<_> = queues.by_ref().take(limit).map(|queue| with_effective(state, queue)).collect();
            let next = queues.next().and(items.last()).map(|last| last.name.clone());
            Page::new(items, next)
        })
    }

    fn queue(&self, name: &str) -> Option<QueueStatus> {
        self.sessions().replica().read(|state| Some(with_effective(state, state.queue(name)?)))
    }

    fn bindings(&self, name: &str) -> Vec<String> {
        self.sessions().replica().read(|state| state.queue_bindings(name).map(Into::into).collect())
    }

    async fn change_queue(&self, name: &str, request: QueueRequest) -> Result<QueueReply, QueueError> {
        change(self.started().map_err(unavailable)?, None, name, request).await
    }

    async fn change_queue_for(
        &self,
        username: &str,
        name: &str,
        request: QueueRequest,
    ) -> Result<QueueReply, QueueError> {
        change(self.started().map_err(unavailable)?, Some(username), name, request).await
    }

    fn exchanges(&self) -> Option<&dyn Exchanges> {
        Some(self)
    }

    fn policies(&self) -> Option<&dyn QueuePolicies> {
        Some(self)
    }
}

fn with_effective(state: &State, mut queue: QueueStatus) -> QueueStatus {
    queue.effective = state.effective_declaration(ShareId(queue.id));
    queue
}

async fn change(
    broker: &Broker,
    username: Option<&str>,
    name: &str,
    request: QueueRequest,
) -> Result<QueueReply, QueueError> {
    let replica = broker.replica();
    replica.hold().await;
    let request = within_version(replica, request)?;
    let command = QueueCommand { session: None, name: name.into(), request: request.clone() };
    let operation = match username {
        _ if replica.has(Feature::Management) => {
            let author = username.map(|username| author(broker, username, declares_lasting_queue(name, &request)));
            let mut management = Management::new(TopologyChange::Queue(command));
            management.author = author.transpose().map_err(unavailable)?;
            management.retired_creator = retired_creator(broker, name, &request);
            Operation::Manage(Box::new(management))
        }
        Some(username) if replica.has(Feature::Creators) => Operation::QueueFor(Box::new(command), username.into()),
        _ => Operation::Queue(Box::new(command)),
    };
    let commit = replica.propose_operation(operation, None).await.map_err(unavailable)?;
    complete(replica, name, &request, commit).await
}

/// Checks a request, and converts it to a form that the current cluster version supports.
pub(crate) fn within_version(replica: &Replica, request: QueueRequest) -> Result<QueueRequest, QueueError> {
    if let Some(binding) = request.binding() {
        binding.validate()?;
    }
    match request {
        _ if !Feature::Exchanges.is_in(request.version()) || replica.version() >= request.version() => Ok(request),
        // Version 4 ignores the other options, and clients that send them must work during an upgrade.
        QueueRequest::DeclareFully(settings, target, options)
            if options.priority_max == 0 && target.as_ref().is_none_or(|to| to.exchange != ExchangeName::Mqtt) =>
        {
            within_version(replica, QueueDeclaration::new(settings, target.map(|target| *target)).into_request())
        }
        // Version 3 ignores the arguments of a binding.
        QueueRequest::BindTo(binding) if binding.source == ExchangeName::Mqtt => Ok(QueueRequest::Bind(binding.key)),
        QueueRequest::UnbindFrom(binding) if binding.source == ExchangeName::Mqtt => {
            Ok(QueueRequest::Unbind(binding.key))
        }
        _ => Err(unavailable(Failure::OldVersion(request.version()))),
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
            // Wait for every node, because a publisher's node looks for bindings in its own replica.
            replica.reach_everywhere(committed.index).await.map_err(unavailable)?;
            Ok(committed.reply)
        }
        Ok(committed) => Ok(committed.reply),
        Err(Failure::Refused(refusal)) => Err(refusal),
        Err(failure) => return Err(unavailable(failure)),
    };
    let status = replica.read(|state| state.queue(name));
    let discarded = match queue_result(request, status.as_ref().map(|status| &status.settings), outcome) {
        // `queue_result` does not see the arguments for dead-lettering.
        Err(QueueError::Differs(field)) => {
            let both = status.zip(request.declaration());
            let exact = both.and_then(|(status, wanted)| status.declaration().difference(&wanted));
            return Err(QueueError::Differs(exact.unwrap_or(field)));
        }
        result => result?,
    };
    let status = status.unwrap_or_default();
    let is_discarding = matches!(request, QueueRequest::Purge | QueueRequest::Delete { .. });
    let mut reply = QueueReply::default();
    reply.id = status.id;
    reply.messages = if is_discarding { discarded } else { status.ready };
    reply.consumers = status.consumers;
    reply.is_quorum = status.settings.is_quorum;
    Ok(reply)
}

pub(crate) fn unavailable(reason: impl ToString) -> QueueError {
    QueueError::Unavailable(reason.to_string())
}
