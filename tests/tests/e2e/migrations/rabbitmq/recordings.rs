//! Replays what RabbitMQ 4.2.5 answered. The recordings are in `tests/fixtures/rabbitmq`.

use ciqadamq_tests::mqtt::id;
use ciqadamq_tests::rabbitmq::{ADMIN, PASSWORD, allows, compatible, import, start};
use ciqadamq_tests::{Broker, Client, Connect, Link, Version};
use serde_json::Value;

use super::narrowed;

pub const DEFINITIONS: &str = include_str!("../../../../fixtures/rabbitmq/definitions.json");
const PASSWORDS: &str = include_str!("../../../../fixtures/rabbitmq/passwords.json");
const VERDICTS: &str = include_str!("../../../../fixtures/rabbitmq/verdicts.tsv");
const API_CALLS: &str = include_str!("../../../../fixtures/rabbitmq/api.jsonl");
const TOOL_CALLS: &str = include_str!("../../../../fixtures/rabbitmq/clients.jsonl");

/// Lines of `api.jsonl` that get another status on purpose.
const OTHER_STATUS: &[(usize, u16)] = &[
    // RabbitMQ fails with 500 on `"tags": null`.
    (20, 400),
    // There is one vhost.
    (113, 404),
    (114, 404),
    (115, 404),
    // `auth/hash_password` would put a password into a URL.
    (133, 404),
    // Invalid definitions change nothing.
    (149, 404),
];
/// Lines whose bodies describe the server itself.
const OTHER_BODY: &[usize] = &[71, 72, 73, 111, 112, 116, 117, 123, 126, 128, 136, 137];

#[test]
fn every_verdict_agrees_or_is_a_denial_for_a_reported_user() {
    let broker = Broker::start(compatible());
    let report = import(&broker, DEFINITIONS, &[]);
    let named = narrowed(&report);
    let expected = "50%off,anna smith,app:legacy,cert-only,half-made,jürgen,provisioner,stager,team/bot,wrong-exchange";
    assert_eq!(named, expected.split(',').collect());
    let accounts: Vec<Value> = serde_json::from_str(PASSWORDS).unwrap();
    assert_eq!(VERDICTS.lines().count(), 201);
    for line in VERDICTS.lines().skip(1) {
        let [user, login, client_id, action, topic, verdict, ..] = line.split('\t').collect::<Vec<_>>()[..] else {
            panic!("{line}")
        };
        let password = accounts.iter().find(|account| account["name"] == user).unwrap()["password"].as_str();
        for version in Version::COMMON {
            let connect = Connect::new(version, Link::Tcp, client_id).login(login, password.unwrap_or("none"));
            let ours = allows(broker.tcp, &connect, action, topic, 1);
            assert!(ours == (verdict == "allow") || (!ours && named.contains(user)), "{version:?} {line}");
        }
    }
    for account in accounts.iter().filter(|account| !named.contains(account["name"].as_str().unwrap())) {
        let user = broker.rest.get(&format!("/api/v1/users/{}", account["name"].as_str().unwrap())).json();
        let userid = user["userid"].as_str().filter(|userid| !userid.starts_with("rmq-"));
        assert_eq!(userid, account["userid"].as_str(), "{account}");
        assert!(user["superuser"] == false && user["admin"] == false, "{user}");
    }
}

#[test]
fn the_management_api_answers_as_rabbitmq_did() {
    let (broker, api) = start();
    let connect =
        |user: &str, password: &str| broker.connect(&Connect::new(Version::V5, Link::Tcp, user).login(user, password));
    let mut phone = None;
    for (line, text) in (1..).zip(API_CALLS.lines()) {
        let call: Value = serde_json::from_str(text).unwrap();
        let mut path =
            call["path"].as_str().unwrap().replace("listener/20183", &format!("listener/{}", broker.tcp.port()));
        if [71, 93, 105].contains(&line) {
            phone.insert(connect("u1", "p").accepted().0).subscribe(&["chat/id1/#"]);
        }
        if line == 91 {
            let connections = api.ok("GET", "connections?columns=name,client_properties.client_id", &Value::Null);
            assert_eq!(connections[0]["client_properties"]["client_id"], "u1");
            path =
                format!("/api/connections/{}", connections[0]["name"].as_str().unwrap().replace(" -> ", "%20-%3E%20"));
        }
        let login = call.get("auth").map_or(Some((ADMIN, PASSWORD)), |auth| auth[0].as_str().zip(auth[1].as_str()));
        let response = api.send(login, call["method"].as_str().unwrap(), &path, &body_of(&call));
        let context = format!("line {line}: {text}\n{}", response.text());
        if let Some((_, status)) = OTHER_STATUS.iter().find(|(known, _)| *known == line) {
            assert_eq!(response.status, *status, "{context}");
            continue;
        }
        assert_eq!(call["status"], response.status, "{context}");
        match &call["response"] {
            empty if empty == "" => assert_eq!(response.text(), "", "{context}"),
            failure if response.status != 200 => assert_eq!(response.json()["error"], failure["error"], "{context}"),
            _ if OTHER_BODY.contains(&line) => {}
            body => assert_eq!(without_hashes(response.json()), without_hashes(body.clone()), "{context}"),
        }
        match call["then"].as_str().unwrap_or_default() {
            "connection: closed" => drop(phone.take().unwrap().expect_closed()),
            then if then.starts_with("subscriber got [{") => expect_message(phone.as_mut().unwrap(), then),
            then if then.starts_with("login with") => {
                let user = call["request"]["users"][0]["name"].as_str().unwrap_or("u1");
                let answer = connect(user, then.split('"').nth(1).unwrap_or("p"));
                assert_eq!(answer.is_accepted(), then.ends_with("0x0"), "{context}");
            }
            _ => {}
        }
    }
}

#[test]
fn the_requests_of_four_tools_get_their_recorded_status() {
    let (_broker, api) = start();
    for text in TOOL_CALLS.lines() {
        let call: Value = serde_json::from_str(text).unwrap();
        let mut body = body_of(&call);
        if body == "(the definitions)" {
            body = api.ok("GET", "definitions", &Value::Null).to_string();
        }
        let send = || {
            api.send(Some((ADMIN, PASSWORD)), call["method"].as_str().unwrap(), call["path"].as_str().unwrap(), &body)
        };
        // This lease was revoked after its user had been deleted.
        if call["operation"] == "lease revoke" && call["status"] == 404 {
            assert_eq!(send().status, 204);
        }
        assert_eq!(call["status"], send().status, "{text}");
    }
}

fn expect_message(subscriber: &mut Client, recorded: &str) {
    let message = subscriber.message();
    let (topic, payload, qos) = (&message.topic, message.payload.escape_ascii(), message.qos);
    assert!(recorded.contains(&format!("'{topic}', 'payload': b'{payload}', 'qos': {qos}")), "{recorded}: {message:?}");
    for (property, mark) in
        [(id::USER_PROPERTY, "b'&"), (id::CONTENT_TYPE, "text/plain"), (id::CORRELATION_DATA, r"\t")]
    {
        let sent = message.properties.get(property);
        assert_eq!(sent.is_some(), recorded.contains(mark), "{recorded}: {message:?}");
    }
}

fn body_of(call: &Value) -> String {
    match &call["request"] {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        body => body.to_string(),
    }
}

fn without_hashes(value: Value) -> Value {
    match value {
        Value::Array(items) => items.into_iter().map(without_hashes).collect(),
        Value::Object(map) => map
            .into_iter()
            .filter(|(key, _)| !key.contains("hash"))
            .map(|(key, value)| (key, without_hashes(value)))
            .collect(),
        other => other,
    }
}
