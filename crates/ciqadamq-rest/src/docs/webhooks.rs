//! Describes the requests that an HTTP group sends to its backend.

use ciqadamq_api::{HttpGroupBatch, HttpGroupRequest, HttpGroupResponse};
use salvo::oapi::{Components, RefOr, Schema, ToSchema as _};
use serde_json::{Value, json};

/// The document's field `webhooks`. It adds the schemas that it refers to.
pub(super) fn describe(components: &mut Components) -> Value {
    let operations =
        json!({"http_group": {"post": single(components)}, "http_group_batch": {"post": batch(components)}});
    // A discriminator can select only named schemas, and these variants are inline.
    if let Some(RefOr::Type(Schema::OneOf(variants))) = components.schemas.get_mut("HttpGroupRequest") {
        variants.discriminator = None;
    }
    operations
}

fn single(components: &mut Components) -> Value {
    let schema = HttpGroupRequest::to_schema(components);
    json!({
        "operationId": "receive_from_http_group",
        "summary": "A message or an event of an HTTP group",
        "description": "The broker sends this request to the `url` of a section `[http_groups.NAME]`, and signs it by Standard Webhooks.",
        "parameters": [
            header("webhook-id", "the same at each retry, and different for each copy and event"),
            header("webhook-timestamp", "the Unix time of this attempt, in seconds"),
            header("webhook-signature", "one signature, or two after a rotation of the secret"),
        ],
        "requestBody": {
            "required": true,
            "content": {"application/json": {"schema": schema}},
        },
        "responses": {
            "2XX": {"description": "acknowledges the message"},
            "default": {"description": "the broker tries again"},
        },
    })
}

fn batch(components: &mut Components) -> Value {
    let request = HttpGroupBatch::to_schema(components);
    let response = HttpGroupResponse::to_schema(components);
    json!({
        "operationId": "receive_batch_from_http_group",
        "summary": "A list of messages or events of an HTTP group",
        "description": "The broker sends this request instead of `http_group` if the section has `batches = true`. One signature covers all items.",
        "parameters": [
            header("webhook-id", "new at each attempt; recognise a repeated item by its own `id`"),
            header("webhook-timestamp", "the Unix time of this attempt, in seconds"),
            header("webhook-signature", "one signature for each value of the secret"),
        ],
        "requestBody": {
            "required": true,
            "content": {"application/json": {"schema": request}},
        },
        "responses": {
            "2XX": {
                "description": "acknowledges the items that it lists; with any other body, it acknowledges none",
                "content": {"application/json": {"schema": response}},
            },
            "default": {"description": "the broker tries all items again"},
        },
    })
}

fn header(name: &str, description: &str) -> Value {
    json!({"name": name, "in": "header", "required": true, "description": description, "schema": {"type": "string"}})
}
