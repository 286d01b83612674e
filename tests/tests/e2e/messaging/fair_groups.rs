//! Each shared group has its own turn, and work goes to a member that has room.

use ciqadamq_tests::mqtt::{Packet, Publish};
use ciqadamq_tests::{Account, Broker, Client, Cluster, Traffic, Version, mosquitto};

const JOBS: usize = 200;

fn worker(node: &Broker, root: &Account, client_id: &str, group: &str, receive_maximum: u16) -> Client {
    let connect = root.connect(Version::V5, client_id).receive_maximum(receive_maximum);
    let (mut client, _) = node.connect_when_available(&connect);
    client.subscribe(&[&format!("$share/{group}/jobs"), "done"]);
    client
}

fn groups_take_their_own_turns(nodes: &[&Broker]) {
    let root = nodes[0].superuser("root");
    let names = [("a1", "a"), ("a2", "a"), ("b1", "b"), ("b2", "b")].into_iter().zip(nodes.iter().cycle());
    let mut workers: Vec<_> = names.map(|((name, group), node)| worker(node, &root, name, group, 1000)).collect();
    let mut backend = nodes[0].client(&root, Version::V5, "backend");
    for qos in [0, 1] {
        (0..JOBS).for_each(|n| backend.publish_ok("jobs", &n.to_string(), qos));
        backend.publish_ok("done", "done", 1);
        let counts: Vec<_> = workers.iter_mut().map(|worker| worker.until("done", "done").len()).collect();
        assert!(counts.iter().all(|count| count.abs_diff(JOBS / 2) <= 10), "QoS {qos}: {counts:?}");
    }
}

#[test]
fn two_groups_on_one_topic_both_spread_their_messages() {
    groups_take_their_own_turns(&[&Broker::start_default()]);
}

#[test]
fn in_a_cluster_two_groups_on_one_topic_both_spread_their_messages() {
    let cluster = Cluster::start_lean(3, |_| Traffic::options());
    groups_take_their_own_turns(&[&cluster[1], &cluster[2], &cluster[3]]);
}

#[test]
fn a_worker_that_hangs_holds_its_receive_maximum_and_mosquitto_sub_gets_the_rest() {
    let cluster = Cluster::start_lean(3, |_| Traffic::options());
    let root = cluster[1].superuser("root");
    let mut hung = worker(&cluster[2], &root, "hung", "g", 10);
    hung.auto_ack = false;
    let healthy = mosquitto::Subscriber::start(&cluster[3], &root, &["-t", "$share/g/jobs"]);
    let mut backend = cluster[1].client(&root, Version::V5, "backend");
    backend.publish_burst((1..=JOBS).map(|n| Publish::new("jobs", n.to_string(), 1)));
    backend.publish_ok("jobs", "last", 1);
    assert_eq!(healthy.until("last").len(), JOBS - 10);
    assert_eq!(hung.pending().iter().filter(|packet| matches!(packet, Packet::Publish(_))).count(), 10);
}
