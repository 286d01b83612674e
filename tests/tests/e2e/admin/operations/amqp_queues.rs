//! AMQP queues in the REST API and on the command line.

use ciqadamq_tests::programs::text;
use ciqadamq_tests::{Broker, BrokerOptions, Rest, eventually, random_token};
use serde_json::{Value, json};

use super::{column, publish};

/// Creates a queue as the import does.
pub fn declare_queue(broker: &Broker, name: &str, key: &str) {
    let settings = json!({
        "is_durable": true, "is_exclusive": false, "is_auto_delete": false, "is_quorum": false, "rejects_publish": false,
    });
    let queue = json!({"name": name, "settings": settings, "bindings": [key]});
    let step = json!({"queue": {"dry_run": false, "vhost": "/", "queue": queue}});
    let response = eventually("the cluster version has queues", || {
        Some(broker.rest.post("/api/v1/import/rabbitmq", &step)).filter(|response| response.status != 503)
    });
    assert_eq!(response.json()["done"]["new_bindings"], 1, "{}", response.text());
}

/// Creates an exchange that gets the topics under `status` from the MQTT exchange.
pub fn declare_exchange(broker: &Broker, name: &str) {
    let exchange =
        json!({"name": name, "kind": "topic", "is_durable": true, "is_auto_delete": false, "is_internal": false});
    let binding = json!({"source": "amq.topic", "destination": name, "is_to_exchange": true, "key": "status.#"});
    for step in [
        json!({"exchange": {"dry_run": false, "vhost": "/", "exchange": exchange}}),
        json!({"bindings": {"dry_run": false, "vhost": "/", "bindings": [binding]}}),
    ] {
        let response = eventually("the cluster version has exchanges", || {
            Some(broker.rest.post("/api/v1/import/rabbitmq", &step)).filter(|response| response.status != 503)
        });
        assert!(response.text().contains("done"), "{}", response.text());
    }
}

#[test]
fn an_operator_lists_purges_and_deletes_queues() {
    const PATH: &str = "/api/v1/queues/in%2Fbox";
    let token = random_token();
    let broker = Broker::start(BrokerOptions::new().args(&["--log-format", "json"]).env("API_READ_TOKEN", &token));
    let reader = Rest::new(broker.rest.addr, token);
    let config = broker.config().display().to_string();
    let run = |args: &[&str]| text(&broker.run(&[&["--config", &config, "queues"], args].concat()));
    let send = || publish(&broker, json!({"topic": "chat/u1", "payload": "private", "qos": 1}));
    assert!(run(&["list"]).contains("no queues"));
    declare_queue(&broker, "in/box", "chat.#");
    declare_queue(&broker, "jobs", "jobs.*");
    send();
    send();

    assert_eq!(column(&broker, "queues", "ready"), [2, 0]);
    assert_eq!(reader.get("/api/v1/queues?limit=1").json()["next"], "in/box");
    assert_eq!(column(&broker, "queues?after=in/box", "name"), ["jobs"]);
    assert_eq!(reader.get(PATH).json()["binding_keys"], json!(["chat.#"]));
    assert_eq!([reader.delete(PATH).status, reader.delete(&format!("{PATH}/messages")).status], [403, 403]);
    assert!(run(&["list"]).contains("in/box  2"));
    assert!(run(&["show", "in/box"]).contains("chat.#"));

    assert!(run(&["purge", "in/box"]).contains("discarded 2 messages"));
    send();
    assert!(run(&["delete", "in/box"]).contains("deleted in/box, and discarded 1 message"));
    assert_eq!(broker.rest.metric("ciqadamq_session_store_stored_total", &[]), 3.0, "a purge counts as a message");
    assert_eq!(column(&broker, "queues", "name"), ["jobs"]);
    for command in ["show", "purge", "delete"] {
        assert!(run(&[command, "in/box"]).contains("no such queue; `ciqadamq queues list`"), "{command}");
    }

    let audited = eventually("both changes are audited", || {
        let is_own = |event: &Value| event["event"] == "queue_changed" && event["by"] == "management";
        Some(broker.audit_events().into_iter().filter(is_own).collect::<Vec<_>>()).filter(|own| own.len() == 2)
    });
    for (event, (action, count)) in audited.iter().zip([("purge", 2), ("delete", 1)]) {
        assert!(event["queue"] == "in/box" && event["action"] == action && event["count"] == count, "{event}");
        assert!(event["peer"].is_string(), "{event}");
    }
}
