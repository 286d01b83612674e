//! States that the operator has asked for are no problems.

use std::thread;
use std::time::Duration;

use ciqadamq_tests::amqp::{Confirm, Message, Queue};
use ciqadamq_tests::mqtt::{Packet, Publish};
use ciqadamq_tests::rabbitmq::Site;
use ciqadamq_tests::{Broker, BrokerOptions, Outcome, Version, eventually};

use super::super::{QUOTA_EXCEEDED, backend, store};
use super::{expect_problem, only_problem};

#[test]
fn a_queue_of_the_latest_messages_and_a_parked_letter_need_no_consumer_but_a_workers_queue_does() {
    let (broker, site) = Site::start(BrokerOptions::new());
    let mut app = site.backend();
    let work = Queue::durable("work")
        .with("x-max-length", 100)
        .with("x-dead-letter-exchange", "")
        .with("x-dead-letter-routing-key", "parked");
    for queue in [Queue::durable("latest").with("x-max-length", 2), Queue::durable("parked"), work] {
        app.declare(&queue).unwrap();
    }
    app.fill("latest", &["1", "2", "3"]);
    app.fill("work", &["done", "poison"]);
    app.get("work", true).unwrap().unwrap();
    let poison = app.get("work", false).unwrap().unwrap();
    app.reject(poison.tag, false);
    eventually("the letter is parked", || (app.inspect("parked").unwrap().messages == 1).then_some(()));
    // This message is the newest, so the other queues have waited long enough when its queue is listed.
    app.fill("work", &["waiting"]);

    expect_problem(&broker, "no_consumer", "work", &["reject-publish", "deletes the queue and its messages"]);
    only_problem(&broker);
    let needs_consumer = |name| broker.rest.metric("ciqadamq_backend_queue_needs_consumer", &[name]);
    assert_eq!(["latest", "parked", "work"].map(needs_consumer), [0.0, 0.0, 1.0]);
}

#[test]
fn a_queue_with_a_ttl_or_a_former_worker_needs_a_consumer_also_after_a_restore() {
    let (broker, site) = Site::start(BrokerOptions::new());
    let mut app = site.backend();
    let work = Queue::durable("work")
        .with("x-max-length", 100)
        .with("x-dead-letter-exchange", "")
        .with("x-dead-letter-routing-key", "retry");
    let recent = Queue::durable("recent").with("x-message-ttl", 600_000);
    for queue in [Queue::durable("latest").with("x-max-length", 2), recent, Queue::durable("retry"), work] {
        app.declare(&queue).unwrap();
    }
    for name in ["retry", "work"] {
        app.fill(name, &["done"]);
        app.get(name, true).unwrap().unwrap();
    }
    app.fill("work", &["poison"]);
    let poison = app.get("work", false).unwrap().unwrap();
    app.reject(poison.tag, false);
    eventually("the letter has moved", || (app.inspect("retry").unwrap().messages == 1).then_some(()));
    ["latest", "recent", "work"].into_iter().for_each(|name| app.fill(name, &["waiting"]));
    broker.cli("backup queues.backup", 0);
    let restored = Broker::start_default();
    restored.cli(&format!("restore {}", broker.dir().join("queues.backup").display()), 0);

    for node in [&broker, &restored] {
        let needs_consumer = |name| node.rest.metric("ciqadamq_backend_queue_needs_consumer", &[name]);
        let all = || ["latest", "recent", "retry", "work"].map(needs_consumer);
        eventually("only one queue needs none", || (all() == [0.0, 1.0, 1.0, 1.0]).then_some(()));
    }
}

#[test]
fn a_delivery_limit_without_a_dead_letter_exchange_is_a_loss() {
    let (broker, site) = Site::start(BrokerOptions::new());
    let mut app = site.backend();
    app.declare(&Queue::durable("jobs").with("x-queue-type", "quorum").with("x-delivery-limit", 1)).unwrap();
    app.fill("jobs", &["poison"]);
    for _ in 0..2 {
        let job = eventually("the job is delivered", || app.get("jobs", false).unwrap());
        app.reject(job.tag, true);
    }
    expect_problem(&broker, "discarded", "jobs", &["1 message"]);
}

#[test]
fn a_message_that_has_reached_its_own_expiration_behind_another_is_no_loss() {
    let (broker, site) = Site::start(BrokerOptions::new());
    let mut app = site.backend();
    app.declare_bound(&Queue::durable("jobs"), &["jobs"]);
    for (body, expiration) in [("first", None), ("expiring", Some("1".into())), ("last", None)] {
        let mut message = Message::new("jobs", body);
        message.properties.expiration = expiration;
        assert_eq!(app.publish(&message), Ok(Confirm::Routed));
    }
    thread::sleep(Duration::from_millis(10));
    app.consume("jobs").unwrap();
    assert_eq!([(); 2].map(|()| app.delivery().message.body), [b"first".to_vec(), b"last".to_vec()]);
    let discarded = || broker.rest.metric("ciqadamq_session_store_discarded_total", &["expired"]);
    eventually("the expiry is counted", || (discarded() == 1.0).then_some(()));
    assert_eq!(broker.rest.metric("ciqadamq_backend_lost_total", &[]), 0.0);
    assert_eq!(broker.cli("status", 0).trim(), "no problems");
}

#[test]
fn a_restored_member_that_ends_reports_no_loss_of_what_its_declared_group_still_has() {
    let broker = Broker::start_default();
    broker.cli("groups declare workers/chatsync", 0);
    let mut worker = broker.resume_session(&broker.superuser("root"), "worker");
    assert_eq!(worker.try_subscribe(&[("$share/workers/chatsync", 2)]), [2]);
    broker.client(&broker.user("ann"), Version::V5, "phone").publish_ok("chatsync", "unconfirmed", 2);
    assert!(matches!(worker.packet(), Packet::Publish(_)));
    broker.cli("backup workers.backup", 0);
    let restored = Broker::start_default();
    restored.cli(&format!("restore {}", broker.dir().join("workers.backup").display()), 0);

    assert_eq!(restored.rest.delete("/api/v1/sessions/worker").status, 204);
    expect_problem(&restored, "no_consumer", "workers/chatsync", &["1 message"]);
    assert_eq!(only_problem(&restored)["kind"], "no_consumer");
    assert_eq!(restored.rest.metric("ciqadamq_backend_lost_total", &[]), 0.0);
}

#[test]
fn a_declared_length_or_age_is_no_problem_but_a_missing_worker_is() {
    let broker = Broker::start_default();
    for group in ["latest/chatsync --max-messages 2", "recent/chatsync --max-age-secs 1", "workers/chatsync"] {
        broker.cli(&format!("groups declare {group}"), 0);
    }
    backend(&broker).publish_burst(vec![Publish::new("chatsync", "private", 1); 5]);
    let discarded = |reason| broker.rest.metric("ciqadamq_session_store_discarded_total", &[reason]);
    eventually("both have dropped messages", || {
        (discarded("declared_length") == 3.0 && discarded("declared_age") == 5.0).then_some(())
    });

    expect_problem(&broker, "no_consumer", "workers/chatsync", &["5 messages", "It loses none"]);
    expect_problem(&broker, "no_consumer", "latest/chatsync", &["2 messages", "limits.trusted_users"]);
    let rows = broker.rest.problems();
    assert_eq!(rows.len(), 2);
    assert!(
        rows.iter().all(|row| !row["remedy"].to_string().contains("declare") && !row.to_string().contains("discarded"))
    );
}

#[test]
fn a_full_store_that_drops_its_oldest_messages_is_no_problem() {
    let options = BrokerOptions::new().set("mqtt.msg_max_msgs", 800).set("mqtt.store_overflow", "drop_oldest");
    let broker = Broker::start(options);
    let ann = broker.user("ann");
    let mut backend = backend(&broker);
    // The last device has a large queue, which the crowded store limits.
    for (device, count) in [20; 45].into_iter().chain([200]).enumerate() {
        let topic = format!("chat/ann/{device}");
        broker.leave_session(&ann, &format!("device{device}"), &[&topic]);
        backend.publish_burst(vec![Publish::new(&topic, "old", 1); count]);
    }
    assert!(store(&broker)["evicted"].as_u64().unwrap() > 0);
    assert!(broker.rest.metric("ciqadamq_session_store_usage_ratio", &[]) > 0.9);
    assert_eq!(broker.cli("status", 0).trim(), "no problems");
    assert_eq!(broker.rest.metric("ciqadamq_session_store_drops_oldest", &[]), 1.0);
}

#[test]
fn a_full_store_that_refuses_is_one_problem() {
    let broker = Broker::start(BrokerOptions::new().set("mqtt.msg_max_msgs", 400));
    let ann = broker.user("ann");
    let mut backend = backend(&broker);
    for device in 0..20 {
        let topic = format!("chat/ann/{device}");
        broker.leave_session(&ann, &format!("device{device}"), &[&topic]);
        backend.publish_burst(vec![Publish::new(&topic, "old", 1); 20]);
    }
    assert_eq!(backend.publish(&Publish::new("chat/ann/0", "new", 1)), Outcome::Acked(QUOTA_EXCEEDED));
    eventually("the node is degraded", || broker.rest.get("/ready").text().contains("store is full").then_some(()));
    expect_problem(&broker, "refused", "", &["100 % full", "deletes its messages"]);
    assert_eq!(only_problem(&broker)["severity"], "critical");
}
