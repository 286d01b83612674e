//! Native users: the ACL, revocation, throttling, and what an operator sees.

use ciqadamq_tests::amqp::{Closed, Confirm, Login, Message, Native, Queue, TOPIC, Table, Value, table};
use ciqadamq_tests::mqtt::{self, id};
use ciqadamq_tests::{Account, BrokerOptions, Version, audit, eventually};
use serde_json::json;

use super::queues::wait_deleted;

#[test]
fn a_native_user_publishes_under_the_acl() {
    let node = Native::start(BrokerOptions::new());
    let mut watcher = node.broker.watch();
    let mut backend = node.backend();
    let queue = backend.declare_bound(&Queue::durable("inbox"), &["#"]);
    let user = &mut node.log_in(&node.broker.user("u1")).unwrap();
    for key in ["chat.u2.m", "chat/u2/m", "chat.+", "", "$events.presence.u2", "$delayed.1.chat.u2.m"] {
        user.expect_channel_close(403, |user| user.publish(&Message::new(key, "forbidden")));
    }
    user.expect_channel_close(403, |user| user.publish(&Message::direct(&queue, "forbidden")));
    assert_eq!(user.publish(&Message::new("chatsync", "allowed")), Ok(Confirm::Routed));
    assert_eq!(backend.drain(&queue), ["allowed"]);
    assert_eq!(watcher.seen(), [("chatsync".into(), "allowed".into())]);
}

#[test]
fn a_native_user_has_only_exclusive_queues_with_bindings_that_the_acl_allows() {
    let node = Native::start(BrokerOptions::new());
    let mut backend = node.backend();
    let foreign = backend.declare_bound(&Queue::durable("inbox"), &[]);
    backend.fill(&foreign, &["kept"]);
    let user = &mut node.log_in(&node.broker.user("u1")).unwrap();
    user.expect_channel_close(403, |user| user.declare(&Queue::durable("mine")));
    user.expect_channel_close(403, |user| user.bind(&foreign, "chat.u1.#"));
    user.expect_channel_close(403, |user| user.consume(&foreign));
    user.expect_channel_close(403, |user| user.get(&foreign, true));
    user.expect_channel_close(403, |user| user.purge(&foreign));
    user.expect_channel_close(403, |user| user.delete(&foreign));

    let own = user.declare_bound(&Queue::exclusive(""), &["chat.u1.#", "*.u1.status", "fanout.#"]);
    for key in ["#", "chat.u2.#", "chat.*.m", "#.u1.#", "chat/u2/#", "$events.presence.*", "$share.g.chat.u1"] {
        user.expect_channel_close(403, |user| user.bind(&own, key));
    }
    assert_eq!(backend.publish(&Message::new("chat.u2.m", "foreign")), Ok(Confirm::Returned));
    assert_eq!(backend.publish(&Message::new("chat.u1.m", "own")), Ok(Confirm::Routed));
    assert_eq!(user.drain(&own), ["own"]);
    assert_eq!(backend.drain(&foreign), ["kept"]);
}

#[test]
fn a_reload_ends_forbidden_bindings_with_and_without_arguments() {
    let node = Native::start(BrokerOptions::new().set("acl.fanout_prefixes", ["removed", "kept"]));
    let mut user = node.log_in(&node.broker.user("u1")).unwrap();
    let queues = [Table::new(), table([("any", 1.into())])].map(|arguments| {
        let queue = user.declare_bound(&Queue::exclusive(""), &[]);
        for key in ["removed.#", "kept.#"] {
            user.bind_with(TOPIC, &queue, key, &arguments).unwrap();
        }
        queue
    });
    let mut backend = node.backend();
    // No Topic Filter has this key, and a superuser needs none.
    backend.declare_bound(&Queue::exclusive(""), &["a+b"]);

    node.broker.reload(&[("removed", "added")], "configuration reloaded");
    assert_eq!(backend.publish(&Message::new("removed.news", "forbidden")), Ok(Confirm::Returned));
    assert_eq!(backend.publish(&Message::new("kept.news", "allowed")), Ok(Confirm::Routed));
    for queue in queues {
        assert_eq!(user.drain(&queue), ["allowed"]);
    }
    assert_eq!(backend.publish(&Message::new("a+b", "x")), Ok(Confirm::Routed));
}

#[test]
fn a_dot_in_a_topic_does_not_widen_a_native_users_binding() {
    let node = Native::start(BrokerOptions::new());
    let mut user = node.log_in(&node.broker.user("u1")).unwrap();
    let [polled, consumed] = [(); 2].map(|()| user.declare_bound(&Queue::exclusive(""), &["*.u1.#", "fanout.#"]));
    user.prefetch(1).unwrap();
    user.consume(&consumed).unwrap();
    let mut backend = node.broker.client(&node.root, Version::V5, "backend");
    for topic in ["backend/u1.private", "api.u1/u2/m", "orders.u1", "fanout.internal"] {
        backend.publish_ok(topic, "foreign", 1);
    }
    node.backend().publish(&Message::new("chat/u2.u1", "foreign")).unwrap();
    backend.publish_ok("chat/u1/v1.2", "own", 1);
    assert_eq!(user.drain(&polled), ["own"]);
    assert_eq!(user.delivery().message.text(), "own");
}

#[test]
fn presence_events_reach_only_a_binding_that_names_them() {
    let node = Native::start(BrokerOptions::new());
    let mut backend = node.backend();
    let wildcards = backend.declare_bound(&Queue::durable("wildcards"), &["#", "*.presence.*", "#.u1"]);
    let presence = backend.declare_bound(&Queue::durable("presence"), &["$events.presence.*"]);
    backend.consume(&presence).unwrap();
    let _device = node.broker.client(&node.broker.user("u1"), Version::V5, "phone");
    let mut events = std::iter::repeat_with(|| backend.delivery().message);
    let event = events.find(|event| event.key == "$events.presence.u1").unwrap();
    assert_eq!(serde_json::from_slice::<serde_json::Value>(&event.body).unwrap()["online"], true);
    assert_eq!(backend.get(&wildcards, true), Ok(None));
}

/// On RabbitMQ, this header ends the subscriber's connection.
#[test]
fn a_byte_array_correlation_header_reaches_a_device() {
    let node = Native::start(BrokerOptions::new());
    let mut watcher = node.broker.watch();
    let headers = table([("x-correlation-id", Value::Bytes(vec![0xff, 0]))]);
    let message = Message::new("chat.u1", "x").with(|properties| properties.headers = headers);
    assert_eq!(node.backend().publish(&message), Ok(Confirm::Routed));
    let received = watcher.expect("chat/u1", "x");
    assert_eq!(received.properties.get(id::CORRELATION_DATA), Some(&mqtt::Value::Bytes(vec![0xff, 0])));
}

#[test]
fn a_kick_a_new_password_and_a_deletion_close_the_connection() {
    let node = Native::start(BrokerOptions::new());
    let rest = &node.broker.rest;
    let kick = |_: &Account| {
        let sessions = rest.get("/api/v1/sessions").json();
        let sessions = sessions["sessions"].as_array().unwrap();
        let session = sessions.iter().find(|session| session["userid"] == "kicked").unwrap();
        let client_id = session["clientid"].as_str().unwrap();
        assert!(client_id.starts_with("amqp-") && session["protocol"] == 91, "{session}");
        assert_eq!(rest.delete(&format!("/api/v1/sessions/{client_id}")).status, 204);
    };
    let change = |account: &Account| rest.change_user(&account.username, &json!({"password": "another"}));
    let delete = |account: &Account| rest.delete_user(&account.username);
    let wait_connections = |count: f64| {
        eventually("the connections are counted", || {
            (rest.metric("ciqadamq_amqp_connections", &[]) == count).then_some(())
        });
    };
    let mut backend = node.backend();
    for (name, revoke, refusal) in [
        ("kicked", &kick as &dyn Fn(&Account), None),
        ("changed", &change, Some(Closed::Connection(403))),
        ("deleted", &delete, Some(Closed::Connection(403))),
    ] {
        let account = node.broker.user(name);
        let mut user = node.log_in(&account).unwrap();
        let queue = user.declare_bound(&Queue::exclusive(""), &["fanout.#"]);
        wait_connections(2.0);
        revoke(&account);
        assert_eq!(user.closed(), Closed::Connection(320), "{name}");
        wait_deleted(&mut backend, &queue);
        assert_eq!(node.log_in(&account).err(), refusal, "{name}");
        wait_connections(1.0);
    }
}

#[test]
fn a_demoted_superuser_stops_consuming() {
    let node = Native::start(BrokerOptions::new());
    let account = node.broker.superuser("worker");
    let mut worker = node.log_in(&account).unwrap();
    let queue = worker.declare_bound(&Queue::durable("inbox"), &["#"]);
    worker.consume(&queue).unwrap();
    node.broker.rest.change_user(&account.username, &json!({"superuser": false}));
    assert_eq!(worker.closed(), Closed::Connection(320));
    node.log_in(&account).unwrap().expect_channel_close(403, |worker| worker.consume(&queue));
}

#[test]
fn wrong_passwords_throttle_the_user_for_both_protocols() {
    let options = BrokerOptions::new().set("auth.brake_window_secs", 3600).set("auth.brake_failures_per_user", 3);
    let node = Native::start(options);
    let account = node.broker.user("u1");
    for guess in ["a", "b", "c"] {
        assert_eq!(Login::new(&account.username, guess).connect(node.amqp).err(), Some(Closed::Connection(403)));
    }
    let wrong = Login::new(&account.username, "d").connect(node.amqp).err();
    assert!(matches!(wrong, Some(Closed::Connection(_))), "{wrong:?}");
    assert_eq!(node.log_in(&account).err(), wrong, "the refusal must not reveal the password");
    node.broker.connect(&account.connect(Version::V5, "phone")).unavailable();
    node.backend().close();
    assert!(!node.broker.log().contains(&account.password));
}

#[test]
fn the_queue_names_of_mqtt_sessions_are_reserved() {
    let node = Native::start(BrokerOptions::new());
    node.backend().expect_channel_close(403, |backend| backend.declare(&Queue::durable("mqtt-subscription-aqos1")));
}

#[test]
fn a_refused_request_is_audited_with_its_documented_fields() {
    let node = Native::start(BrokerOptions::new().args(&["--log-format", "json"]));
    let account = node.broker.user("u1");
    node.log_in(&account).unwrap().expect_channel_close(403, |user| user.declare(&Queue::durable("mine")));
    let event = eventually("the refusal is logged", || {
        node.broker.audit_events().into_iter().find(|event| event["event"] == "amqp_refused")
    });
    assert_eq!((&event["subject"], &event["username"]), (&json!("mine"), &json!(account.username)));
    let (_, fields) = audit::documented().into_iter().find(|(name, _)| name == "amqp_refused").unwrap();
    for field in fields {
        assert!(event.get(&field).is_some(), "{field} is missing from {event}");
    }
}

#[test]
fn reply_queues_that_have_ended_do_not_count_against_a_native_user() {
    let node = Native::start(BrokerOptions::new());
    let user = &mut node.log_in(&node.broker.user("u1")).unwrap();
    let reply_queue = Queue { is_auto_delete: true, ..Queue::exclusive("") };
    for _ in 0..40 {
        let queue = user.declare_bound(&reply_queue, &["chat.u1.reply"]);
        let consumer = user.consume(&queue).unwrap();
        user.cancel(&consumer).unwrap();
    }
    (0..16).for_each(|_| drop(user.declare(&reply_queue).unwrap()));
    user.expect_channel_close(403, |user| user.declare(&reply_queue));
}
