//! Rewrites the forms that are valid OpenAPI, but from which generators make wrong clients.

use serde_json::{Map, Value};

pub(super) fn adapt(document: &mut Value) {
    inline_keep(&mut document["components"]["schemas"]);
    visit(document);
}

fn visit(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            unwrap_annotated(fields);
            set_integer_format(fields);
            fields.values_mut().for_each(visit);
        }
        Value::Array(items) => items.iter_mut().for_each(visit),
        _ => {}
    }
}

/// Turns `allOf: [schema, {description}]` into that schema with a description, as OpenAPI 3.1 allows.
///
/// Generators take every `allOf` for a merge of objects. They fail at an enumeration, and lose a `null`.
fn unwrap_annotated(schema: &mut Map<String, Value>) {
    let parts = schema.get("allOf").and_then(Value::as_array).map(Vec::as_slice);
    let Some([Value::Object(inner), Value::Object(remark)]) = parts else { return };
    if remark.keys().all(|key| ["description", "default", "deprecated"].contains(&key.as_str())) {
        let fields: Vec<_> = inner.clone().into_iter().chain(remark.clone()).collect();
        schema.remove("allOf");
        schema.extend(fields);
    }
}

/// Generators know only `int32` and `int64`. With any other format, a size of 2 GB overflows in Java and Go.
fn set_integer_format(schema: &mut Map<String, Value>) {
    let is_integer = match schema.get("type") {
        Some(Value::Array(kinds)) => kinds.iter().any(|kind| kind == "integer"),
        kind => kind.is_some_and(|kind| kind == "integer"),
    };
    if !is_integer {
        return;
    }
    let has_small_type = matches!(schema.get("format").and_then(Value::as_str), Some("uint8" | "uint16" | "int32"));
    let has_small_maximum = schema.get("maximum").and_then(Value::as_f64).is_some_and(|max| max <= f64::from(i32::MAX));
    let format = if has_small_type || has_small_maximum { "int32" } else { "int64" };
    schema.insert("format".into(), format.into());
}

/// A TypeScript client does not compile if a `oneOf` of objects also refers to an enumeration of strings.
fn inline_keep(schemas: &mut Value) {
    let keep = schemas["ImportKeepPassword"].clone();
    for variant in schemas["ImportPassword"]["oneOf"].as_array_mut().into_iter().flatten() {
        if variant.get("$ref").is_some_and(|target| target == "#/components/schemas/ImportKeepPassword") {
            variant.clone_from(&keep);
        }
    }
}
