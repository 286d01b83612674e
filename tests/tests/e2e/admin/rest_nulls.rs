//! Requests that give `null` for their optional fields, as Jackson and pydantic write them.

use ciqadamq_tests::Broker;
use serde_json::{Value, json};

/// Adds `null` for each optional field that `body` lacks, by the OpenAPI document, which must allow that.
fn fill(document: &Value, schema: &Value, body: &mut Value) {
    if let Some(target) = schema["$ref"].as_str() {
        return fill(document, document.pointer(&target[1..]).unwrap(), body);
    }
    let required = |schema: &Value| -> Vec<String> {
        let schema = schema["$ref"].as_str().map_or(schema, |target| document.pointer(&target[1..]).unwrap());
        serde_json::from_value(schema["required"].clone()).unwrap_or_default()
    };
    if let Some(variants) = schema["oneOf"].as_array() {
        let fits =
            |variant: &&Value| variant["type"] != "null" && required(variant).iter().all(|key| !body[key].is_null());
        if let Some(variant) = variants.iter().find(fits) {
            fill(document, variant, body);
        }
        return;
    }
    if let Some(items) = body.as_array_mut() {
        return items.iter_mut().for_each(|item| fill(document, &schema["items"], item));
    }
    for (name, field) in schema["properties"].as_object().into_iter().flatten() {
        if let Some(given) = body.get_mut(name) {
            fill(document, field, given);
        } else {
            assert!(!required(schema).contains(name) && field.to_string().contains("\"null\""), "{name}: {field}");
            body[name] = Value::Null;
        }
    }
}

#[test]
fn null_for_an_optional_field_is_documented_and_counts_as_left_out() {
    const HASH: &str = "$argon2id$v=19$m=64,t=1,p=1$c29tZXNhbHRzb21lc2FsdA$AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";
    let broker = Broker::start_default();
    let document = broker.rest.get("/api/v1/openapi.json").json();
    let message = json!({"topic": "t", "payload": "x"});
    let moved = json!({"username": "moved", "userid": "u2", "password_hash": HASH});
    let imported = json!({"name": "imported", "password": {"plain": "p"}, "profile": {}});
    let binding = json!({"source": "amq.direct", "destination": "q", "is_to_exchange": false, "key": "k"});
    let import = "POST /api/v1/import/rabbitmq";
    for (route, mut body) in [
        ("POST /api/v1/users", json!({"username": "username", "userid": "u1", "password": "p"})),
        ("PATCH /api/v1/users/{username}", json!({"admin": true})),
        ("PATCH /api/v1/users/{username}", json!({"userid": "u3"})),
        ("POST /api/v1/acl/check", json!({"username": "username", "action": "publish", "topic": "t"})),
        ("POST /api/v1/publish", message.clone()),
        ("POST /api/v1/publish", json!({"messages": [message, {"topic": "t", "payload": "x", "properties": {}}]})),
        ("PUT /api/v1/groups/{group}", json!({})),
        ("PUT /api/v1/groups/{group}", json!({"work": {}})),
        ("POST /internal/replicate", json!({"op": "upsert", "user": moved})),
        ("POST /internal/replicate", json!({"op": "delete", "username": "moved"})),
        (import, json!({"apply": {"dry_run": true, "vhost": "/", "users": [imported]}})),
        (import, json!({"queue": {"dry_run": true, "vhost": "/", "queue": {"name": "q", "bindings": []}}})),
        (import, json!({"bindings": {"dry_run": true, "vhost": "/", "bindings": [binding]}})),
    ] {
        let (method, path) = route.split_once(' ').unwrap();
        let content = &document["paths"][path][method.to_lowercase()]["requestBody"]["content"];
        fill(&document, &content["application/json"]["schema"], &mut body);
        assert!(body.to_string().contains("null"), "{route}: {body}");
        let path = path.replace("{group}", "workers%2Fjobs").replace(['{', '}'], "");
        let response = broker.rest.call(method, &path, Some(&body));
        assert!(response.status < 300, "{route}: {body}: {}", response.text());
    }
    let user = json!({"username": "username", "userid": "u3", "superuser": false, "admin": true, "disabled": false});
    assert_eq!(broker.rest.get("/api/v1/users/username").json(), user);
}
