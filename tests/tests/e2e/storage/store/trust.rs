//! Which AMQP logins are the backend's, and the reload of the users' quotas.

use ciqadamq_tests::amqp::{Confirm, Message, Queue};
use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::rabbitmq::Site;
use ciqadamq_tests::{BrokerOptions, Outcome, Version, eventually};
use serde_json::{Value, json};

use super::{QUOTA_EXCEEDED, backend, store};

const NARROW: [&str; 3] = ["app.*", ".*", ".*"];

#[test]
fn a_narrow_backends_queue_keeps_all_that_was_acknowledged() {
    let (_broker, site) = Site::start(BrokerOptions::new());
    site.create_user("app", NARROW);
    let mut app = site.log_in("app").unwrap();
    let queue = Queue::quorum("app.inbox").with("x-max-length", 100).with("x-overflow", "reject-publish");
    app.declare_bound(&queue, &["readings"]);
    // With a second recipient, only a backend's queue may refuse the message.
    app.declare_bound(&Queue::durable("app.archive"), &["readings"]);

    let mut device = site.device("sensor");
    let is_acknowledged = |text: &String| device.publish(&Publish::new("readings", text, 1)) == Outcome::Acked(0);
    let acknowledged: Vec<_> = super::numbers(300).into_iter().filter(is_acknowledged).collect();
    assert_eq!(acknowledged.len(), 100);
    assert_eq!(app.drain("app.inbox"), acknowledged);
}

#[test]
fn a_narrow_backend_keeps_its_confirmed_messages_while_its_consumers_are_down() {
    let (_broker, site) = Site::start(BrokerOptions::new().set("mqtt.msg_max_bytes", "40MB"));
    site.create_user("app", NARROW);
    let mut app = site.log_in("app").unwrap();
    app.declare(&Queue::durable("app.jobs")).unwrap();
    let job = Message::direct("app.jobs", [0; 25_000]);
    (0..1000).for_each(|_| assert_eq!(app.publish(&job), Ok(Confirm::Routed)));
    assert_eq!(app.inspect("app.jobs").unwrap().messages, 1000);
}

#[test]
fn a_devices_amqp_login_keeps_its_quota_and_any_declared_queue_is_the_backends() {
    let (broker, site) = Site::start(BrokerOptions::new().set("limits.input_messages_per_user", 2));
    site.create_user("device", ["^mqtt-subscription-.*", ".*", ".*"]);
    site.create_user("app", NARROW);
    // This regex does not show which names it allows.
    site.create_user("other", ["^(?!app)other", ".*", ".*"]);
    site.log_in("other").unwrap().declare_bound(&Queue::durable("other.inbox"), &["readings"]);
    let details = broker.rest.queue_details("other.inbox");
    assert_eq!((&details["backend"], &details["creator"]), (&json!(true), &json!("other")));

    for (name, last) in [("device", Confirm::Refused), ("app", Confirm::Routed)] {
        let mut user = site.log_in(name).unwrap();
        let confirms = [(); 3].map(|()| user.publish(&Message::new("readings", "21")).unwrap());
        assert_eq!(confirms, [Confirm::Routed, Confirm::Routed, last], "{name}");
    }
    let sessions = || broker.rest.get("/api/v1/sessions").json()["sessions"].take();
    eventually("no session is left", || (sessions() == json!([])).then_some(()));
}

#[test]
fn an_import_declares_again_only_the_queues_without_a_trusted_creator() {
    let (broker, site) = Site::start(BrokerOptions::new().args(&["--log-format", "json"]));
    for name in ["app.kept", "app.left"] {
        site.create_user(name, NARROW);
        site.log_in(name).unwrap().declare(&Queue::durable(name)).unwrap();
    }
    site.api.ok("DELETE", "users/app.left", &Value::Null);
    assert_eq!(broker.rest.queue_details("app.left")["lacks_trusted_creator"], true);

    let queues = ["app.kept", "app.left"].map(|name| json!({"name": name, "vhost": "/", "durable": true}));
    site.api.ok("POST", "definitions", &json!({"queues": queues}));
    let declared = eventually("a declaration is audited", || {
        let events = broker.audit_events().into_iter().filter(|event| event["event"] == "queue_changed");
        Some(events.map(|event| event["queue"].clone()).collect::<Vec<_>>()).filter(|names| !names.is_empty())
    });
    assert_eq!(declared, ["app.left"]);
}

#[test]
fn a_reload_changes_the_quotas_and_the_trusted_users() {
    let options = BrokerOptions::new().set("limits.input_messages_per_user", 1).set("limits.trusted_users", ["nobody"]);
    let broker = ciqadamq_tests::Broker::start(options);
    broker.leave_session(&broker.superuser("root"), "worker", &["$share/workers/chatsync"]);
    let gateway = broker.user("gateway");
    let mut other = backend(&broker);
    let mut client = broker.client(&gateway, Version::V5, "gateway");
    let message = Publish::new("chatsync", "x", 1);
    assert_eq!([(); 2].map(|()| client.publish(&message)), [Outcome::Acked(0), Outcome::Acked(QUOTA_EXCEEDED)]);

    broker.reload(&[("input_messages_per_user = 1", "input_messages_per_user = 2")], "configuration reloaded");
    eventually("the quota is in force", || (store(&broker)["input_messages_max"] == 2).then_some(()));
    assert_eq!([(); 2].map(|()| client.publish(&message)), [Outcome::Acked(0), Outcome::Acked(QUOTA_EXCEEDED)]);

    broker.reload(&[("nobody", &gateway.username)], "configuration reloaded");
    client.expect_closed();
    let mut client = broker.client(&gateway, Version::V5, "gateway");
    assert_eq!(client.publish(&message), Outcome::Acked(0));

    broker.reload(&[(&gateway.username, "nobody")], "configuration reloaded");
    client.expect_closed();
    assert_eq!(broker.client(&gateway, Version::V5, "gateway").publish(&message), Outcome::Acked(QUOTA_EXCEEDED));
    assert!(other.ping() && !broker.log().contains("need a restart"));
}
