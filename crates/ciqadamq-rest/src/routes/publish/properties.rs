//! The MQTT 5 properties of a message to publish. They have the names and forms that events give them.

use std::num::NonZeroU32;

use ciqadamq_core::{MessageProperties, USER_PROPERTIES_MAX};

use super::{decode, read_encoding};
use crate::error::ApiError;
use crate::json::Object;

pub(super) fn read_properties(mut object: Object) -> Result<MessageProperties, ApiError> {
    let mut properties = MessageProperties {
        is_utf8_payload: object.boolean("utf8_payload")?.unwrap_or(false),
        ..MessageProperties::default()
    };
    let expiry_secs = object.number("message_expiry_secs", 1, u32::MAX.into())?;
    properties.expiry_secs = expiry_secs.and_then(|secs| NonZeroU32::new(secs as u32));
    properties.content_type = object.string("content_type")?;
    properties.response_topic = object.string("response_topic")?;
    let data = object.string("correlation_data")?;
    let encoding = read_encoding(&mut object, "correlation_data_encoding")?;
    let data = data.map(|text| decode(&encoding, text.into(), || object.path_of("correlation_data")));
    properties.correlation_data = data.transpose()?;
    properties.user_properties = object.string_pairs("user_properties", USER_PROPERTIES_MAX)?;
    object.finish().map(|()| properties)
}
