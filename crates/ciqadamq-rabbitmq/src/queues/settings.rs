//! A queue's flags and arguments in RabbitMQ's JSON.

use ciqadamq_core::{QueueArgument, QueueDeclaration, QueueError};
use serde_json::Value;

use crate::fields::{Fields, Input, entries};

/// Reads a row of `queues`, or the body of a PUT. The inner error names a feature that is not supported.
pub(crate) fn read_declaration(row: Fields<'_>) -> Input<Result<QueueDeclaration, &'static str>> {
    let arguments = row.tree("arguments")?;
    let given = entries(&arguments).ok_or_else(|| row.error("arguments", "must be an object"))?;
    // `rabbitmqctl` also exports the type, which is then known for a queue that was declared without one.
    let kind = row.get("type").as_str();
    let kind = kind.as_deref().filter(|kind| matches!(*kind, "quorum" | "stream"));
    let given = given.into_iter().map(|(name, value)| (name, argument(value)));
    let all = kind.map(|kind| ("x-queue-type", QueueArgument::Text(kind))).into_iter().chain(given);
    let mut declaration = match QueueDeclaration::from_arguments(all) {
        Ok(declaration) => declaration,
        Err(QueueError::Unsupported(feature)) => return Ok(Err(feature)),
        Err(error) => return Err(row.error("arguments", error)),
    };
    declaration.settings.is_durable = row.flag("durable")?.unwrap_or(true);
    declaration.settings.is_auto_delete = row.flag("auto_delete")?.unwrap_or(false);
    Ok(Ok(declaration))
}

/// The object `arguments` of a queue.
pub(crate) fn arguments(declaration: &QueueDeclaration) -> Value {
    let json = |argument: QueueArgument<'_>| match argument {
        QueueArgument::Number(number) => Value::from(number),
        QueueArgument::Text(text) => Value::from(text),
        QueueArgument::Flag(flag) => Value::from(flag),
        QueueArgument::Other => Value::Null,
    };
    declaration.arguments().into_iter().map(|(name, argument)| (name, json(argument))).collect()
}

pub(crate) fn argument(value: &Value) -> QueueArgument<'_> {
    match value {
        Value::String(text) => QueueArgument::Text(text),
        Value::Bool(flag) => QueueArgument::Flag(*flag),
        // Some JSON tools write 60000 as 60000.0.
        _ => {
            let whole = value.as_f64().filter(|number| number.fract() == 0.0).map(|number| number as i64);
            value.as_i64().or(whole).map_or(QueueArgument::Other, QueueArgument::Number)
        }
    }
}
