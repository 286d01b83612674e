//! Work queues, keys and epochs on three nodes.

use ciqadamq_tests::rooms::to_users;
use ciqadamq_tests::{Cluster, Role};

use super::*;

#[test]
fn a_stopped_or_killed_node_causes_no_failure_and_changes_no_key_or_epoch() {
    let mut cluster = ready(Cluster::start_lean(3, |_| BrokerOptions::new()));
    declare(&cluster[1], &json!({}));
    let backend = cluster[1].superuser("backend");
    let bob = cluster[1].user("bob");
    let [stopped, other, _] = cluster.by_role(Role::Leader);
    let mut phone = cluster[stopped].resume_session(&bob, "phone");
    let epoch = phone.subscribe_to_epoch();
    send(&mut phone, 0..2);
    let hold = |node: &Broker, client_id: &str| {
        let mut worker = join(node.clean_client(&backend, client_id));
        let message = worker.expect(TOPIC, "0");
        assert_eq!(node.rest.group("workers")["work"]["failing"], 0);
        (worker, message.packet_id.unwrap())
    };

    let _first = hold(&cluster[stopped], "first");
    cluster[stopped].restart();
    let _second = hold(&cluster[other], "second");
    assert!(!is_duplicate(&cluster[other], &keyed_json("k", "hello")));
    cluster.kill(other);
    let (mut third, packet_id) = hold(&cluster[stopped], "third");
    assert!(is_duplicate(&cluster[stopped], &keyed_json("k", "hello")));
    third.ack(kind::PUBACK, packet_id);
    third.expect(TOPIC, "1");
    cluster[stopped].resume_session(&bob, "phone").expect(EPOCH, &epoch);
}

#[test]
fn clean_sessions_on_every_node_get_keyed_and_other_messages_once_and_in_order() {
    const MESSAGES: usize = 60;
    let cluster = ready(Cluster::start(3, |_| BrokerOptions::new()));
    let root = cluster[1].superuser("backend");
    let subscriber = |node: u8, filter: &str| {
        let mut client = cluster[node].clean_client(&root, "");
        client.subscribe(&[filter]);
        client
    };
    let [leader, second, third] = cluster.by_role(Role::Leader);
    let mut tabs: Vec<_> = cluster.ids().map(|node| subscriber(node, INBOX)).collect();
    tabs.push(subscriber(third, &format!("$share/tabs/{INBOX}")));

    let message = |number: usize| {
        let text = number.to_string();
        match number % 4 {
            0 => keyed(&text, &text, 1),
            2 => to_users("ann,bob", &text, 1).with_user_property(KEY, &text),
            _ => Publish::new(INBOX, text, 1),
        }
    };
    cluster[second].clean_client(&root, "first").publish_burst((0..MESSAGES).map(message));
    for tab in &mut tabs {
        assert_eq!(Vec::from_iter((0..MESSAGES).map(|_| tab.message().text())), numbers(0..MESSAGES));
    }
    let repeats = (0..MESSAGES).step_by(2).map(message);
    cluster[leader].clean_client(&root, "second").publish_burst(repeats.chain([keyed("end", "end", 1)]));
    for tab in &mut tabs {
        assert_eq!(tab.expect(INBOX, "end").user_properties(), []);
    }
}

fn ready(cluster: Cluster) -> Cluster {
    cluster.wait_session_voters(&[1, 2, 3]);
    for node in cluster.nodes() {
        eventually("the node takes keys", || (post(node, &keyed_json("probe", "")).status == 200).then_some(()));
    }
    cluster
}
