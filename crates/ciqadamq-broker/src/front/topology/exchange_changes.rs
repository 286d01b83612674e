//! Checks a change to an exchange, and commits it.

use ciqadamq_core::{ExchangeName, ExchangeRequest, QueueError};
use ciqadamq_session_state::{Feature, Node, ProposeError, Submitter, exchange_result};

use crate::base::failure::Failure;
use crate::front::topology::queue_changes::unavailable;
use crate::replica::{Flush, Replica};

/// Returns when the change is durable and in effect on every node.
pub(crate) async fn change(
    replica: &Replica,
    name: &ExchangeName,
    request: ExchangeRequest,
    propose: impl FnOnce(&mut Node, ExchangeName, ExchangeRequest) -> Result<u64, ProposeError>,
) -> Result<(), QueueError> {
    match (&request, name.built_in()) {
        _ if *name == ExchangeName::Default => {
            return Err(QueueError::Denied("the default exchange cannot be changed".into()));
        }
        // Declaring a built-in exchange needs no log entry, so it works under every cluster version.
        (ExchangeRequest::Declare(wanted), Some(existing)) => {
            return existing.difference(wanted).map_or(Ok(()), |field| Err(QueueError::ExchangeDiffers(field)));
        }
        (ExchangeRequest::Delete { .. }, Some(_)) => {
            return Err(QueueError::Denied("the server's exchanges cannot be deleted".into()));
        }
        (ExchangeRequest::Bind(binding) | ExchangeRequest::Unbind(binding), _) => binding.validate()?,
        _ => {}
    }
    replica.hold().await;
    if !replica.has(Feature::Exchanges) {
        return Err(unavailable(Failure::OldVersion(Feature::Exchanges.first_version())));
    }
    let commit = replica.submit(Submitter::Node, Flush::Now, |node| propose(node, name.clone(), request.clone()));
    let outcome = match commit.await.map_err(unavailable)?.done().await {
        Ok(committed) => {
            committed.durable().map_err(unavailable)?;
            // Wait for every node, because a publisher's node looks for exchanges and bindings in its own replica.
            replica.reach_everywhere(committed.index).await.map_err(unavailable)?;
            Ok(committed.reply)
        }
        Err(Failure::Refused(refusal)) => Err(refusal),
        Err(failure) => return Err(unavailable(failure)),
    };
    exchange_result(name, &request, replica.read(|state| state.exchange(name)).as_ref(), outcome)
}
