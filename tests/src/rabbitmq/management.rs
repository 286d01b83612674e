//! A client of RabbitMQ's management API.

use std::net::SocketAddr;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};

use super::{ADMIN, PASSWORD};
use crate::{Response, request};

/// A management API, ours or RabbitMQ's.
#[derive(Clone, Copy)]
pub struct Management(pub SocketAddr);

impl Management {
    /// Sends a request with this user name and password, if any. `path` is the whole path.
    pub fn send(self, login: Option<(&str, &str)>, method: &str, path: &str, body: &str) -> Response {
        let basic =
            login.map(|(name, password)| format!("Basic {}", BASE64_STANDARD.encode(format!("{name}:{password}"))));
        let mut headers: Vec<_> = basic.iter().map(|value| ("Authorization", value.as_str())).collect();
        // Send a Content-Type only on the paths where RabbitMQ requires one, because some clients omit it.
        let needs_type = ["user-limits", "operator-policies", "definitions"].iter().any(|part| path.contains(part));
        headers.extend(needs_type.then_some(("Content-Type", "application/json")));
        request(self.0, method, path, &headers, Some(body.as_bytes())).unwrap()
    }

    /// Sends a request as [`ADMIN`]. `path` follows `/api/`, and a null body is left out.
    pub fn call(self, method: &str, path: &str, body: &Value) -> Response {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        self.send(Some((ADMIN, PASSWORD)), method, &format!("/api/{path}"), &body)
    }

    /// Like [`Self::call`], but the request must succeed. Returns the response's JSON, or null.
    #[track_caller]
    pub fn ok(self, method: &str, path: &str, body: &Value) -> Value {
        let response = self.call(method, path, body);
        assert!(response.status < 300, "{method} {path} {body}: {} {}", response.status, response.text());
        if response.body.is_empty() { Value::Null } else { response.json() }
    }

    /// Creates a user who may publish to `updates`, and read the topics that match the regex `read`.
    pub fn create(self, name: &str, read: &str) {
        self.ok("PUT", &format!("users/{name}"), &json!({"password": PASSWORD, "tags": ""}));
        self.ok("PUT", &format!("permissions/%2F/{name}"), &json!({"configure": ".*", "write": ".*", "read": ".*"}));
        self.set_topics(name, "^updates$", read);
    }

    /// Sets the regexes of a user's topic permissions on `amq.topic`.
    pub fn set_topics(self, name: &str, write: &str, read: &str) {
        self.ok(
            "PUT",
            &format!("topic-permissions/%2F/{name}"),
            &json!({"exchange": "amq.topic", "write": write, "read": read}),
        );
    }

    /// Publishes at QoS 1.
    pub fn publish(self, key: &str, payload: &str) {
        let message = json!({
            "properties": {"delivery_mode": 2}, "routing_key": key, "payload": payload, "payload_encoding": "string",
        });
        self.ok("POST", "exchanges/%2F/amq.topic/publish", &message);
    }
}
