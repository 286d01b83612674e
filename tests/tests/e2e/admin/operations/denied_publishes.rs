//! `status` notices an app that publishes to a forbidden topic.

use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{Account, Broker, BrokerOptions, Cluster, Outcome, Version};

/// The ACL of a site from `init`.
fn site() -> BrokerOptions {
    BrokerOptions::new().set("acl.publish_topics", ["chatsync/{userid}"]).set("acl.on_deny", "drop")
}

/// MQTT 3 acknowledges a denied message too.
fn publish(node: &Broker, user: &Account, client_id: &str, topic: &str) {
    let (mut device, _) = node.connect_when_available(&user.connect(Version::V311, client_id));
    assert_eq!(device.publish(&Publish::new(topic, "text", 1)), Outcome::Acked(0));
}

fn wait_for_metric(node: &Broker, count: f64) {
    node.rest.wait_for_problem_series(&["denied_publishes", "critical"], count);
}

#[test]
fn two_denied_users_on_two_nodes_are_a_problem_until_the_acl_allows_their_topic() {
    let cluster = Cluster::start_lean(2, |_| site());
    cluster.wait_session_voters(&[1, 2]);
    let ann = cluster[1].user("ann");
    let bob = cluster[2].user("bob");
    publish(&cluster[1], &ann, "phone", "chatsync");
    publish(&cluster[2], &ann, "laptop", "chatsync");
    assert_eq!(cluster[1].cli("status", 0).trim(), "no problems");

    publish(&cluster[2], &bob, "tablet", "chatsync");
    for node in cluster.nodes() {
        let status = node.cli("status", 1);
        assert!(status.starts_with("denied_publishes: The ACL has denied messages of 2 of the 2 userids"), "{status}");
        assert!(status.contains(r#"on the topic "chatsync". [critical]"#), "{status}");
        assert!(status.contains("acl.publish_topics") && !status.contains("bob"), "{status}");
    }
    wait_for_metric(&cluster[1], 1.0);

    for node in cluster.nodes() {
        node.reload(&[("chatsync/{userid}", "chatsync")], "configuration reloaded");
    }
    publish(&cluster[1], &ann, "phone", "chatsync");
    publish(&cluster[2], &bob, "tablet", "chatsync");
    assert_eq!(cluster[1].cli("status", 0).trim(), "no problems");
    wait_for_metric(&cluster[1], 0.0);
}

#[test]
fn a_minority_is_no_problem_and_the_topic_of_a_majority_names_nobody() {
    let broker = Broker::start(site());
    for name in ["u1", "u2", "u3"] {
        publish(&broker, &broker.user(name), name, &format!("chatsync/{name}"));
    }
    let mallory = broker.user("mallory");
    (0..20).for_each(|number| publish(&broker, &mallory, &format!("mallory{number}"), "loud"));
    let write_to_friend = |name| publish(&broker, &broker.user(name), name, &format!("chat/{name}/friend-of-{name}"));
    write_to_friend("u4");
    write_to_friend("u5");
    assert_eq!(broker.cli("status", 0).trim(), "no problems");

    write_to_friend("u6");
    let status = broker.cli("status", 1);
    assert!(status.contains("4 of the 7 userids") && status.contains(r#"the topic "chat/{userid}/#"."#), "{status}");
}

#[test]
fn a_few_denied_users_of_many_are_a_problem_only_while_no_message_is_allowed() {
    let broker = Broker::start(site());
    let users = ["u1", "u2", "u3", "u4"].map(|name| broker.user(name));
    for number in 0..40 {
        let device = users[3].connect(Version::V5, &format!("asleep{number}")).persistent(600);
        broker.connect(&device).accepted().0.disconnect();
    }
    for user in &users[..3] {
        publish(&broker, user, &user.userid, "chatsync");
    }
    assert!(broker.cli("status", 1).contains("3 of the 3 userids"));

    publish(&broker, &users[3], "awake", "chatsync/u4");
    assert!(!broker.rest.get("/api/v1/problems").text().contains("denied_publishes"));
}

#[test]
fn after_a_restart_of_a_quiet_site_two_denied_users_of_thirty_are_no_problem() {
    let mut broker = Broker::start(site());
    let users: Vec<_> = (0..30).map(|number| broker.user(&format!("u{number}"))).collect();
    for user in &users {
        let device = user.connect(Version::V5, &format!("asleep-{}", user.userid)).persistent(600);
        broker.connect(&device).accepted().0.disconnect();
    }
    broker.sigterm();
    broker.start_again();
    users[..2].iter().for_each(|user| publish(&broker, user, &user.userid, "chatsync"));
    assert_eq!(broker.cli("status", 0).trim(), "no problems");

    users[2..10].iter().for_each(|user| publish(&broker, user, &user.userid, "chatsync"));
    assert!(broker.cli("status", 1).contains("10 of the 10 userids"));
}
