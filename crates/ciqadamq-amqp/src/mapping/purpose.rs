//! The headers with which the backend says what a message is for.

use amq_protocol::types::AMQPValue;
use ciqadamq_core::{PURPOSE_PROPERTIES, QueueConnection};
use rmqtt::types::Publish;

use super::user_list::text;
use crate::protocol::Published;

/// Removes the headers from a message, and returns those of a trusted sender as User Properties.
pub(crate) fn take_purpose(
    published: &mut Published,
    sender: &dyn QueueConnection<Publish>,
) -> Vec<(&'static str, String)> {
    let headers = published.properties.headers().as_ref().filter(|_| sender.is_trusted());
    let as_property = |name: &'static str| Some((name, to_text(headers?.inner().get(name)?)));
    let properties = PURPOSE_PROPERTIES.into_iter().filter_map(as_property).collect();
    published.remove_headers(|name| PURPOSE_PROPERTIES.contains(&name));
    properties
}

/// A value without a text becomes an invalid one, because the cluster version decides whether it is refused.
fn to_text(value: &AMQPValue) -> String {
    match value {
        AMQPValue::Boolean(flag) => flag.to_string(),
        AMQPValue::FieldArray(values) => values.as_slice().iter().map(to_text).collect::<Vec<_>>().join(","),
        other => text(other).unwrap_or_else(|| char::REPLACEMENT_CHARACTER.into()),
    }
}
