//! Exchanges in the import, the management API and the REST API.

use ciqadamq_tests::rabbitmq::{PASSWORD, definitions, import, start};
use ciqadamq_tests::{Broker, eventually};
use serde_json::{Value, json};

fn exchange(name: &str, kind: &str, arguments: &Value) -> Value {
    json!({
        "name": name, "vhost": "/", "type": kind, "durable": true, "auto_delete": false, "internal": false,
        "arguments": arguments,
    })
}

fn binding(source: &str, [kind, destination]: [&str; 2], key: &str, arguments: &Value) -> Value {
    json!({
        "source": source, "vhost": "/", "destination": destination, "destination_type": kind, "routing_key": key,
        "arguments": arguments,
    })
}

fn listed(broker: &Broker, query: &str) -> Vec<String> {
    let page = broker.rest.get(&format!("/api/v1/exchanges{query}")).json();
    page["exchanges"].as_array().unwrap().iter().map(|one| one["name"].as_str().unwrap().into()).collect()
}

#[test]
fn an_import_creates_exchanges_that_every_api_shows() {
    let (broker, api) = start();
    let none = json!({});
    let mut file = definitions([("device", "^status$", r"^chat\.u1\.")]);
    let exchanges = json!([
        exchange("inbound", "topic", &json!({"alternate-exchange": "sorted"})),
        exchange("sorted", "headers", &none)
    ]);
    let arguments =
        json!({"x-queue-type": "classic", "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"});
    let queues = json!([{"name": "work", "vhost": "/", "durable": true, "auto_delete": false, "arguments": arguments}]);
    let mut bindings = vec![
        binding("inbound", ["queue", "work"], "status.*", &none),
        binding("sorted", ["queue", "work"], "", &json!({"x-match": "any", "kind": 1})),
        binding("amq.topic", ["exchange", "inbound"], "status.#", &none),
    ];
    file["exchanges"] = exchanges.clone();
    file["queues"] = queues.clone();
    bindings.push(binding("absent", ["queue", "work"], "", &none));
    file["bindings"] = bindings.clone().into();
    bindings.pop();
    assert_eq!(api.call("POST", "definitions", &file).status, 400);
    for (options, created, new_bindings) in [(&["--dry-run"][..], 2, 1), (&[], 2, 1), (&[], 0, 0)] {
        let report = import(&broker, &file, options);
        assert_eq!(
            (&report["exchanges"]["created"], &report["exchanges"]["new_bindings"]),
            (&created.into(), &new_bindings.into())
        );
        assert_eq!(report["queues"]["new_bindings"], 2 * new_bindings);
        assert!(report["queues"]["findings"].to_string().contains("no exchange 'absent'"), "{report:#}");
    }
    api.publish("status.u1", "low");
    eventually("it has the message", || {
        (broker.rest.get("/api/v1/queues/work").json()["queue"]["ready"] == 1).then_some(())
    });

    let export = api.ok("GET", "definitions", &Value::Null);
    assert_eq!([&export["exchanges"], &export["queues"], &export["bindings"]], [&exchanges, &queues, &bindings.into()]);
    let built_in = ["amq.default", "amq.direct", "amq.fanout", "amq.headers", "amq.match", "amq.topic"];
    assert_eq!(listed(&broker, ""), [&built_in[..], &["inbound", "sorted"]].concat());
    assert_eq!(listed(&broker, "?after=amq.match&limit=2"), ["amq.topic", "inbound"]);
    assert_eq!(broker.rest.get("/api/v1/exchanges?limit=1").json()["next"], "amq.default");
    assert_eq!(listed(&broker, "?after=amq.default&limit=1"), ["amq.direct"]);
    for name in listed(&broker, "") {
        assert_eq!(broker.rest.get(&format!("/api/v1/exchanges/{name}")).json()["exchange"]["name"], name);
    }
    let shown = broker.rest.get("/api/v1/exchanges/inbound").json();
    assert!(shown["outgoing"][0]["destination"] == "work" && shown["incoming"][0]["key"] == "status.#", "{shown}");
    let work = broker.rest.get("/api/v1/queues/work").json();
    assert!(
        work["queue"]["dead_letter_key"] == "dead" && work["other_bindings"][1]["arguments"]["kind"] == 1,
        "{work}"
    );
    assert_eq!(work["queue"]["dead_letter_exchange"], "amq.default");

    let delete = |name: &str| broker.rest.delete(&format!("/api/v1/exchanges/{name}")).status;
    assert_eq!(["inbound", "inbound", "sorted", "amq.topic"].map(delete), [204, 404, 204, 400]);
    assert_eq!(api.ok("GET", "definitions", &Value::Null)["bindings"], json!([]));
    api.ok("POST", "definitions", &export);
    assert_eq!(api.ok("GET", "definitions", &Value::Null), export);
    eventually("the changes are audited", || broker.log().contains("exchange_changed").then_some(()));
}

#[test]
fn the_report_names_lost_forwarding_and_counts_limited_users_who_can_publish() {
    let (broker, _api) = start();
    let mut file = definitions([("backend", ".*", ".*"), ("wide", "^a$", "^a$"), ("narrow", "^b$", "^b$")]);
    for row in 0..2 {
        file["permissions"][row]["write"] = ".*".into();
    }
    file["exchanges"] = json!([
        exchange("hashed", "x-consistent-hash", &json!({})),
        exchange("inbound", "topic", &json!({"alternate-exchange": "hashed"})),
    ]);
    file["queues"] = json!([{"name": "work", "vhost": "/", "arguments": {"x-dead-letter-exchange": "hashed"}}]);
    let report = import(&broker, &file, &["--dry-run"]);
    assert_eq!(report["exchanges"]["limited_writers"], 1);
    for (part, text) in [
        ("notes", "can publish to an imported exchange over AMQP (1)"),
        ("exchanges", "drops unroutable messages"),
        ("queues", "drops its dead letters"),
    ] {
        assert!(report[part].to_string().contains(text), "{text}: {report:#}");
    }
}

#[test]
fn a_caller_changes_exchanges_within_its_permissions() {
    let (_broker, api) = start();
    api.ok("PUT", "users/worker", &json!({"password": PASSWORD, "tags": "management"}));
    let own = r"^(own.*|amq\.topic)$";
    api.ok("PUT", "permissions/%2F/worker", &json!({"configure": "^own", "write": own, "read": own}));
    api.set_topics("worker", r"^jobs\.", r"^jobs\.");
    api.ok("PUT", "exchanges/%2F/foreign", &json!({"type": "direct"}));
    let call = |method: &str, path: &str, body: &Value| {
        api.send(Some(("worker", PASSWORD)), method, &format!("/api/{path}"), &body.to_string())
    };
    let fanout = json!({"type": "fanout"});
    let key = |key: &str| json!({"routing_key": key, "arguments": {"n": 1}});
    for (method, path, body, status) in [
        ("PUT", "exchanges/%2F/own", &fanout, 201),
        ("PUT", "exchanges/%2F/own", &fanout, 204),
        ("PUT", "exchanges/%2F/own", &json!({"type": "topic"}), 400),
        ("PUT", "exchanges/%2F/own2", &json!({"type": "x-random"}), 400),
        ("PUT", "exchanges/%2F/other", &fanout, 401),
        ("PUT", "queues/%2F/own", &json!({"arguments": {"x-dead-letter-exchange": "foreign"}}), 401),
        ("DELETE", "exchanges/%2F/foreign", &fanout, 401),
        ("POST", "bindings/%2F/e/own/e/amq.topic", &key("jobs.#"), 401),
        ("POST", "bindings/%2F/e/foreign/e/own", &key("jobs.#"), 401),
        ("POST", "bindings/%2F/e/amq.topic/e/own", &key("#"), 401),
        ("POST", "bindings/%2F/e/amq.topic/e/own", &key("jobs"), 401),
        ("POST", "bindings/%2F/e/amq.topic/e/own", &key("jobs.new"), 201),
        ("POST", "exchanges/%2F/own/publish", &fanout, 400),
    ] {
        assert_eq!(call(method, path, body).status, status, "{method} {path} {body}");
    }
    let rows = api.ok("GET", "exchanges/%2F/own/bindings/destination", &Value::Null);
    assert_eq!(api.ok("GET", "exchanges/%2F/amq.topic/bindings/source", &Value::Null), rows);
    let path = format!("bindings/%2F/e/amq.topic/e/own/{}", rows[0]["properties_key"].as_str().unwrap());
    assert_eq!(api.ok("GET", &path, &Value::Null), rows[0]);
    for path in [&*path, "exchanges/%2F/own"] {
        assert_eq!([(); 2].map(|()| call("DELETE", path, &Value::Null).status), [204, 404], "{path}");
    }
}
