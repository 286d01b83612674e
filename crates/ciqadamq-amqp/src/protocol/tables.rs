//! The values of field tables, as the broker's types.

use amq_protocol::types::{AMQPValue, FieldTable};
use ciqadamq_core::{HeaderValue, Headers, QueueArgument};
use serde_json::{Value, json};

/// The value of any integer type.
pub(crate) fn integer(value: &AMQPValue) -> Option<i64> {
    Some(match *value {
        AMQPValue::ShortShortInt(number) => number.into(),
        AMQPValue::ShortShortUInt(number) => number.into(),
        AMQPValue::ShortInt(number) => number.into(),
        AMQPValue::ShortUInt(number) => number.into(),
        AMQPValue::LongInt(number) => number.into(),
        AMQPValue::LongUInt(number) => number.into(),
        AMQPValue::LongLongInt(number) => number,
        _ => return None,
    })
}

/// A header in the form that bindings compare.
pub(crate) fn header_value(value: &AMQPValue) -> HeaderValue {
    HeaderValue::of_message(&to_json(value))
}

pub(super) fn binding_arguments(table: &FieldTable) -> Headers {
    table.into_iter().map(|(name, value)| (name.as_str().into(), HeaderValue::new(&to_json(value)))).collect()
}

pub(super) fn argument(value: &AMQPValue) -> QueueArgument<'_> {
    match value {
        AMQPValue::Boolean(flag) => QueueArgument::Flag(*flag),
        AMQPValue::LongString(text) => {
            std::str::from_utf8(text.as_bytes()).map_or(QueueArgument::Other, QueueArgument::Text)
        }
        other => integer(other).map_or(QueueArgument::Other, QueueArgument::Number),
    }
}

/// Converts a value to JSON. The recursion is safe, because the parser limits the depth.
fn to_json(value: &AMQPValue) -> Value {
    let text = |bytes: &[u8]| std::str::from_utf8(bytes).map_or_else(|_| json!({"bytes": bytes}), Value::from);
    match value {
        AMQPValue::Boolean(flag) => (*flag).into(),
        AMQPValue::Float(number) => (*number).into(),
        AMQPValue::Double(number) => (*number).into(),
        AMQPValue::DecimalValue(number) => json!({"scale": number.scale, "value": number.value}),
        AMQPValue::Timestamp(secs) => (*secs).into(),
        AMQPValue::LongString(bytes) => text(bytes.as_bytes()),
        AMQPValue::ByteArray(bytes) => text(bytes.as_slice()),
        AMQPValue::FieldArray(values) => values.into_iter().map(to_json).collect(),
        AMQPValue::FieldTable(table) => {
            table.into_iter().map(|(name, value)| (name.as_str(), to_json(value))).collect()
        }
        other => integer(other).into(),
    }
}
