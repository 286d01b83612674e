//! Each protocol says why it refuses a purpose.

use ciqadamq_tests::amqp::{self, table};

use super::*;
use crate::backends::rooms::mqtt::refusal;
use crate::backends::rooms::online;

const KEY: &str = "x-idempotency-key";
const IMPLEMENTATION_SPECIFIC_ERROR: u8 = 0x83;
const PRECONDITION_FAILED: u16 = 406;

#[test]
fn the_api_names_the_field_and_publishes_nothing() {
    let broker = Broker::start_default();
    let mut tab = online(&broker, &broker.user("bob"));
    for (mut message, field, words) in [
        (json!({"events": ["presence"]}), "events", "offline and delivered"),
        (json!({"events": "offline"}), "events", "an array"),
        (json!({"properties": {"user_properties": [[EVENTS, "push"]]}}), "events", "offline and delivered"),
        (json!({"online_only": true, "qos": 1}), "online_only", "QoS 0"),
        (json!({"online_only": true, "retain": true}), "online_only", "retained"),
        (json!({"online_only": true, "idempotency_key": "k"}), "online_only", "idempotency key"),
    ] {
        message["topic"] = json!(INBOX);
        message["payload"] = json!("refused");
        let batch = json!({"messages": [{"topic": INBOX, "payload": "before"}, message]});
        let response = broker.rest.post("/api/v1/publish", &batch);
        assert!(response.status == 400 && response.text().contains(words), "{}", response.text());
        assert_eq!(response.json()["field"], format!("messages[1].{field}"));
    }
    post(&broker, &json!({"topic": INBOX, "payload": "accepted", "qos": 1, "online_only": false, "events": null}));
    tab.expect(INBOX, "accepted");
}

#[test]
fn mqtt_gives_a_reason_string_or_disconnects_at_qos_0() {
    let options = BrokerOptions::new().set("plugins.enable", ["rmqtt-delayed"]);
    let broker = Broker::start(options);
    let root = broker.superuser("root");
    let mut tab = online(&broker, &broker.user("bob"));
    let mut backend = broker.clean_client(&root, "backend");
    let delayed = format!("$delayed/1/{INBOX}");
    for (topic, name, value, words) in [
        (INBOX, EVENTS, "offline,read", "offline and delivered"),
        (INBOX, ONLINE_ONLY, "yes", "true or false"),
        (INBOX, ONLINE_ONLY, "true", "QoS 0"),
        (delayed.as_str(), EVENTS, "", "delayed"),
    ] {
        let (code, reason) = refusal(&mut backend, &Publish::new(topic, "refused", 1).with_user_property(name, value));
        assert!(code == IMPLEMENTATION_SPECIFIC_ERROR && reason.contains(words), "{code:#x}: {reason}");
    }
    let plain = || Publish::new(INBOX, "refused", 0);
    for message in [plain().retained(), plain().with_user_property(KEY, "k"), Publish::new(delayed, "refused", 0)] {
        let mut backend = broker.clean_client(&root, "unacknowledged");
        backend.send_publish(&message.with_user_property(ONLINE_ONLY, "true"));
        assert_eq!(backend.expect_closed(), Some(IMPLEMENTATION_SPECIFIC_ERROR));
    }

    // The backend's own properties leave room for 128 forwarded ones.
    let with_forwarded = |count: usize, text: &str| {
        let own = [(KEY, text), (EVENTS, ""), (ONLINE_ONLY, "false")];
        let message =
            own.iter().fold(to_users("bob", text, 1), |all, (name, value)| all.with_user_property(name, value));
        (0..count).fold(message, |all, number| all.with_user_property(&format!("p{number}"), "v"))
    };
    for count in [129, 200] {
        let outcome = broker.clean_client(&root, "careless").publish(&with_forwarded(count, "refused"));
        assert!(matches!(outcome, Outcome::Closed(_)), "{count}: {outcome:?}");
    }
    assert_eq!(backend.publish(&with_forwarded(128, "accepted")), Outcome::Acked(0));
    assert_eq!(tab.expect(INBOX, "accepted").user_properties().len(), 128);
}

#[test]
fn amqp_closes_the_channel_with_the_reason() {
    let node = Native::start(BrokerOptions::new());
    let mut channel = node.backend();
    let persistent = || amqp::Message::new(INBOX_KEY, "refused");
    let for_queue = amqp::Message::direct("jobs", "refused").with(|all| all.delivery_mode = Some(1));
    for (message, name, value, words) in [
        (persistent(), EVENTS, "dropped".into(), "offline and delivered"),
        (persistent(), EVENTS, amqp::Value::Void, "offline and delivered"),
        (persistent(), ONLINE_ONLY, amqp::Value::Bool(true), "QoS 0"),
        (for_queue, ONLINE_ONLY, "true".into(), "enters no queue"),
    ] {
        let message = message.with(|all| all.headers = table([(name, value)]));
        channel.expect_channel_close(PRECONDITION_FAILED, |channel| channel.publish(&message));
        assert!(channel.close_text.contains(words), "{}", channel.close_text);
    }
}
