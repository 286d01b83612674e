//! Determines the user who changes a queue or an exchange, where the log cannot tell that from a session.

use ciqadamq_core::QueueRequest;
use ciqadamq_session_state::{Author, Creator, Feature};

use crate::base::failure::Failure;
use crate::front::broker::Broker;

/// The author of a change that a user makes through the management API.
pub(crate) fn author(broker: &Broker, username: &str, declares_lasting_queue: bool) -> Result<Author, Failure> {
    if !broker.replica().has(Feature::Management) {
        // Earlier versions carry no account, so a failed look-up must not refuse the change.
        return Ok(Author { username: username.into(), account: None });
    }
    let user = broker.owners().account_of(username)?;
    let is_trusted = broker.settings().trusts_manager(&user, declares_lasting_queue);
    Ok(Author { username: username.into(), account: (!is_trusted).then(|| user.userid.as_str().into()) })
}

/// The creator of the queue that a request declares again, if that user is disabled or deleted.
pub(crate) fn retired_creator(broker: &Broker, queue: &str, request: &QueueRequest) -> Option<Box<str>> {
    request.declaration().filter(|_| broker.replica().has(Feature::Management))?;
    let creator = broker.replica().read(|state| state.queue_creator(state.queue_id(queue)?).cloned())?;
    let Creator::User(username) = creator else { return None };
    broker.owners().is_gone(&username).then_some(username)
}
