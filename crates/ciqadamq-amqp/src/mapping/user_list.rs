//! The header with which the backend sends one message to a list of users.

use amq_protocol::types::AMQPValue;
use ciqadamq_core::{
    ExchangeName, ListFault, Publication, QueueConnection, QueueError, USERID_LEVEL, USERIDS_PROPERTY, UserList,
};
use rmqtt::types::Publish;

use super::attach_directive;
use crate::protocol::{Published, integer};

/// Removes the list from the backend's message for the MQTT exchange, because no recipient may see it.
///
/// The header is a text with commas, or an array. A userid of digits may be a number.
pub(crate) fn take_list(
    published: &mut Published,
    sender: &dyn QueueConnection<Publish>,
) -> Result<Option<UserList>, QueueError> {
    let headers = published.properties.headers().as_ref().filter(|_| published.exchange == ExchangeName::Mqtt);
    let Some(header) = headers.and_then(|all| all.inner().get(USERIDS_PROPERTY)) else { return Ok(None) };
    if !sender.is_superuser() {
        if !sender.is_trusted() || !published.key.contains(USERID_LEVEL) {
            return Ok(None);
        }
        // The ACL judges each user's topic, which does not tell a slash in the key from a dot.
        if published.key.contains('/') {
            return Err(not_dotted());
        }
    }
    let values = match header {
        AMQPValue::FieldArray(values) => values.as_slice(),
        value => std::slice::from_ref(value),
    };
    let texts = values.iter().enumerate().map(|(at, value)| text(value).ok_or(ListFault::InvalidUserid(at)));
    let texts = texts.collect::<Result<Vec<_>, _>>().map_err(invalid)?;
    let list = UserList::parse(texts.iter().map(String::as_str)).map_err(invalid)?;
    published.remove_headers(|name| name == USERIDS_PROPERTY);
    Ok(Some(list))
}

/// Attaches the list to a message that reaches an MQTT topic, and refuses any other.
pub(crate) fn attach_list(publication: &mut Publication<Publish>, list: &UserList) -> Result<(), QueueError> {
    if !publication.reaches_mqtt {
        return Err(not_dotted());
    }
    attach_directive(publication, USERIDS_PROPERTY, list.to_value());
    Ok(())
}

pub(super) fn text(value: &AMQPValue) -> Option<String> {
    match value {
        AMQPValue::LongString(text) => String::from_utf8(text.as_bytes().into()).ok(),
        AMQPValue::ByteArray(bytes) => String::from_utf8(bytes.as_slice().into()).ok(),
        other => Some(integer(other)?.to_string()),
    }
}

fn not_dotted() -> QueueError {
    QueueError::Invalid("the routing key of a message with a list must be a topic with dots".into())
}

fn invalid(fault: ListFault) -> QueueError {
    QueueError::Invalid(fault.to_string())
}
