//! The header with which the backend makes the retry of a publish safe.

use ciqadamq_core::{IDEMPOTENCY_PROPERTY, KeyFault, QueueConnection, QueueError};
use rmqtt::types::Publish;

use super::user_list::text;
use crate::protocol::Published;

/// While keys are on, removes the header from a message, and returns the key of a trusted sender as a User Property.
pub(crate) fn take_key(
    published: &mut Published,
    sender: &dyn QueueConnection<Publish>,
) -> Result<Option<(&'static str, String)>, QueueError> {
    let headers = published.properties.headers().as_ref().filter(|_| sender.has_idempotency_keys());
    let Some(header) = headers.and_then(|all| all.inner().get(IDEMPOTENCY_PROPERTY)) else { return Ok(None) };
    let key =
        sender.is_trusted().then(|| text(header).ok_or_else(|| QueueError::Invalid(KeyFault::Malformed.to_string())));
    published.remove_headers(|name| name == IDEMPOTENCY_PROPERTY);
    Ok(key.transpose()?.map(|key| (IDEMPOTENCY_PROPERTY, key)))
}
