//! A list reaches the sessions of every node.

use ciqadamq_tests::{BrokerOptions, Cluster, eventually};
use serde_json::json;

use super::*;

#[test]
fn only_a_subscription_of_the_users_own_session_on_any_node_prevents_its_push_event() {
    let mut cluster = Cluster::start_lean(3, |_| BrokerOptions::new());
    let [ann, bob, cy, dee] = ["ann", "bob", "cy", "dee"].map(|userid| cluster[1].user(userid));
    let root = cluster[1].superuser("root");
    cluster[2].leave_session(&root, "pusher", &[PUSH_EVENTS]);
    cluster[2].leave_session(&dee, "phone", &["chat/dee/#"]);
    let mut tabs = [online(&cluster[2], &ann), online(&cluster[3], &bob)];
    // Cy is connected beside a subscriber of its topic, and has not subscribed itself.
    let _idle = cluster[3].connect_when_available(&cy.connect(Version::V5, "idle"));
    let mut watcher = cluster[3].connect_when_available(&root.connect(Version::V5, "watcher")).0;
    watcher.subscribe(&["chat/+/inbox"]);
    eventually("the first node knows all sessions", || {
        let version = cluster[1].rest.metric("ciqadamq_sessions_cluster_version", &[]);
        cluster[1].rest.session("watcher").filter(|_| version >= 6.0)
    });

    let body = json!({"topic": TOPIC, "payload": "room", "qos": 1, "userids": ["ann", "bob", "cy", "dee"]});
    let response = cluster[1].rest.post("/api/v1/publish", &body).json();
    assert_eq!(response["no_session"], json!([{"message": 0, "userid": "cy"}]), "{response}");
    tabs[0].expect(&inbox("ann"), "room");
    tabs[1].expect(&inbox("bob"), "room");
    for userid in ["ann", "bob", "cy", "dee"] {
        watcher.expect(&inbox(userid), "room");
    }
    assert!(tabs[1].pending().is_empty());

    cluster.kill(1);
    let mut pusher = cluster[3].resume_session(&root, "pusher");
    assert_eq!([(); 2].map(|()| next_push(&mut pusher)), [push("cy", "no_session"), push("dee", "offline")]);
    cluster[3].resume_session(&dee, "phone").expect(&inbox("dee"), "room");
}
