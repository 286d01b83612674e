//! The content of the requests, and their schemas.

use std::collections::BTreeSet;
use std::time::UNIX_EPOCH;

use ciqadamq_tests::mqtt::{self, id};
use ciqadamq_tests::rooms::to_users;

use super::*;

#[test]
fn a_signed_request_has_the_whole_payload_the_properties_and_the_sender() {
    let app = Application::start();
    app.respond(|_| Some(202));
    let broker = Broker::start(app.options());
    let mut ann = phone(&broker, "ann");
    let binary = with_all_properties(Publish::new(TOPIC, [0xFF, 0, 1], 2));
    ann.publish(&binary.with_user_property("x-userids", "bob").with_user_property("x-idempotency-key", "k"));
    let large = "é\"\n".repeat(50_000);
    ann.publish_ok(TOPIC, &large, 0);
    app.accepted(2);
    broker.rest.post("/api/v1/publish", &json!({"topic": TOPIC, "payload": "", "qos": 1}));

    let requests = app.accepted(3);
    let first = &requests[0];
    let properties = json!({
        "content_type": "image/png", "response_topic": "chat/ann", "message_expiry_secs": 600,
        "correlation_data": "/g==", "correlation_data_encoding": "base64", "user_properties": [["tag", "a"], ["tag", "b"]],
    });
    let expected = json!({
        "id": first.id(), "type": "message", "topic": TOPIC, "sender": "ann", "payload": "/wAB", "encoding": "base64",
        "qos": 2, "retain": false, "at": first.json["at"], "properties": properties,
    });
    assert_eq!(first.json, expected);
    assert_eq!(first.line, "POST /index.php?route=mqtt HTTP/1.1");
    assert_eq!(first.headers["content-type"], "application/json");
    for secs in [first.headers["webhook-timestamp"].parse().unwrap(), first.json["at"].as_u64().unwrap() / 1000] {
        assert!(UNIX_EPOCH.elapsed().unwrap().as_secs().abs_diff(secs) < 300, "{secs}");
    }
    assert!(requests[1].json["payload"] == large && requests[1].json["encoding"] == "utf8");
    assert_eq!(json!([requests[2].json["sender"], requests[2].json["properties"]]), json!([null, {}]));
    assert!(requests.iter().all(|request| request.is_signed_with(SECRET)));
    check_schemas(&broker, &requests);
    eventually("the metric counts them", || (count_requests(&broker, "ok") == 3).then_some(()));
    let shown = broker.cli(&format!("queues show --group {GROUP}"), 0);
    assert!(shown.contains(&format!("$bridge/{GROUP}, on node 0")), "{shown}");
}

#[test]
fn all_four_events_arrive_as_the_openapi_document_describes_them() {
    let app = Application::start();
    let broker = Broker::start(app.options().set(FILTERS, ["$events/#"]).set("mqtt.max_mqueue_len", 1));
    let bob = broker.user("bob");
    broker.leave_session(&bob, "phone", &["chat/bob"]);
    let mut backend = broker.clean_client(&broker.superuser("backend"), "backend");
    let event = |kind: &str| {
        let topic = format!("$events/{kind}/bob");
        let found = app.wait_for(1, |request| request.json["type"] == kind && request.json["topic"] == topic);
        found[0].json["event"].clone()
    };
    backend.publish(&with_all_properties(Publish::new("chat/bob", "first", 1)));
    assert_eq!(event("offline")["payload"], "first");
    backend.publish_ok("chat/bob", "second", 1);
    assert_eq!(event("dropped")["reason"], "queue_full");
    let mut phone = broker.resume_session(&bob, "phone");
    phone.expect("chat/bob", "second");
    assert_eq!(event("delivered")["clientid"], "phone");
    assert_eq!(event("presence")["online"], true);
    check_schemas(&broker, &app.requests());
}

#[test]
fn each_member_of_a_room_gets_its_copy_and_its_push_with_an_id_of_its_own() {
    let app = Application::start();
    let broker = Broker::start(app.options().set(FILTERS, ["$events/offline/+", "chat/+/inbox"]));
    for userid in ["ann", "bob"] {
        broker.leave_session(&broker.user(userid), userid, &[&format!("chat/{userid}/inbox")]);
    }
    broker.clean_client(&broker.superuser("backend"), "backend").publish(&to_users("ann,bob,cy", "hello", 1));

    let requests = app.accepted(6);
    assert_eq!(requests.iter().map(Request::id).collect::<BTreeSet<_>>().len(), 6);
    for (userid, reason) in [("ann", "offline"), ("bob", "offline"), ("cy", "no_session")] {
        let inbox = format!("chat/{userid}/inbox");
        let push = &requests.iter().find(|request| request.json["event"]["userid"] == userid).unwrap().json["event"];
        assert_eq!(json!([push["reason"], push["topic"], push["payload"]]), json!([reason, inbox, "hello"]));
        assert!(requests.iter().any(|request| request.json["topic"] == inbox));
    }
}

#[test]
fn requests_run_at_once_up_to_the_limit_and_share_their_connections() {
    const USERS: [&str; 5] = ["ann", "bob", "cy", "dee", "eve"];
    let app = Application::start();
    app.respond(|_| None);
    let broker = Broker::start(app.options().set("http_groups.app.max_requests", 3));
    for userid in USERS {
        send(&mut phone(&broker, userid), 0..10);
    }
    assert_eq!(broker.rest.group(SHARE_NAME)["backlog"], 50);
    assert_eq!(app.held(3).len(), 3);

    app.respond(|_| Some(200));
    let requests = app.accepted(50);
    for userid in USERS {
        assert_eq!(texts_of(userid, &requests), numbers(0..10));
    }
    assert!(requests.iter().all(|request| request.connection < 25));
}

fn with_all_properties(message: Publish) -> Publish {
    message
        .with_user_property("tag", "a")
        .with_user_property("tag", "b")
        .with(id::CONTENT_TYPE, mqtt::Value::Bytes("image/png".into()))
        .with(id::RESPONSE_TOPIC, mqtt::Value::Bytes("chat/ann".into()))
        .with(id::CORRELATION_DATA, mqtt::Value::Bytes(vec![0xFE]))
        .with(id::MESSAGE_EXPIRY, mqtt::Value::Int(600))
}

#[track_caller]
fn check_schemas(broker: &Broker, requests: &[Request]) {
    let document = broker.rest.get("/api/v1/openapi.json").json();
    let schema = &document["webhooks"]["http_group"]["post"]["requestBody"]["content"]["application/json"]["schema"];
    let variants = parts(&document, schema)[0]["oneOf"].as_array().unwrap();
    for Request { json, .. } in requests {
        let variant = variants.iter().find(|variant| variant["properties"]["type"]["enum"][0] == json["type"]);
        check_fields(&document, variant.unwrap(), json);
    }
}

/// An object must have all required fields, and only described ones.
fn check_fields(document: &Value, schema: &Value, value: &Value) {
    let Some(fields) = value.as_object() else { return };
    let parts = parts(document, schema);
    for name in parts.iter().filter_map(|part| part["required"].as_array()).flatten() {
        assert!(fields.contains_key(name.as_str().unwrap()), "{value} lacks {name}");
    }
    for (name, field) in fields {
        let described = parts.iter().find_map(|part| part["properties"].get(name));
        check_fields(document, described.unwrap_or_else(|| panic!("{schema} lacks {name}")), field);
    }
}

/// Resolves `$ref` and `allOf`.
fn parts<'a>(document: &'a Value, schema: &'a Value) -> Vec<&'a Value> {
    match (schema["$ref"].as_str(), schema["allOf"].as_array()) {
        (Some(target), _) => parts(document, document.pointer(&target[1..]).unwrap()),
        (None, Some(all)) => all.iter().flat_map(|part| parts(document, part)).collect(),
        (None, None) => vec![schema],
    }
}
