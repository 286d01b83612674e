//! A purpose is accepted and ignored until every node has cluster version 9.

use ciqadamq_tests::Cluster;

use super::*;

#[test]
fn a_cluster_ignores_a_purpose_while_one_node_holds_it_at_version_8() {
    let held = |node| if node == 3 { BrokerOptions::new().set("cluster.version_max", 8) } else { BrokerOptions::new() };
    let mut cluster = Cluster::start_lean(3, held);
    cluster[1].rest.wait_for_cluster_version(8);
    let root = cluster[1].superuser("root");
    let bob = cluster[1].user("bob");
    cluster[1].leave_session(&bob, "phone", &[INBOX]);
    cluster[1].leave_session(&root, "backend", &EVENT_FILTERS);
    let publish = |node: &Broker| {
        post(node, &json!({"topic": ROOM, "payload": "typing", "userids": ["bob"], "online_only": true}));
        post(node, &json!({"topic": INBOX, "payload": "tick", "qos": 1, "events": []}));
    };

    publish(&cluster[1]);
    // A node of an older release may have delivered this property of a user to the backend.
    let forwarded = Publish::new(INBOX, "forwarded", 1).with_user_property(EVENTS, "unknown");
    assert_eq!(cluster[1].clean_client(&root, "worker").publish(&forwarded), Outcome::Acked(0));
    cluster[3].set("cluster.version_max", 9);
    cluster[3].restart();
    cluster[1].rest.wait_for_cluster_version(9);
    cluster.wait_session_voters(&[1, 2, 3]);
    publish(&cluster[1]);

    let mut backend = cluster[1].resume_session(&root, "backend");
    assert_eq!(events_so_far(&cluster[1], &mut backend), ["push bob tick", "push bob forwarded"]);
    let mut phone = cluster[1].resume_session(&bob, "phone");
    for text in ["typing", "tick", "forwarded", "tick"] {
        assert_eq!(phone.expect(INBOX, text).user_properties(), []);
    }
}
