//! The death of another node costs a connected clean session no acknowledged message.

use std::thread;
use std::time::{Duration, Instant};

use ciqadamq_tests::amqp::{self, Confirm, Login};
use ciqadamq_tests::fixtures::Release;
use ciqadamq_tests::mqtt::{Event, Publish};
use ciqadamq_tests::rooms::to_users;
use ciqadamq_tests::{
    Account, Broker, BrokerOptions, Client, Cluster, Detour, Signal, Version, WAIT, eventually, eventually_within,
    free_addresses,
};
use serde_json::json;

const TOPIC: &str = "chat/ann/inbox";
const CAUGHT_UP: &str = "node has caught up";
/// The Reason Code with which a node closes a clean session that may have a gap.
const UNSPECIFIED_ERROR: u8 = 0x80;

fn subscriber(node: &Broker, account: &Account, client_id: &str, qos: u8) -> Client {
    let mut client = node.connect_when_available(&account.connect(Version::V5, client_id)).0;
    assert_eq!(client.try_subscribe(&[(TOPIC, qos)]), [qos]);
    client
}

/// Starts a cluster in which the messages for node 2 pass a proxy.
fn with_detour(mut cluster: Cluster) -> (Cluster, Detour) {
    let detour = cluster.detour(2);
    cluster.launch();
    wait_for_version_10(&cluster);
    (cluster, detour)
}

fn wait_for_version_10(cluster: &Cluster) {
    for node in cluster.nodes() {
        let version = || node.rest.metric("ciqadamq_sessions_cluster_version", &[]);
        eventually("the cluster has its latest version", || (version() >= 10.0).then_some(()));
    }
}

/// Blocks the messages for node 2 while `publish` waits for its acknowledgement, and checks that it did wait.
#[track_caller]
fn waits_for_node_2(publisher: &Broker, detour: &Detour, publish: impl FnOnce()) {
    let (recoveries, start) = (publisher.log().matches(CAUGHT_UP).count(), Instant::now());
    detour.close();
    publish();
    assert!(start.elapsed() >= Duration::from_secs(1), "acknowledged after {:?}", start.elapsed());
    detour.open();
    eventually("node 2 has caught up", || (publisher.log().matches(CAUGHT_UP).count() > recoveries).then_some(()));
}

#[test]
fn a_clean_session_on_a_stalled_node_gets_the_pictures_that_a_dying_node_has_acknowledged() {
    let mut cluster = Cluster::start_default();
    wait_for_version_10(&cluster);
    let root = cluster[1].superuser("root");
    let mut backend = subscriber(&cluster[2], &root, "backend", 1);
    let mut phone = cluster[1].client(&root, Version::V5, "phone");
    let picture = |number: usize| format!("{number:02}").repeat(250_000);
    let stalled = cluster[2].pid();
    cluster.stop(2);
    thread::scope(|scope| {
        scope.spawn(|| {
            thread::sleep(Duration::from_secs(1));
            Signal::Continue.send(stalled);
        });
        phone.publish_burst((0..30).map(|number| Publish::new(TOPIC, picture(number), 1)));
    });
    cluster.kill(1);
    for number in 0..30 {
        match backend.message_within(WAIT) {
            Ok(message) => assert!(message.text() == picture(number), "picture {number} is missing"),
            // An overloaded machine can stretch the stall beyond the limit of the wait.
            Err(Event::Packet(_) | Event::Closed) if cluster[1].log().contains("no longer wait") => return,
            Err(event) => panic!("picture {number} is lost: {event:?}"),
        }
    }
}

#[test]
fn every_kind_of_publisher_waits_for_the_node_of_a_clean_session() {
    let [amqp_addr] = free_addresses();
    let options = |node| match node {
        1 => BrokerOptions::new().set("rabbitmq.amqp_addr", amqp_addr.to_string()),
        _ => BrokerOptions::new(),
    };
    let (cluster, detour) = with_detour(Cluster::prepare_lean(3, options));
    let node = &cluster[1];
    let root = node.superuser("root");
    let mut tab = subscriber(&cluster[2], &node.user("ann"), "tab", 1);
    let mut mqtt = node.client(&root, Version::V5, "backend");
    let mut amqp = Login::from(&root).connect(amqp_addr).unwrap();

    waits_for_node_2(node, &detour, || mqtt.publish_ok(TOPIC, "QoS 2", 2));
    waits_for_node_2(node, &detour, || mqtt.publish_burst([to_users("ann", "list", 1)]));
    waits_for_node_2(node, &detour, || {
        assert_eq!(amqp.publish(&amqp::Message::new("chat.ann.inbox", "AMQP")), Ok(Confirm::Routed));
    });
    waits_for_node_2(node, &detour, || {
        let response = node.rest.post("/api/v1/publish", &json!({"topic": TOPIC, "payload": "REST", "qos": 1}));
        assert_eq!(response.json()["published"], 1);
    });
    // The messages were only late, so the session has no gap and stays.
    for text in ["QoS 2", "list", "AMQP", "REST"] {
        tab.expect(TOPIC, text);
    }
    assert!(tab.ping());
}

#[test]
fn a_node_closes_its_clean_subscribers_when_a_node_dies_that_has_stopped_waiting_for_it() {
    let (mut cluster, detour) = with_detour(Cluster::prepare_lean(3, |_| BrokerOptions::new()));
    let root = cluster[1].superuser("root");
    let mut with_gap = subscriber(&cluster[2], &root, "with-gap", 1);
    let mut at_most_once = subscriber(&cluster[2], &root, "at-most-once", 0);
    let mut elsewhere = subscriber(&cluster[3], &root, "elsewhere", 1);
    let mut persistent = cluster[2].connect(&root.connect(Version::V5, "persistent").persistent(600)).accepted().0;
    assert_eq!(persistent.try_subscribe(&[(TOPIC, 1)]), [1]);

    detour.close();
    cluster[1].client(&root, Version::V5, "phone").publish_ok(TOPIC, "lost", 1);
    cluster.kill(1);
    assert_eq!(with_gap.expect_closed(), Some(UNSPECIFIED_ERROR));
    elsewhere.expect(TOPIC, "lost");
    persistent.expect(TOPIC, "lost");

    // The return of the dead node closes nothing more.
    let mut again = subscriber(&cluster[2], &root, "with-gap", 1);
    detour.open();
    cluster[1].spawn();
    cluster.wait_ready();
    cluster[1].client(&root, Version::V5, "phone").publish_ok(TOPIC, "next", 1);
    for client in [&mut again, &mut at_most_once, &mut elsewhere, &mut persistent] {
        client.until(TOPIC, "next");
    }
}

#[test]
fn while_a_link_is_down_the_log_carries_the_messages_for_clean_sessions() {
    let [amqp_addr] = free_addresses();
    let cluster = Cluster::start_lean(3, |node| match node {
        2 => BrokerOptions::new().set("rabbitmq.amqp_addr", amqp_addr.to_string()),
        _ => BrokerOptions::new(),
    });
    wait_for_version_10(&cluster);
    let (root, ann) = (cluster[1].superuser("root"), cluster[1].user("ann"));
    let _partition = cluster.partition(2, &[3]);
    let is_named =
        || cluster[1].rest.get("/api/v1/problems").json().to_string().contains("nodes [3] respond to other nodes");
    eventually_within(WAIT * 3, "the broken link is named", || is_named().then_some(()));

    let mut tabs = [1, 2, 3].map(|node| subscriber(&cluster[node], &ann, &format!("tab-{node}"), 1));
    let mut mqtt = cluster[2].connect_when_available(&root.connect(Version::V5, "backend")).0;
    mqtt.publish_ok(TOPIC, "QoS 1", 1);
    mqtt.publish_burst([to_users("ann", "list", 1)]);
    let mut amqp = Login::from(&root).connect(amqp_addr).unwrap();
    assert_eq!(amqp.publish(&amqp::Message::new("chat.ann.inbox", "AMQP")), Ok(Confirm::Routed));
    for (text, key) in [("REST", None), ("keyed", Some("key"))] {
        let message = json!({"topic": TOPIC, "payload": text, "qos": 1, "idempotency_key": key});
        assert_eq!(cluster[2].rest.post("/api/v1/publish", &message).json()["published"], 1);
    }
    for tab in &mut tabs {
        for text in ["QoS 1", "list", "AMQP", "REST", "keyed"] {
            tab.expect(TOPIC, text);
        }
    }
    assert!(!cluster[3].log().contains("clean sessions closed"));
}

#[test]
fn a_clean_session_gets_a_qos_2_message_whose_repeat_another_node_acknowledges() {
    let (mut cluster, detour) = with_detour(Cluster::prepare_lean(3, |_| BrokerOptions::new()));
    let root = cluster[1].superuser("root");
    let mut backend = subscriber(&cluster[2], &root, "backend", 1);
    let mut witness = cluster[3].connect(&root.connect(Version::V5, "witness").persistent(600)).accepted().0;
    assert_eq!(witness.try_subscribe(&[(TOPIC, 1)]), [1]);
    let connect = root.connect(Version::V5, "phone").persistent(600);
    let message = Publish::new(TOPIC, "once", 2);

    detour.close();
    let mut phone = cluster[1].connect(&connect).accepted().0;
    let id = phone.send_publish(&message);
    witness.expect(TOPIC, "once");
    cluster.kill(1);
    let mut phone = cluster[2].connect_when_available(&connect).0;
    phone.publish_and_hold(&Publish { dup: true, ..message }, id);
    phone.release(id);
    phone.publish_ok(TOPIC, "end", 1);
    backend.expect(TOPIC, "once");
    backend.expect(TOPIC, "end");
}

#[test]
#[ignore = "needs the binary of 2.8.0 in CIQADAMQ_2_8_BIN"]
fn binary_of_2_8_confirms_the_messages_for_its_clean_sessions() {
    let mut cluster = Cluster::prepare(3, |_| BrokerOptions::new());
    let detour = cluster.detour(2);
    cluster[2].binary = Some(Release::V2_8.binary());
    cluster.launch();
    let root = cluster[1].superuser("root");
    let mut old = subscriber(&cluster[2], &root, "old", 1);
    let mut new = subscriber(&cluster[1], &root, "new", 1);
    let mut phone = cluster[1].client(&root, Version::V5, "phone");
    waits_for_node_2(&cluster[1], &detour, || phone.publish_ok(TOPIC, "late", 1));
    phone.publish_ok(TOPIC, "confirmed", 1);
    cluster[2].client(&root, Version::V5, "laptop").publish_ok(TOPIC, "from the old node", 1);
    for text in ["late", "confirmed", "from the old node"] {
        old.expect(TOPIC, text);
        new.expect(TOPIC, text);
    }
}
