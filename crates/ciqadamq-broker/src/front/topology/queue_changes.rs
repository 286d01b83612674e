//! Adapts a request about a named queue to the cluster version, and waits for its result.

use ciqadamq_core::{ExchangeName, QueueDeclaration, QueueError, QueueReply, QueueRequest};
use ciqadamq_session_state::{Feature, queue_result};

use crate::base::failure::Failure;
use crate::replica::{Commit, Replica};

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
    let reply = QueueReply {
        id: status.id,
        messages: if is_discarding { discarded } else { status.ready },
        consumers: status.consumers,
        is_quorum: status.settings.is_quorum,
    };
    Ok(reply)
}

pub(crate) fn unavailable(reason: impl ToString) -> QueueError {
    QueueError::Unavailable(reason.to_string())
}
