//! Policies in the import, the export and a backup, and who may change them.

use std::fs;

use ciqadamq_tests::rabbitmq::{Management, PASSWORD, compatible, definitions, import, start, try_import};
use ciqadamq_tests::{Broker, eventually, free_addresses};
use serde_json::{Value, json};

fn file() -> Value {
    let mut file = definitions([("device", "^status$", "^chat")]);
    file["queues"] = json!([{"name": "orders", "vhost": "/", "arguments": {"x-max-priority": 5}}]);
    file["policies"] = json!([
        {"vhost": "/", "name": "cap", "pattern": "^ord", "definition": {"max-length": 9, "ha-mode": "all"}},
        {"vhost": "/", "name": "devices", "pattern": "^mqtt-", "definition": {"max-length": 70}},
    ]);
    file["parameters"] = json!([
        {
            "vhost": "/", "component": "operator_policy", "name": "guard",
            "value": [["pattern", "^o"], ["definition", [["message-ttl", 9000]]]],
        },
        {"vhost": "/", "component": "shovel", "name": "mover", "value": {}},
    ]);
    file
}

fn check_orders(api: Management) {
    let queue = api.ok("GET", "queues/%2F/orders", &Value::Null);
    assert_eq!([&queue["policy"], &queue["operator_policy"]], ["cap", "guard"]);
    assert_eq!(
        queue["effective_policy_definition"],
        json!({"max-length": 9, "message-ttl": 9000, "queue-mode": "default"})
    );
    assert_eq!(queue["arguments"], json!({"x-max-priority": 5, "x-queue-type": "classic"}));
}

#[test]
fn policies_are_imported_exported_and_backed_up_and_the_rest_is_reported() {
    let (broker, api) = start();
    let mut invalid = file();
    invalid["policies"][1]["definition"]["expires"] = "soon".into();
    let error = String::from_utf8(try_import(&broker, invalid.to_string(), &[]).stderr).unwrap();
    assert!(error.contains("policies[1].definition: expires must be"), "{error}");
    assert_eq!(api.call("POST", "definitions", &invalid).status, 400);
    assert_eq!(import(&broker, &file(), &["--dry-run"])["policies"]["created"], 3);
    assert_eq!(api.ok("GET", "policies", &Value::Null), json!([]));

    let report = import(&broker, &file(), &[]);
    check_orders(api);
    assert_eq!(import(&broker, &file(), &[])["policies"]["unchanged"], 3);
    for notes in [&report["notes"], &api.ok("POST", "definitions", &file())["left_out"]].map(Value::to_string) {
        assert!(["ha-mode", "mqtt.max_mqueue_len = 70", "mover"].iter().all(|part| notes.contains(part)), "{notes}");
        assert!(!notes.contains("guard") && !notes.contains("= 9"), "{notes}");
    }

    let export = api.ok("GET", "definitions/%2F", &Value::Null);
    for path in ["policies/%2F/cap", "operator-policies/%2F/guard", "queues/%2F/orders"] {
        api.ok("DELETE", path, &Value::Null);
    }
    api.ok("POST", "definitions/%2F", &export);
    check_orders(api);

    broker.cli("backup saved", 0);
    let [addr] = free_addresses();
    let restored = Broker::start(compatible().set("rabbitmq.management_addr", addr.to_string()));
    fs::copy(broker.dir().join("saved"), restored.dir().join("saved")).unwrap();
    restored.cli("restore saved", 0);
    check_orders(Management(addr));
}

#[test]
fn a_policy_needs_its_tag_and_the_right_to_its_target() {
    let (broker, api) = start();
    api.create("maker", "^own");
    for (tag, kind, definition, status) in [
        ("monitoring", "policies", json!({"max-length": 1}), 401),
        ("policymaker", "operator-policies", json!({"max-length": 1}), 401),
        ("policymaker", "policies", json!({"dead-letter-exchange": "amq.topic"}), 401),
        ("policymaker", "policies", json!({"dead-letter-routing-key": "chat.bob.m"}), 401),
        ("administrator", "policies", json!({"dead-letter-routing-key": "$events.presence.u1"}), 400),
        ("policymaker", "policies", json!({"max-length": 1}), 201),
    ] {
        api.ok("PUT", "users/maker", &json!({"password": PASSWORD, "tags": tag}));
        let body = json!({"pattern": "^jobs", "definition": definition}).to_string();
        let response = api.send(Some(("maker", PASSWORD)), "PUT", &format!("/api/{kind}/%2F/p"), &body);
        assert_eq!(response.status, status, "{tag} {kind} {body}");
    }
    let is_audited =
        |line: &str| ["policy_changed", "operator", "set", "maker", "peer"].iter().all(|part| line.contains(part));
    eventually("the change is audited", || broker.log().lines().any(is_audited).then_some(()));
}

#[test]
fn a_policymaker_steers_only_messages_that_it_may_read() {
    let (_broker, api) = start();
    api.create("maker", "^own");
    api.ok("PUT", "users/maker", &json!({"password": PASSWORD, "tags": "policymaker"}));
    for (read, topic_read, pattern, status) in [
        (".*", "^own", "^jobs", 401),
        ("^own", ".*", "^jobs", 401),
        ("^own", ".*", "^own", 201),
        (".*", ".*", "^jobs", 201),
    ] {
        api.ok("PUT", "permissions/%2F/maker", &json!({"configure": ".*", "write": ".*", "read": read}));
        api.set_topics("maker", ".*", topic_read);
        for key in ["dead-letter-exchange", "dead-letter-routing-key", "alternate-exchange"] {
            let body = json!({"pattern": pattern, "definition": {key: "own"}}).to_string();
            let path = format!("/api/policies/%2F/{key}-{}", pattern.trim_start_matches('^'));
            assert_eq!(api.send(Some(("maker", PASSWORD)), "PUT", &path, &body).status, status, "{read} {body}");
        }
    }
}
