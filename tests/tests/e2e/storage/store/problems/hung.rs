//! Consumers that take messages and do not acknowledge them, and dead ones that their kind of group could hide.

use ciqadamq_tests::amqp::Queue;
use ciqadamq_tests::mqtt::{Packet, Publish, kind};
use ciqadamq_tests::rabbitmq::Site;
use ciqadamq_tests::{Broker, BrokerOptions, Version, eventually};
use serde_json::Value;

use super::super::backend;
use super::{expect_problem, only_problem};

#[test]
fn a_consumer_without_a_prefetch_limit_is_listed_until_it_acknowledges() {
    let (broker, site) = Site::start(BrokerOptions::new().set("limits.old_backlog_secs", 1));
    let mut worker = site.backend();
    worker.declare_bound(&Queue::durable("jobs"), &["readings"]);
    worker.consume("jobs").unwrap();
    let gauge = |name: &str| broker.rest.metric(&format!("ciqadamq_backend_queue_{name}"), &["jobs"]);
    site.device("sensor").publish_burst(vec![Publish::new("readings", "21", 1); 500]);
    let last = (0..500).map(|_| worker.delivery().tag).max().unwrap();

    expect_problem(&broker, "hung_consumer", "jobs", &["500 messages", "Restart", "limits.old_backlog_secs"]);
    assert_eq!(only_problem(&broker)["severity"], "critical");
    assert_eq!((gauge("messages"), gauge("unacknowledged")), (0.0, 500.0));
    assert!(gauge("unacknowledged_seconds") >= 1.0 && gauge("unacknowledged_bytes") >= 1000.0);

    worker.ack_up_to(last);
    eventually("the problem is gone", || broker.rest.problems().is_empty().then_some(()));
    assert_eq!((gauge("unacknowledged"), gauge("unacknowledged_seconds")), (0.0, 0.0));
}

#[test]
fn a_hung_worker_of_a_group_is_named_and_a_reload_allows_longer_jobs() {
    let broker = Broker::start(BrokerOptions::new().set("limits.old_backlog_secs", 1));
    let mut worker = broker.resume_session(&broker.superuser("root"), "resizer");
    worker.subscribe(&["$share/workers/chatsync"]);
    worker.auto_ack = false;
    backend(&broker).publish_burst(vec![Publish::new("chatsync", "private", 1); 5]);
    expect_problem(&broker, "hung_consumer", "workers/chatsync", &["5 messages", "The client resizer"]);

    broker.reload(&[("old_backlog_secs = 1", "old_backlog_secs = 3600")], "configuration reloaded");
    assert!(broker.rest.problems().is_empty());
}

#[test]
fn a_worker_that_hangs_after_its_pubrec_is_named() {
    let broker = Broker::start(BrokerOptions::new().set("limits.old_backlog_secs", 1));
    let mut worker = broker.resume_session(&broker.superuser("root"), "resizer");
    assert_eq!(worker.try_subscribe(&[("$share/workers/chatsync", 2)]), [2]);
    backend(&broker).publish_ok("chatsync", "private", 2);
    worker.expect("chatsync", "private");
    assert!(matches!(worker.packet(), Packet::Ack { kind: kind::PUBREL, .. }));
    expect_problem(&broker, "hung_consumer", "workers/chatsync", &["The client resizer", "subscribe at QoS 1"]);
}

#[test]
fn dead_and_hung_workers_are_named_in_short_groups_and_in_those_of_ordinary_logins() {
    let options = BrokerOptions::new().set("limits.old_backlog_secs", 2).set("acl.admin_prefixes", ["chatsync"]);
    let broker = Broker::start(options.set("acl.publish_topics", ["chatsync/{userid}"]));
    for group in ["short/chatsync/+ --max-messages 1", "young/chatsync/+ --max-age-secs 1"] {
        broker.cli(&format!("groups declare dead-{group}"), 0);
        broker.cli(&format!("groups declare hung-{group}"), 0);
    }
    let (root, admin, ann) = (broker.superuser("root"), broker.admin("staff"), broker.user("ann"));
    let _hung = [(&root, "hung-short"), (&root, "hung-young"), (&admin, "hung-untrusted")].map(|(account, name)| {
        let connect = account.connect(Version::V5, name).keep_alive(0).receive_maximum(1);
        let mut worker = broker.connect(&connect).accepted().0;
        worker.subscribe(&[&format!("$share/{name}/chatsync/+")]);
        worker
    });
    broker.leave_session(&admin, "dead", &["$share/dead-untrusted/chatsync/#"]);
    broker.leave_session(&ann, "tab", &["$share/tabs/+/ann/#"]);

    let mut phone = broker.client(&ann, Version::V5, "phone");
    let expected = [
        "hung_consumer hung-short/chatsync/+",
        "hung_consumer hung-untrusted/chatsync/+",
        "hung_consumer hung-young/chatsync/+",
        "no_consumer dead-short/chatsync/+",
        "no_consumer dead-untrusted/chatsync/#",
        "no_consumer dead-young/chatsync/+",
    ];
    eventually("the list has each group of workers, and not that of the tabs", || {
        phone.publish_ok("chatsync/ann", "private", 1);
        let row = |problem: &Value| ["kind", "name"].map(|key| problem[key].as_str().unwrap()).join(" ");
        let mut rows: Vec<_> = broker.rest.problems().iter().map(row).collect();
        rows.sort();
        (rows == expected).then_some(())
    });
    expect_problem(&broker, "no_consumer", "dead-untrusted/chatsync/#", &["limits.trusted_users"]);
}

#[test]
fn the_remedy_for_an_offline_member_with_qos_2_messages_is_to_end_its_session() {
    let broker = Broker::start(BrokerOptions::new().set("limits.old_backlog_secs", 1));
    broker.cli("groups declare workers/chatsync", 0);
    let mut worker = broker.resume_session(&broker.superuser("root"), "resizer");
    worker.auto_ack = false;
    assert_eq!(worker.try_subscribe(&[("$share/workers/chatsync", 2)]), [2]);
    backend(&broker).publish_ok("chatsync", "private", 2);
    worker.expect("chatsync", "private");
    worker.cut();
    broker.rest.wait_offline("resizer");
    expect_problem(&broker, "hung_consumer", "workers/chatsync", &["is offline", "sessions kick"]);
}

#[test]
fn a_worker_that_fails_and_reconnects_is_named() {
    let broker = Broker::start(BrokerOptions::new().set("limits.old_backlog_secs", 3));
    broker.cli("groups declare workers/chatsync", 0);
    let root = broker.superuser("root");
    backend(&broker).publish_ok("chatsync", "poison", 1);
    eventually("the worker is listed", || {
        let mut worker = broker.client(&root, Version::V5, "worker");
        worker.auto_ack = false;
        worker.subscribe(&["$share/workers/chatsync"]);
        worker.expect("chatsync", "poison");
        let is_listed = broker.rest.problems().iter().any(|problem| problem["kind"] == "hung_consumer");
        worker.cut();
        broker.rest.wait_gone("worker");
        assert!(broker.rest.problems().iter().all(|problem| problem["kind"] != "hung_consumer"));
        is_listed.then_some(())
    });
}

#[test]
fn a_worker_that_polls_is_no_problem() {
    let broker = Broker::start_default();
    for group in ["dead/updates", "workers/chatsync"] {
        broker.cli(&format!("groups declare {group}"), 0);
    }
    let root = broker.superuser("root");
    let mut sender = backend(&broker);
    sender.publish_ok("chatsync", "job", 1);
    assert!(broker.rest.problems().is_empty());
    sender.publish_ok("updates", "never taken", 1);
    let listed = eventually("the group without a worker is listed", || {
        let mut worker = broker.client(&root, Version::V5, "worker");
        worker.subscribe(&["$share/workers/chatsync"]);
        worker.expect("chatsync", "job");
        worker.disconnect();
        broker.rest.wait_gone("worker");
        sender.publish_ok("chatsync", "job", 1);
        Some(broker.rest.problems()).filter(|listed| !listed.is_empty())
    });
    assert!(listed.iter().all(|problem| problem["name"] == "dead/updates"), "{listed:?}");
}
