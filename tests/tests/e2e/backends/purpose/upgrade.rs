//! A purpose is accepted and ignored until every node has cluster version 9.

use ciqadamq_tests::Cluster;

use super::*;

#[test]
fn a_cluster_ignores_a_purpose_while_one_node_holds_it_at_version_8() {
    let held = |node| if node == 3 { BrokerOptions::new().set("cluster.version_max", 8) } else { BrokerOptions::new() };
    let mut cluster = Cluster::start_lean(3, held);
    wait_for_version(&cluster[1], 8);
    let root = cluster[1].superuser("root");
    let bob = cluster[1].user("bob");
    leave_session(&cluster[1], &bob, "phone", &[INBOX]);
    leave_session(&cluster[1], &root, "backend", &EVENT_FILTERS);
    let publish = |node: &Broker| {
        post(node, &json!({"topic": ROOM, "payload": "typing", "userids": ["bob"], "online_only": true}));
        post(node, &json!({"topic": INBOX, "payload": "tick", "qos": 1, "events": []}));
    };

    publish(&cluster[1]);
    // A node of an older release may have delivered this property of a user to the backend.
    let forwarded = with_property(Publish::new(INBOX, "forwarded", 1), EVENTS, "unknown");
    assert_eq!(clean_client(&cluster[1], &root, "worker").publish(&forwarded), Outcome::Acked(0));
    cluster[3].set("cluster.version_max", 9);
    cluster[3].restart();
    wait_for_version(&cluster[1], 9);
    cluster.wait_session_voters(&[1, 2, 3]);
    publish(&cluster[1]);

    let mut backend = resume(&cluster[1], &root, "backend");
    assert_eq!(events_so_far(&cluster[1], &mut backend), ["push bob tick", "push bob forwarded"]);
    let mut phone = resume(&cluster[1], &bob, "phone");
    for text in ["typing", "tick", "forwarded", "tick"] {
        assert_eq!(user_properties(&phone.expect(INBOX, text)), []);
    }
}
