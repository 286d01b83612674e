//! The backend's input and the users' accounts, with configs/chat.toml. The session state's tests have the variants.

use ciqadamq_tests::amqp::{Exchange, Queue};
use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::rabbitmq::Site;
use ciqadamq_tests::{Broker, BrokerOptions, Outcome, Version, eventually};
use serde_json::{Value, json};

use super::{QUOTA_EXCEEDED, backend, numbers, store, wait_for_line};

#[track_caller]
fn account(broker: &Broker, userid: &str) -> Value {
    broker.rest.get(&format!("/api/v1/store?userid={userid}")).json()["accounts"][0].take()
}

#[test]
fn a_flood_is_refused_at_its_sender_and_the_backend_gets_all_that_was_acknowledged() {
    const QUOTA: usize = 10_000;
    // The flood is larger than a device's queue may be, and need not take its ten seconds.
    let options = BrokerOptions::chat().set("mqtt.max_mqueue_bytes", 1024).set("limits.publish_messages_per_sec", 0);
    let broker = Broker::start(options);
    let root = broker.superuser("root");
    broker.leave_session(&root, "worker", &["$share/workers/chatsync/+"]);
    let [mut ann, mut eve] = ["ann", "eve"].map(|name| broker.client(&broker.user(name), Version::V5, name));
    ann.publish_ok("chatsync/ann", "first", 1);
    eve.publish_burst((0..QUOTA).map(|_| Publish::new("chatsync/eve", "flood", 1)));
    assert_eq!(eve.publish(&Publish::new("chatsync/eve", "refused", 1)), Outcome::Acked(QUOTA_EXCEEDED));
    ann.publish_ok("chatsync/ann", "last", 1);

    wait_for_line(&broker, &["limit reached", "eve", "input_quota", "limits.input_messages_per_user"]);
    assert_eq!(broker.rest.metric("ciqadamq_session_store_limit_reached_total", &["input_quota"]), 1.0);
    wait_for_line(&broker, &["message could not be stored", "the user has reached a limit"]);
    assert_eq!(broker.rest.metric("ciqadamq_session_store_refused_total", &[]), 0.0);
    assert!(broker.rest.metric("ciqadamq_session_store_backend_ratio", &[]) > 0.0);
    assert_eq!(
        (&store(&broker)["accounts"][0]["userid"], &account(&broker, "ann")["input_messages"]),
        (&json!("eve"), &json!(2))
    );
    assert!(broker.cli("store status --userid eve", 0).contains("10000 of 10000"));

    let got = broker.resume_session(&root, "worker").until("chatsync/ann", "last");
    assert_eq!((got.len(), got[0].text()), (QUOTA + 1, "first".to_owned()));
    eve.publish_ok("chatsync/eve", "again", 1);
}

#[test]
fn the_subscriptions_of_all_a_users_sessions_share_one_account() {
    let broker = Broker::start(BrokerOptions::new().set("limits.account_bytes", 4000));
    let eve = broker.user("eve");
    let mut stored = broker.resume_session(&eve, "stored");
    let mut clean = broker.client(&eve, Version::V5, "clean");
    stored.subscribe(&["$share/a/chat/eve/#"]);
    let filters: Vec<_> = (0..20).map(|number| format!("chat/eve/{number}")).collect();
    let codes = clean.try_subscribe(&filters.iter().map(|filter| (filter.as_str(), 1)).collect::<Vec<_>>());
    assert_eq!((codes[0], codes[19]), (1, QUOTA_EXCEEDED));
    assert_eq!(stored.try_subscribe(&[("$share/b/chat/eve/#", 1)]), [QUOTA_EXCEEDED]);
    wait_for_line(&broker, &["limit nearly reached", "eve", "limits.account_bytes"]);
    wait_for_line(&broker, &["limit reached", "eve", "account_full", "4000 bytes"]);
    assert_eq!(broker.rest.metric("ciqadamq_session_store_users_near_limit", &["account"]), 1.0);
    broker.client(&broker.user("ann"), Version::V5, "ann").subscribe(&["chat/ann/#"]);

    clean.disconnect();
    broker.rest.wait_gone("clean");
    stored.subscribe(&["$share/b/chat/eve/#"]);
    assert!(account(&broker, "eve")["memory_bytes"].as_u64() > Some(3000));
}

#[test]
fn the_copies_of_a_message_count_against_the_publish_rate() {
    let options = BrokerOptions::new().set("acl.publish_topics", ["chat/{userid}/m"]);
    let broker = Broker::start(options.set("limits.publish_messages_per_sec", 10));
    let eve = broker.user("eve");
    let filters: Vec<_> = (0..900).map(|number| format!("$share/g{number}/chat/eve/#")).collect();
    broker.leave_session(&eve, "groups", &filters.iter().map(String::as_str).collect::<Vec<_>>());
    let pauses = || broker.rest.metric("ciqadamq_auth_throttled_total", &[]);
    broker.client(&broker.user("ann"), Version::V5, "ann").publish_ok("chat/ann/m", "narrow", 1);
    let before = pauses();
    broker.client(&eve, Version::V5, "eve").publish_burst([(); 2].map(|()| Publish::new("chat/eve/m", "wide", 1)));
    assert_eq!((pauses() - before, &account(&broker, "eve")["queued_messages"]), (1.0, &json!(1800)));
}

#[test]
fn a_waiting_receipt_keeps_no_photo() {
    let broker = Broker::start(BrokerOptions::chat());
    let root = broker.superuser("root");
    broker.leave_session(&root, "worker", &["$share/receipts/$events/delivered/+"]);
    let mut phone = broker.resume_session(&broker.user("ua"), "phone");
    phone.subscribe(&["chat/ua/m"]);
    let photo = "x".repeat(200_000);
    backend(&broker).publish_ok("chat/ua/m", &photo, 1);
    phone.expect("chat/ua/m", &photo);
    eventually("the store has only the receipt", || (store(&broker)["bytes"].as_u64() < Some(1000)).then_some(()));
    assert_eq!(broker.resume_session(&root, "worker").message().event("delivered")["topic"], "chat/ua/m");
}

#[test]
fn only_the_queues_of_trusted_logins_are_the_backends() {
    let options = BrokerOptions::new().set("limits.trusted_users", ciqadamq_tests::Toml(r#"["named"]"#.into()));
    let options = options.set("rabbitmq.trust_amqp_logins", false);
    let (broker, site) = Site::start(options.set("limits.account_bytes", 5000));
    for (name, configure) in [("broad", ".*"), ("named", "^named"), ("own", "^(?!broad|named)")] {
        site.create_user(name, [configure, ".*", ".*"]);
        let mut user = site.log_in(name).unwrap();
        let queue = user.declare_bound(&Queue::durable(name).with("x-max-length", 1), &[]);
        user.fill(&queue, &["dropped", "kept"]);
    }
    let status = store(&broker);
    let queue = |name: &str| status["largest"].as_array().unwrap().iter().find(|queue| queue["name"] == name);
    assert_eq!(["broad", "named", "own"].map(|name| queue(name).unwrap()["backend"] == true), [true, true, false]);
    wait_for_line(&broker, &["messages discarded", "broad", "length_limit"]);
    assert_eq!(broker.rest.metric("ciqadamq_session_store_discarded_total", &["length_limit"]), 3.0);

    let long_key = "a.".repeat(20);
    site.log_in("own").unwrap().expect_channel_close(406, |user| user.bind("own", &long_key));
    assert_eq!(site.log_in("named").unwrap().bind("named", &long_key), Ok(()));
}

#[test]
fn the_operator_is_warned_before_the_limits_on_amqp_objects_refuse_one() {
    let (broker, site) = Site::start(BrokerOptions::new().set("rabbitmq.trust_amqp_logins", false));
    site.create_user("tenant", ["^tenant", ".*", ".*"]);
    let mut tenant = site.log_in("tenant").unwrap();
    tenant.create_exchange(&Exchange::new("tenant", "direct")).unwrap();
    // A user may have 1,024 bindings between exchanges, and 717 are 70 % of them.
    let warned_users = [0..716, 716..717].map(|keys| {
        keys.for_each(|key| tenant.link("amq.direct", "tenant", &key.to_string()).unwrap());
        broker.rest.metric("ciqadamq_session_store_users_near_limit", &["account"])
    });
    assert_eq!(warned_users, [0.0, 1.0]);

    for number in numbers(700) {
        let policy = json!({"pattern": format!("^{number}$"), "definition": {"max-length": 1}});
        site.api.ok("PUT", &format!("policies/%2F/{number}"), &policy);
    }
    let problem = broker.rest.wait_for_problem("near_limit", "");
    assert_eq!(problem["cause"], "The cluster has 700 AMQP policies, and allows 1000.");
    assert_eq!(broker.rest.metric("ciqadamq_amqp_objects_ratio", &["policies"]), 0.7);
}
