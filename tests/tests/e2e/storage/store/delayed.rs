//! Delayed messages have an owner, limits and a way out.

use std::time::{SystemTime, UNIX_EPOCH};

use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{Broker, BrokerOptions, Outcome, Version, eventually};
use serde_json::{Value, json};

use super::backend;

const QUOTA_EXCEEDED: Outcome = Outcome::Acked(0x97);

fn start() -> Broker {
    Broker::start(BrokerOptions::new().set("plugins.enable", ["rmqtt-delayed"]).set("limits.delayed_per_user", 2))
}

#[track_caller]
fn list(broker: &Broker, query: &str) -> Vec<Value> {
    broker.rest.get(&format!("/api/v1/delayed{query}")).json()["delayed"].as_array().unwrap().clone()
}

#[test]
fn a_users_delayed_messages_have_limits_and_end_with_it() {
    let broker = start();
    let ua = broker.user("ua");
    let mut phone = broker.client(&ua, Version::V5, "phone");
    let mut delay = |secs: u32| phone.publish(&Publish::new(format!("$delayed/{secs}/chatsync"), "private", 1));
    assert_eq!(delay(3_153_600_000), QUOTA_EXCEEDED);
    assert_eq!(delay(999_999_999), QUOTA_EXCEEDED);
    assert_eq!([delay(3600), delay(7200), delay(60)], [Outcome::Acked(0), Outcome::Acked(0), QUOTA_EXCEEDED]);
    let mut old = broker.client(&ua, Version::V311, "old");
    assert!(matches!(old.publish(&Publish::new("$delayed/60/chatsync", "private", 1)), Outcome::Closed(_)));
    backend(&broker).publish_burst((0..3).map(|_| Publish::new("$delayed/999999999/chat/ua/m", "later", 1)));
    assert_eq!(broker.rest.metric("ciqadamq_session_store_delayed", &[]), 5.0);

    let own = list(&broker, &format!("?username={}", ua.username));
    assert_eq!((own.len(), &own[0]["topic"], &own[0]["owner"]), (2, &json!("chatsync"), &json!(ua.username)));
    let first = own[0]["id"].as_str().unwrap();
    assert_eq!(list(&broker, &format!("?after={first}&limit=1")), own[1..]);
    let text = broker.cli("delayed list", 0);
    assert!(text.contains(first) && !text.contains("private"), "{text}");
    broker.cli(&format!("delayed cancel {first}"), 0);
    assert!(broker.log().contains("delayed_cancelled"));
    assert_eq!(broker.rest.delete(&format!("/api/v1/delayed/{first}")).status, 404);
    assert_eq!(broker.rest.get("/api/v1/delayed?after=soon").status, 400);
    assert_eq!(delay(60), Outcome::Acked(0));

    broker.rest.delete_user(&ua.username);
    eventually("only the backend's remain", || (list(&broker, "").len() == 3).then_some(()));
}

#[test]
fn the_operator_is_warned_before_a_user_has_too_many_delayed_messages() {
    let broker = start();
    let mut phone = broker.client(&broker.user("ua"), Version::V5, "phone");
    let warned_users = [(); 2].map(|()| {
        phone.publish_ok("$delayed/3600/chatsync", "later", 1);
        broker.rest.metric("ciqadamq_session_store_users_near_limit", &["delayed"])
    });
    assert_eq!(warned_users, [0.0, 1.0]);
    let problem = broker.rest.wait_for_problem("near_limit", "ua");
    assert!(problem["remedy"].as_str().unwrap().contains("limits.delayed_per_user"), "{problem}");
}

#[test]
fn a_unix_time_is_the_time_of_publication() {
    let broker = start();
    let mut backend = backend(&broker);
    backend.subscribe(&["chat/ua/m"]);
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    for (time, text) in [(now + 3600, "in an hour"), (now + 1, "soon"), (now - 3600, "overdue")] {
        backend.publish_ok(&format!("$delayed/{time}/chat/ua/m"), text, 1);
    }
    let mut texts = [(); 2].map(|()| backend.message().text());
    texts.sort();
    assert_eq!(texts, ["overdue", "soon"]);
    let [waiting] = &list(&broker, "")[..] else { panic!("one message must wait") };
    assert!((now + 3600..now + 3602).contains(&(waiting["due_at"].as_u64().unwrap() / 1000)), "{waiting}");
}
