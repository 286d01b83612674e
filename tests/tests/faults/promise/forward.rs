//! Publishes a letter to its recipients, at QoS 2 with an idempotency key. MQTT 5 and HTTP use the same key.

use std::net::SocketAddr;

use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::request;
use serde_json::json;

use super::letter::Letter;
use crate::violations::{Kind, Violations};

#[derive(Clone)]
pub struct Forwarder {
    /// The token of the API.
    pub token: String,
    pub has_keys: bool,
}

impl Forwarder {
    /// The message for an MQTT 5 connection.
    pub fn message(&self, letter: &Letter) -> Publish {
        let mut message = Publish::new(topic(letter), letter.payload(), 2);
        if self.has_keys {
            message = message.with_user_property("x-idempotency-key", &key(letter));
        }
        if letter.is_for_room() {
            message = message.with_user_property("x-userids", &letter.to.join(","));
        }
        message
    }

    /// Publishes over HTTP, and returns whether the broker has confirmed that.
    pub fn post(&self, api: SocketAddr, letter: &Letter, violations: &Violations) -> bool {
        let mut body = json!({"topic": topic(letter), "payload": letter.payload(), "qos": 2});
        if self.has_keys {
            body["idempotency_key"] = json!(key(letter));
        }
        if letter.is_for_room() {
            body["userids"] = json!(letter.to);
        }
        let bearer = format!("Bearer {}", self.token);
        let headers = [("Authorization", bearer.as_str()), ("Content-Type", "application/json")];
        let Ok(response) = request(api, "POST", "/api/v1/publish", &headers, Some(body.to_string().as_bytes())) else {
            return false;
        };
        if !matches!(response.status, 200 | 503) {
            violations.add(Kind::ForwardRefused, format!("`{letter}`: HTTP {} {}", response.status, response.text()));
        }
        response.status == 200
    }
}

fn topic(letter: &Letter) -> String {
    letter.topic_of(if letter.is_for_room() { "{userid}" } else { &letter.to[0] })
}

fn key(letter: &Letter) -> String {
    format!("{}:{}", letter.sender, letter.number)
}
