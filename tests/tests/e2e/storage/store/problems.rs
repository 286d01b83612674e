//! What an operator sees of a backend that is down: gauges, problems, log lines and the queue's page.

mod behind;
mod configured;
mod ended;
mod hung;
mod logins;
mod members;
mod unread;

use ciqadamq_tests::amqp::{Confirm, Message, Queue};
use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::rabbitmq::{Site, login};
use ciqadamq_tests::{Broker, BrokerOptions, Cluster, Outcome, Version, eventually};
use serde_json::{Value, json};

use super::{QUOTA_EXCEEDED, wait_for_line};

#[track_caller]
fn only_problem(broker: &Broker) -> Value {
    let [problem] = <[Value; 1]>::try_from(broker.rest.problems()).unwrap();
    problem
}

/// Waits for a problem of this kind with the queue, and checks that its cause and remedy have these parts.
#[track_caller]
fn expect_problem(broker: &Broker, kind: &str, name: &str, parts: &[&str]) {
    let problem = broker.rest.wait_for_problem(kind, name);
    let text = format!("{} {}", problem["cause"], problem["remedy"]);
    assert!(parts.iter().all(|part| text.contains(part)), "{text}");
}

#[test]
fn every_node_names_a_dead_group_before_and_after_it_causes_a_refusal() {
    const GROUP: &str = "workers/chatsync";
    let cluster = Cluster::start_lean(2, |_| BrokerOptions::new().set("limits.input_messages_per_user", 10));
    cluster.wait_session_voters(&[1, 2]);
    let (entry, other) = (&cluster[1], &cluster[2]);
    let root = entry.superuser("root");
    entry.leave_session(&root, "worker", &["$share/workers/chatsync"]);
    eventually("an idle group is no problem", || other.rest.problems().is_empty().then_some(()));
    assert_eq!(other.cli("status", 0).trim(), "no problems");

    let mut phone = entry.client(&entry.user("ann"), Version::V5, "phone");
    let message = Publish::new("chatsync", "private", 1);
    phone.publish_burst(vec![message.clone(); 8]);
    expect_problem(other, "near_limit", GROUP, &["ann", "80 %", "limits.input_messages_per_user"]);
    expect_problem(other, "no_consumer", GROUP, &["8 messages", "Start a worker"]);
    let gauge = |name: &str| other.rest.metric(&format!("ciqadamq_backend_queue_{name}"), &["group", GROUP]);
    assert_eq!((gauge("messages"), gauge("consumers")), (8.0, 0.0));
    assert!(gauge("oldest_seconds") >= 5.0);
    assert_eq!(other.rest.metric("ciqadamq_session_store_users_near_limit", &["input_quota"]), 1.0);

    phone.publish_burst(vec![message.clone(); 2]);
    assert_eq!([(); 2].map(|()| phone.publish(&message)), [(); 2].map(|()| Outcome::Acked(QUOTA_EXCEEDED)));
    expect_problem(other, "refused", GROUP, &["ann", "2 times", "10 messages", "limits.input_messages_per_user"]);
    assert!(other.cli("status", 1).contains("no_consumer: The group workers/chatsync has no connected worker"));
    let problem = only_problem(other);
    assert_eq!(problem["other_kinds"], json!(["refused", "near_limit"]));
    assert!(problem["remedy"].as_str().unwrap().starts_with("Start a worker."), "{problem}");
    let page = other.cli("queues show --group -- workers/chatsync", 0);
    assert!(page.contains("worker of root, offline") && page.contains("TOPIC") && !page.contains("private"), "{page}");

    let _worker = entry.resume_session(&root, "worker");
    let is_only_refusal = |all: &[Value]| all.len() == 1 && all[0]["kind"] == "refused";
    eventually("only the refusal is left", || is_only_refusal(&other.rest.problems()).then_some(()));
    eventually("the history has the other node's refusals", || {
        let history = other.rest.get("/api/v1/stats/history").json();
        let latest = |node: usize| Some(history["nodes"][node]["samples"].as_array()?.last()?["refused"].clone());
        ((latest(0)?, latest(1)?) == (json!(2), json!(0))).then_some(())
    });
}

#[test]
fn a_user_at_its_quota_is_one_problem_whose_remedy_deletes_nothing() {
    let broker = Broker::start(BrokerOptions::new().set("limits.input_messages_per_user", 3));
    let login = broker.superuser("root").connect(Version::V5, "worker").persistent(3600).receive_maximum(1);
    let mut worker = broker.connect(&login).accepted().0;
    worker.subscribe(&["$share/workers/chatsync"]);
    let mut phone = broker.client(&broker.user("ann"), Version::V5, "phone");
    assert!(
        (0..2000).any(|_| phone.publish(&Publish::new("chatsync", "private", 1)) == Outcome::Acked(QUOTA_EXCEEDED))
    );

    expect_problem(
        &broker,
        "refused",
        "workers/chatsync",
        &["ann", "only its own user", "limits.input_messages_per_user"],
    );
    assert_eq!(only_problem(&broker)["severity"], "warning");
    let status = broker.cli("status", 1).to_lowercase();
    assert!(!status.contains("purg") && !status.contains("delete"), "{status}");
}

#[test]
fn a_dead_worker_that_fills_the_store_is_one_problem() {
    let broker = Broker::start(BrokerOptions::new().set("mqtt.msg_max_msgs", 100));
    broker.leave_session(&broker.superuser("root"), "worker", &["$share/workers/chatsync"]);
    let mut backend = super::backend(&broker);
    let outcomes: Vec<_> = (0..100).map(|_| backend.publish(&Publish::new("chatsync", "private", 1))).collect();
    assert!(outcomes.contains(&Outcome::Acked(QUOTA_EXCEEDED)));

    let parts = ["no connected worker", "has refused messages", "The store is", "Start a worker", "mqtt.msg_max_msgs"];
    expect_problem(&broker, "no_consumer", "workers/chatsync", &parts);
    assert_eq!(broker.rest.problems().len(), 1);
}

#[test]
fn a_refusal_names_its_user_queue_and_limit_and_a_repeated_line_hides_no_other() {
    let (broker, site) = Site::start(BrokerOptions::new().set("limits.input_messages_per_user", 3));
    let policy = json!({"pattern": "^orders", "definition": {"max-length": 2, "overflow": "reject-publish"}});
    site.api.ok("PUT", "policies/%2F/capped", &policy);
    let mut backend = site.backend();
    backend.declare_bound(&Queue::durable("readings"), &["readings"]);
    backend.declare_bound(&Queue::durable("orders"), &[]);
    backend.fill("orders", &["1", "2"]);
    site.create_user("fleet", [".*"; 3]);
    let mut device = site.connect(&login("fleet", "sensor"));
    let outcomes: Vec<_> = (0..100).map(|_| device.publish(&Publish::new("readings", "21", 1))).collect();
    assert_eq!(outcomes.iter().filter(|outcome| **outcome == Outcome::Acked(0)).count(), 3);
    assert_eq!(backend.publish(&Message::direct("orders", "3")), Ok(Confirm::Refused));

    wait_for_line(&broker, &["limit reached", "fleet", "readings", "3 messages", "limits.input_messages_per_user"]);
    wait_for_line(&broker, &["limit reached", "orders", "2 messages", "policy capped"]);
    expect_problem(&broker, "refused", "readings", &["fleet", "97 times"]);
    expect_problem(&broker, "refused", "orders", &["2 messages", "policy capped"]);
    expect_problem(&broker, "near_limit", "orders", &["100 %"]);
    assert_eq!(broker.rest.metric("ciqadamq_backend_queue_limit_ratio", &["orders"]), 1.0);
    device.disconnect();
    broker.rest.wait_gone("sensor");
    expect_problem(&broker, "near_limit", "readings", &["fleet"]);
}

#[test]
fn a_queue_shows_the_limits_in_force_and_one_that_delays_is_no_problem() {
    let (broker, site) = Site::start(BrokerOptions::new());
    site.api.ok("PUT", "policies/%2F/capped", &json!({"pattern": "^ring", "definition": {"max-length": 7}}));
    site.create_user("app", [".*"; 3]);
    let mut app = site.log_in("app").unwrap();
    app.declare(&Queue::durable("delay").with("x-message-ttl", 600_000).with("x-dead-letter-exchange", "")).unwrap();
    app.fill("delay", &["later"]);
    for name in ["ring", "plain"] {
        app.declare(&Queue::durable(name)).unwrap();
    }
    app.fill("ring", &["private"]);
    app.consume("plain").unwrap();

    let ring = broker.rest.get("/api/v1/queues/ring").json();
    assert_eq!((&ring["queue"]["messages_max"], &ring["queue"]["policy"]), (&json!(7), &json!("capped")));
    let page = broker.cli("queues show ring", 0);
    let parts = ["capped", "drops its oldest message beyond 7 messages", "app", "TOPIC"];
    assert!(parts.iter().all(|part| page.contains(part)) && !page.contains("private"), "{page}");
    assert_eq!(
        broker.rest.get("/api/v1/queues/ring/messages?payloads=true").json()["messages"][0]["payload"],
        "private"
    );
    let plain = broker.rest.queue_details("plain");
    assert_eq!((&plain["losses"], &plain["consumers"][0]["username"]), (&json!([]), &json!("app")));

    app.declare(&Queue::durable("unread")).unwrap();
    app.fill("unread", &["private"]);
    expect_problem(&broker, "no_consumer", "unread", &["1 message"]);
    assert_eq!(broker.rest.problems().len(), 1);
    assert_eq!(broker.rest.metric("ciqadamq_backend_queue_delaying", &["delay"]), 1.0);
}

#[test]
fn the_number_of_series_is_limited_and_a_dead_queue_is_among_them() {
    let broker = Broker::start_default();
    let filters: Vec<_> = (0..600).map(|number| format!("$share/idle/{number}")).collect();
    let root = broker.superuser("root");
    broker.leave_session(&root, "worker", &filters.iter().map(String::as_str).collect::<Vec<_>>());
    super::backend(&broker).publish_ok("599", "waiting", 1);
    let is_listed = || broker.rest.metric("ciqadamq_backend_queue_messages", &["idle/599"]) == 1.0;
    eventually("the group has a series", || is_listed().then_some(()));
    assert_eq!(broker.rest.get("/metrics").text().matches("\nciqadamq_backend_queue_messages{").count(), 500);
    assert_eq!(broker.rest.metric("ciqadamq_backend_queues", &[]), 600.0);
}

#[test]
fn messages_that_expire_are_a_problem_only_in_the_backends_group() {
    let broker = Broker::start(BrokerOptions::new().set("mqtt.message_expiry_secs", 1));
    broker.leave_session(&broker.superuser("root"), "worker", &["$share/workers/chat/#"]);
    broker.leave_session(&broker.user("ann"), "phone", &["$share/phones/chat/ann/#"]);
    super::backend(&broker).publish_ok("chat/ann/inbox", "private", 1);
    let parts = ["1 message", "expired", "mqtt.message_expiry_secs", "Message Expiry Interval"];
    expect_problem(&broker, "discarded", "workers/chat/#", &parts);
    wait_for_line(&broker, &["WARN", "messages discarded", "workers/chat/#"]);
    wait_for_line(&broker, &["INFO", "messages discarded", "phones/chat/ann/#"]);
    assert_eq!(broker.rest.problems().len(), 1);
}

#[test]
fn a_message_that_expires_in_a_clean_worker_that_has_left_its_group_is_a_loss() {
    const SHARED: &str = "$share/workers/chatsync";
    let broker = Broker::start_with_plugin(BrokerOptions::new(), "rmqtt-shared-subscription", "strategy = 'sticky'");
    let connect = broker.superuser("root").connect(Version::V5, "worker").receive_maximum(1);
    let mut worker = broker.connect_when_available(&connect).0;
    worker.auto_ack = false;
    worker.subscribe(&[SHARED]);
    let mut sender = super::backend(&broker);
    sender.publish_ok("chatsync", "unacknowledged", 1);
    worker.expect("chatsync", "unacknowledged");
    sender.publish_burst([Publish::new("chatsync", "waiting", 1).expiring(2)]);
    assert_eq!(worker.unsubscribe(&[SHARED]), [0]);
    let lost = || broker.rest.metric("ciqadamq_backend_lost_total", &["expired"]);
    eventually("the expiry counts as a loss", || (lost() == 1.0).then_some(()));
}

#[test]
fn the_losses_of_devices_in_a_crowded_store_name_the_stores_limit() {
    let broker = Broker::start(BrokerOptions::new().set("mqtt.msg_max_msgs", 100));
    let mut backend = super::backend(&broker);
    for name in ["ann", "bob"] {
        broker.leave_session(&broker.user(name), name, &[&format!("chat/{name}/#")]);
        backend.publish_burst(vec![Publish::new(format!("chat/{name}/inbox"), "private", 1); 50]);
    }
    wait_for_line(&broker, &["messages discarded", "bob", "crowded store", "mqtt.msg_max_msgs"]);
    expect_problem(&broker, "discarded", "", &["The store has discarded", "crowded store", "mqtt.msg_max_msgs"]);
}

#[test]
fn the_kick_of_a_groups_last_member_reports_the_groups_messages() {
    let broker = Broker::start(BrokerOptions::new());
    let root = broker.superuser("root");
    for worker in ["first", "last"] {
        broker.leave_session(&root, worker, &["$share/workers/chatsync"]);
    }
    super::backend(&broker).publish_burst(vec![Publish::new("chatsync", "private", 1); 3]);
    assert!(!broker.cli("sessions kick first", 0).contains("group"));
    let report = broker.cli("sessions kick last", 0);
    assert!(report.contains("the group workers/chatsync has ended too, and discarded 3 messages"), "{report}");
}
