//! The survivors publish the Wills of a lost node's clients.

use std::thread;
use std::time::{Duration, Instant};

use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{Account, Client, Cluster, Connect, Message, Role, Version};

/// A clean and a persistent subscriber, on these nodes.
fn watchers(cluster: &Cluster, root: &Account, nodes: [u8; 2], topic: &str) -> [Client; 2] {
    let connect = |kind| root.connect(Version::V5, &format!("{topic}-{kind}")).keep_alive(600);
    [(nodes[0], connect("clean")), (nodes[1], connect("persistent").persistent(600))].map(|(node, connect)| {
        let (mut watcher, _) = cluster[node].connect_when_available(&connect);
        watcher.subscribe(&[topic]);
        watcher
    })
}

/// The Will's payload is `name`.
fn with_will(root: &Account, version: Version, topic: &str, name: &str) -> Connect {
    root.connect(version, &format!("{topic}-{name}")).will(Publish::new(topic, name, 1))
}

/// The marker follows any Will that the node has published.
fn publish_marker(cluster: &Cluster, node: u8, root: &Account, topic: &str) {
    cluster[node].connect_when_available(&root.connect(Version::V5, "")).0.publish_ok(topic, "marker", 1);
}

#[test]
fn wills_of_a_killed_node_are_published_once() {
    let mut cluster = Cluster::start_default();
    let root = cluster[1].superuser("root");
    for role in Role::BOTH {
        let ([victim, second, third], topic) = (cluster.by_role(role), &format!("{role:?}"));
        let mut watchers = watchers(&cluster, &root, [second, third], topic);
        let connects = [
            with_will(&root, Version::V311, topic, "a"),
            with_will(&root, Version::V311, topic, "b").persistent(600),
            with_will(&root, Version::V5, topic, "c"),
            with_will(&root, Version::V5, topic, "d").persistent(600),
        ];
        let _clients = connects.map(|connect| cluster[victim].connect_when_available(&connect));
        cluster.kill(victim);
        for watcher in &mut watchers {
            let mut wills = [(); 4].map(|()| watcher.message().text());
            wills.sort();
            assert_eq!(wills, ["a", "b", "c", "d"]);
        }
        cluster[victim].start_again();
        publish_marker(&cluster, victim, &root, topic);
        watchers.iter_mut().for_each(|watcher| assert_eq!(watcher.until(topic, "marker"), []));
    }
}

#[test]
fn will_from_a_paused_node_never_follows_the_new_connection() {
    let mut cluster = Cluster::start_default();
    let root = cluster[1].superuser("root");
    for role in Role::BOTH {
        let ([victim, second, third], topic) = (cluster.by_role(role), &format!("{role:?}"));
        let watchers = watchers(&cluster, &root, [third, second], topic);
        let clients = [
            ("a", with_will(&root, Version::V311, topic, "a")),
            ("b", with_will(&root, Version::V5, topic, "b").persistent(600)),
        ];
        let [broken, mut open] =
            clients.each_ref().map(|(_, connect)| cluster[victim].connect_when_available(connect).0);
        cluster.stop(victim);
        let resume_at = Instant::now() + Duration::from_secs(5);
        broken.cut();
        let mut successors = clients.each_ref().map(|(name, connect)| {
            let (mut client, _) = cluster[second].connect_when_available(connect);
            client.publish_ok(topic, &format!("{name} is online"), 1);
            client
        });
        thread::sleep(resume_at.saturating_duration_since(Instant::now()));
        cluster.resume(victim);
        open.expect_closed();
        cluster.wait_ready();
        publish_marker(&cluster, victim, &root, topic);
        for mut watcher in watchers {
            let seen: Vec<_> = watcher.until(topic, "marker").iter().map(Message::text).collect();
            for (name, _) in &clients {
                let own: Vec<_> = seen.iter().filter_map(|text| text.strip_prefix(name)).collect();
                assert!(matches!(own[..], ["", " is online"] | [" is online"]), "{seen:?}");
            }
        }
        assert!(successors.iter_mut().all(Client::ping), "the old node closed a new connection");
    }
}
