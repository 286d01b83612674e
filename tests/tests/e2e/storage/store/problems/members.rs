//! Workers that lose the messages that they get: by a subscription at QoS 0, or by failure codes.

use ciqadamq_tests::chatsync::{numbers, send};
use ciqadamq_tests::mqtt::{Publish, kind, packet};
use ciqadamq_tests::{Broker, BrokerOptions, Client, Cluster, Version, eventually};

use super::super::backend;
use super::{expect_problem, only_problem};

const GROUP: &str = "workers/chatsync";
const SHARED: &str = "$share/workers/chatsync";
const UNSPECIFIED_ERROR: u8 = 0x80;

#[track_caller]
fn refuse_next(client: &mut Client) {
    client.auto_ack = false;
    let message = client.message();
    let [high, low] = message.packet_id.unwrap().to_be_bytes();
    let kind = if message.qos == 1 { kind::PUBACK } else { kind::PUBREC };
    client.send(&packet(kind, 0, &[high, low, UNSPECIFIED_ERROR]));
}

#[test]
fn a_declared_group_refuses_qos_0_and_keeps_the_texts_for_the_next_worker() {
    let broker = Broker::start_default();
    let root = broker.superuser("root");
    let mut early = broker.clean_client(&root, "early");
    assert_eq!(early.try_subscribe(&[(SHARED, 0)]), [0]);
    broker.cli(&format!("groups declare {GROUP}"), 0);
    early.expect_closed();
    send(&mut broker.clean_client(&broker.user("ann"), "phone"), 0..200);

    for version in Version::COMMON {
        let mut hasty = broker.client(&root, version, "hasty");
        assert_eq!(hasty.try_subscribe(&[(SHARED, 0)]), [UNSPECIFIED_ERROR]);
        expect_problem(&broker, "qos_0_member", GROUP, &["has refused the client hasty", "subscribe at QoS 1"]);
    }
    let mut worker = broker.clean_client(&root, "careful");
    worker.subscribe(&[SHARED]);
    numbers(0..200).iter().for_each(|text| _ = worker.expect("chatsync", text));
}

/// Below cluster version 10, a member stays that has joined before the declaration.
#[test]
fn both_nodes_name_a_member_at_qos_0_also_after_it_has_left_and_until_it_subscribes_at_qos_1() {
    let cluster = Cluster::start_lean(2, |_| BrokerOptions::new().set("cluster.version_max", 9));
    cluster.wait_session_voters(&[1, 2]);
    let (first, second) = (&cluster[1], &cluster[2]);
    first.rest.wait_for_cluster_version(9);
    let root = first.superuser("root");
    let join = |client_id: &str, filter: &str, qos: u8| {
        let mut client = first.connect_when_available(&root.connect(Version::V5, client_id).keep_alive(0)).0;
        assert_eq!(client.try_subscribe(&[(filter, qos)]), [qos]);
        client
    };
    let worker = join("hasty", SHARED, 0);
    eventually("an undeclared group promises nothing", || second.rest.problems().is_empty().then_some(()));

    first.cli(&format!("groups declare {GROUP}"), 0);
    expect_problem(second, "qos_0_member", GROUP, &["The client hasty has joined", "subscribe at QoS 1"]);
    assert_eq!(only_problem(second)["severity"], "warning");
    assert_eq!(second.rest.metric("ciqadamq_backend_queue_qos_0_members", &[GROUP]), 1.0);
    assert!(second.cli("queues show --group workers/chatsync", 0).contains("hasty, which has QoS 0"));

    worker.cut();
    first.rest.wait_gone("hasty");
    backend(first).publish_ok("chatsync", "private", 1);
    for node in [first, second] {
        expect_problem(node, "no_consumer", GROUP, &["The client hasty had joined", "subscribe at QoS 1"]);
        assert!(!node.cli("status", 1).contains("loses none"));
    }

    let mut worker = join("careful", SHARED, 1);
    worker.expect("chatsync", "private");
    eventually("the problem is gone", || second.rest.problems().is_empty().then_some(()));
}

#[test]
fn a_workers_failure_codes_are_a_loss_and_a_phones_are_none() {
    let broker = Broker::start_default();
    broker.cli(&format!("groups declare {GROUP}"), 0);
    let mut sender = backend(&broker);
    let mut phone = broker.resume_session(&broker.user("ann"), "phone");
    phone.subscribe(&["chat/ann/#"]);
    sender.publish_ok("chat/ann/inbox", "private", 1);
    refuse_next(&mut phone);
    assert!(phone.ping());
    assert!(broker.rest.problems().is_empty());

    let mut worker = broker.resume_session(&broker.superuser("root"), "failing");
    assert_eq!(worker.try_subscribe(&[(SHARED, 2), ("updates", 1)]), [2, 1]);
    sender.publish_burst([1, 1, 1].map(|qos| Publish::new("chatsync", "private", qos)));
    sender.publish_ok("chatsync", "private", 2);
    (0..4).for_each(|_| refuse_next(&mut worker));
    assert!(worker.ping());
    expect_problem(&broker, "discarded", GROUP, &["4 messages to failure codes", "The client failing", "try again"]);
    assert_eq!(only_problem(&broker)["severity"], "critical");
    assert_eq!(broker.rest.metric("ciqadamq_backend_lost_total", &["failure_code"]), 4.0);

    worker.disconnect();
    broker.rest.wait_offline("failing");
    sender.publish_ok("chatsync", "waiting", 1);
    expect_problem(&broker, "no_consumer", GROUP, &["Start a worker", "try again"]);
    assert!(!broker.cli("status", 1).contains("loses none"));
}
