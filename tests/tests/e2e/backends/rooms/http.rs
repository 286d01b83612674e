//! Lists and properties over HTTP and on the command line.

use std::fs;

use serde_json::json;

use super::*;

#[track_caller]
fn run(broker: &Broker, args: &[&str]) -> String {
    fs::write(broker.dir().join("token"), &broker.rest.token).unwrap();
    let output =
        broker.run(&[args, &["--api", &format!("http://{}", broker.rest.addr), "--token-file", "token"]].concat());
    assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn the_response_names_the_users_without_a_session_and_a_receipt_names_its_message() {
    let broker = Broker::start_default();
    let ann = broker.user("ann");
    broker.leave_session(&ann, "phone", &["chat/ann/#"]);
    let mut receipts = broker.client(&broker.superuser("root"), Version::V5, "receipts");
    receipts.subscribe(&["$events/delivered/+"]);
    let properties = json!({"content_type": "text/plain", "response_topic": "replies", "correlation_data": "/wA=",
        "correlation_data_encoding": "base64", "user_properties": [["a", "1"], ["a", "2"]]});
    let mut room =
        json!({"topic": TOPIC, "payload": "room", "qos": 1, "userids": ["ann", "bob"], "properties": properties});
    room["properties"]["message_expiry_secs"] = json!(600);
    room["properties"]["utf8_payload"] = json!(true);
    let empty = json!({"topic": TOPIC, "payload": "x", "userids": []});
    let response = broker.rest.post("/api/v1/publish", &json!({"messages": [empty, room]})).json();
    assert_eq!(response, json!({"published": 2, "unmatched": [0], "no_session": [{"message": 1, "userid": "bob"}]}));

    let by_property = json!({"topic": TOPIC, "payload": "x", "properties": {"user_properties": [["x-userids", "cy"]]}});
    assert_eq!(broker.rest.post("/api/v1/publish", &by_property).json()["no_session"][0]["userid"], "cy");

    let mut both = by_property.clone();
    for (userids, without_session) in
        [(json!(["dee"]), json!([{"message": 0, "userid": "dee"}])), (json!([]), json!([]))]
    {
        both["userids"] = userids;
        assert_eq!(broker.rest.post("/api/v1/publish", &both).json()["no_session"], without_session);
    }
    both["userids"] = json!(null);
    for null_list in [both, json!({"topic": TOPIC, "payload": "x", "userids": null})] {
        let refusal = broker.rest.post("/api/v1/publish", &null_list);
        assert!(refusal.status == 400 && refusal.text().contains("is null"), "{}", refusal.text());
    }

    let mut phone = broker.resume_session(&ann, "phone");
    let message = phone.expect(&inbox("ann"), "room");
    assert_eq!(message.properties.number(id::PAYLOAD_FORMAT), Some(1));
    assert!(message.properties.number(id::MESSAGE_EXPIRY).is_some_and(|secs| (500..=600).contains(&secs)));
    let receipt = receipts.message().event("delivered");
    for (name, value) in properties.as_object().unwrap() {
        assert_eq!(&receipt[name], value, "{name}");
    }
}

#[test]
fn an_invalid_list_or_property_refuses_the_batch_and_names_its_field() {
    let broker = Broker::start_default();
    let mut watcher = broker.watch();
    let good = json!({"topic": TOPIC, "payload": "/w==", "encoding": "base64", "userids": ["ann"]});
    let too_long: Vec<_> = (0..=1000).map(|number| format!("u{number}")).collect();
    for (key, value, field) in [
        ("userids", json!(["ann", "a,b"]), "userids[1]"),
        ("userids", json!("ann"), "userids"),
        ("userids", json!(too_long), "userids"),
        ("topic", json!("chat/ann"), "userids"),
        ("retain", json!(true), "userids"),
        ("properties", json!({"response_topic": "a/#"}), "properties.response_topic"),
        ("properties", json!({"content_type": "a\0"}), "properties.content_type"),
        ("properties", json!({"user_properties": {"a": "b"}}), "properties.user_properties"),
        ("properties", json!({"message_expiry_secs": 0}), "properties.message_expiry_secs"),
        ("properties", json!({"utf8_payload": true}), "payload"),
    ] {
        let mut bad = good.clone();
        bad[key] = value;
        let response = broker.rest.post("/api/v1/publish", &json!({"messages": [good, bad]}));
        assert_eq!((response.status, &response.json()["field"]), (400, &json!(format!("messages[1].{field}"))));
    }
    assert_eq!(watcher.seen(), []);
}

#[test]
fn a_room_is_stored_and_backed_up_once_and_restored_for_each_member() {
    let broker = Broker::start_default();
    let members: Vec<_> = (0..20).map(|number| broker.user(&format!("u{number}"))).collect();
    members.iter().for_each(|user| broker.leave_session(user, &user.userid, &[&inbox(&user.userid)]));
    let userids: Vec<_> = members.iter().map(|user| user.userid.as_str()).chain(["nobody"]).collect();
    let payload = "x".repeat(100_000);
    let said = run(&broker, &["publish", TOPIC, &payload, "--qos", "1", "--to", &userids.join(", ")]);
    assert!(said.ends_with("no session has subscribed for: nobody\n"), "{said}");
    assert!((100_000.0..103_000.0).contains(&broker.rest.metric("ciqadamq_session_store_bytes", &[])));

    run(&broker, &["backup", "room.backup"]);
    let backup = broker.dir().join("room.backup");
    assert!(fs::metadata(&backup).unwrap().len() < 120_000);
    let restored = Broker::start_default();
    run(&restored, &["restore", backup.to_str().unwrap()]);
    for user in [&members[0], &members[19]] {
        restored.resume_session(user, &user.userid).expect(&inbox(&user.userid), &payload);
    }
}
