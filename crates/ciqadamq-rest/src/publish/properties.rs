//! The MQTT 5 properties of a message to publish. They have the names and forms that events give them.

use std::num::NonZeroU32;

use ciqadamq_core::{MessageProperties, USER_PROPERTIES_MAX};
use salvo::oapi::ToSchema;
use serde::Serialize;

use super::Encoding;
use crate::error::ApiError;
use crate::json::Object;

/// The MQTT 5 properties of a message.
#[derive(Serialize, ToSchema)]
#[salvo(schema(name = Properties))]
pub(super) struct Properties {
    /// the Payload Format Indicator: the payload is UTF-8; default false
    #[salvo(schema(required = false))]
    utf8_payload: bool,
    /// the Message Expiry Interval in seconds
    #[salvo(schema(required = false, minimum = 1))]
    message_expiry_secs: u32,
    /// the Content Type
    #[salvo(schema(required = false))]
    content_type: String,
    /// the Response Topic
    #[salvo(schema(required = false, min_length = 1))]
    response_topic: String,
    /// the Correlation Data, which push events and receipts repeat
    #[salvo(schema(required = false))]
    correlation_data: String,
    /// default `utf8`
    #[salvo(schema(required = false))]
    correlation_data_encoding: Encoding,
    /// the User Properties, each as an array of its name and its value
    #[salvo(schema(required = false, max_items = 128))]
    user_properties: Vec<Vec<String>>,
}

impl Properties {
    pub(super) fn read(mut object: Object) -> Result<MessageProperties, ApiError> {
        let mut properties = MessageProperties::default();
        properties.is_utf8_payload = object.boolean("utf8_payload")?.unwrap_or(false);
        let expiry_secs = object.number("message_expiry_secs", 1, u32::MAX.into())?;
        properties.expiry_secs = expiry_secs.and_then(|secs| NonZeroU32::new(secs as u32));
        properties.content_type = object.string("content_type")?;
        properties.response_topic = object.string("response_topic")?;
        let data = object.string("correlation_data")?;
        let encoding = Encoding::read(&mut object, "correlation_data_encoding")?;
        let data = data.map(|text| encoding.decode(text, object.path_of("correlation_data")));
        properties.correlation_data = data.transpose()?;
        properties.user_properties = object.string_pairs("user_properties", USER_PROPERTIES_MAX)?;
        object.finish().map(|()| properties)
    }
}
