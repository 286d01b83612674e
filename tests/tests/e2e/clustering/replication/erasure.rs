//! `mqtt.erase_within_secs` removes the messages and sessions of a deleted user or an erased userid from the files of every node.

use std::path::PathBuf;

use ciqadamq_tests::amqp::{self, Confirm, Native, Queue};
use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{Broker, BrokerOptions, Cluster, Role, Version, WAIT, eventually, eventually_within};

use super::files;

const TEXT: &str = "a text for the person who leaves";
const CLIENT_ID: &str = "phone-of-the-person-who-leaves";
const USERNAME: &str = "login-of-the-person-who-leaves";
const OTHER_TEXT: &str = "a text for the person who stays";

/// The files in a node's data directory that have all of these texts.
fn files_with(node: &Broker, texts: &[&str]) -> Vec<PathBuf> {
    let has_texts = |file: &PathBuf| {
        // The node may have removed the file.
        let content = std::fs::read(file).unwrap_or_default();
        let content = String::from_utf8_lossy(&content);
        texts.iter().all(|text| content.contains(text))
    };
    files(&node.dir().join("data")).into_iter().filter(has_texts).collect()
}

fn options() -> BrokerOptions {
    BrokerOptions::new().set("mqtt.erase_within_secs", "4s")
}

fn traces(node: &Broker) -> Vec<PathBuf> {
    [TEXT, CLIENT_ID, USERNAME].into_iter().flat_map(|text| files_with(node, &[text])).collect()
}

#[track_caller]
fn wait_until_erased(node: &Broker) {
    eventually_within(4 * WAIT, "the user is erased", || traces(node).is_empty().then_some(()));
}

#[test]
fn a_deleted_user_leaves_the_files_of_all_nodes_and_the_other_messages_stay() {
    let mut cluster = Cluster::start_lean(3, |_| options().set("auth.pepper", "the pepper of this cluster"));
    let node = &cluster[1];
    let (root, other) = (node.superuser("backend"), node.user("other"));
    let [leaver, erased] = ["leaver", "erased"].map(|id| node.create(&format!("{USERNAME}-{id}"), id, false, false));
    let other_phone = other.connect(Version::V5, "other-phone").persistent(600);
    for (connect, filter) in [
        (&leaver.connect(Version::V5, CLIENT_ID).persistent(600), "chat/leaver/#"),
        (&erased.connect(Version::V5, &format!("{CLIENT_ID}-too")).persistent(600), "chat/erased/#"),
        (&other_phone, "chat/other/#"),
    ] {
        let (mut phone, _) = node.connect_when_available(connect);
        assert_eq!(phone.try_subscribe(&[(filter, 1)]), [1]);
        phone.disconnect();
    }
    // Most of the payload file stays in use, so its size gives no reason to write it again.
    let other_text = OTHER_TEXT.repeat(1000);
    let (mut backend, _) = node.connect_when_available(&root.connect(Version::V5, ""));
    backend.publish_burst([Publish::new("chat/leaver/x", TEXT, 1), Publish::new("chat/other/x", &other_text, 1)]);
    backend.publish_burst([Publish::new("chat/erased/x", TEXT, 1).retained()]);
    backend.disconnect();
    for node in cluster.nodes() {
        let is_segment = |file: &PathBuf| file.extension().is_some_and(|extension| extension == "seg");
        eventually("one file has both messages", || files_with(node, &[TEXT, OTHER_TEXT]).into_iter().find(is_segment));
    }

    let [leader, follower, absent] = cluster.by_role(Role::Leader);
    cluster.kill(absent);
    // The leader would keep this entry for the absent node.
    let (mut backend, _) = cluster[leader].connect_when_available(&root.connect(Version::V5, ""));
    backend.publish_ok("chat/leaver/x", TEXT, 1);
    backend.disconnect();
    cluster[leader].rest.delete_user(&leaver.username);
    assert_eq!(cluster[follower].rest.delete("/api/v1/userids/erased").status, 204);
    wait_until_erased(&cluster[leader]);
    wait_until_erased(&cluster[follower]);
    assert!(!traces(&cluster[absent]).is_empty());

    cluster[absent].spawn();
    cluster.wait_ready();
    wait_until_erased(&cluster[absent]);
    let problems = || cluster[leader].rest.get("/api/v1/problems").text();
    eventually("no node reports the limit", || (!problems().contains("-erasure")).then_some(()));

    cluster.ids().for_each(|id| cluster.kill(id));
    cluster.ids().for_each(|id| cluster[id].spawn());
    cluster.wait_ready();
    for node in cluster.nodes() {
        assert_eq!(traces(node), [] as [PathBuf; 0]);
        assert!(!files_with(node, &[OTHER_TEXT]).is_empty());
        let ready = node.rest.get("/ready").text();
        assert!(!ready.contains("damage"), "{ready}");
    }
    let (mut phone, connack) = cluster[absent].connect_when_available(&other_phone);
    assert!(connack.session_present);
    phone.expect("chat/other/x", &other_text);
}

#[test]
fn a_message_that_expires_behind_an_older_one_in_an_amqp_queue_leaves_the_files() {
    let node = Native::start(options());
    let mut backend = node.backend();
    backend.declare(&Queue::durable("jobs")).unwrap();
    let expiring = amqp::Message::direct("jobs", TEXT).with(|properties| properties.expiration = Some("2000".into()));
    for message in [amqp::Message::direct("jobs", "first"), expiring, amqp::Message::direct("jobs", "last")] {
        assert_eq!(backend.publish(&message), Ok(Confirm::Routed));
    }
    assert!(!traces(&node.broker).is_empty());
    wait_until_erased(&node.broker);
    assert_eq!(backend.drain("jobs"), ["first", "last"]);
}

#[test]
fn an_erased_person_leaves_the_files_of_a_single_node_that_restarts_meanwhile() {
    let mut node = Broker::start(options());
    let (person, other) = (node.create(USERNAME, "person", false, false), node.user("other"));
    let mut phone = node.connect(&person.connect(Version::V5, CLIENT_ID).persistent(600)).accepted().0;
    phone.publish_ok("chatsync", TEXT, 2);
    assert!(traces(&node).iter().any(|file| file.starts_with(node.dir().join("data/users"))));
    assert_eq!(node.rest.delete("/api/v1/userids/person").status, 204);
    node.restart();
    wait_until_erased(&node);

    let newcomer = node.user("newcomer");
    node.kill9();
    node.start_again();
    assert!(!node.connect(&person.connect(Version::V5, "")).is_accepted());
    assert!([other, newcomer].iter().all(|user| node.connect(&user.connect(Version::V5, "")).is_accepted()));
}
