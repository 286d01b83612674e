//! Opens data directories and backups of the released versions. `examples/fixtures/contents.rs` writes each part.

use std::collections::BTreeMap;

use ciqadamq_tests::fixtures::{
    BACKUP, PACKET_IDS, Release, TERMS, TOKEN_HASHES, UNRELEASED_ID, account, cause_checkpoint, options, properties,
    session, with_early_checkpoint, with_secret_files,
};
use ciqadamq_tests::mqtt::{Packet, Publish, id, kind, publish, reason};
use ciqadamq_tests::{Broker, Client, Cluster, Message, Version, WAIT, eventually};
use serde_json::Value;

fn open(release: Release, name: &str) -> Broker {
    Broker::start_with_files(options(), |dir| release.unpack(name, dir))
}

#[test]
fn node_that_was_stopped() {
    for release in Release::ALL {
        check(&open(release, "stopped"));
    }
}

#[test]
fn node_that_was_killed() {
    for release in Release::ALL {
        let broker = open(release, "killed");
        check(&broker);
        assert_properties(&retained(&broker, "will/online"));
    }
}

#[test]
fn node_with_a_checkpoint() {
    for release in Release::ALL {
        check(&open(release, "checkpointed"));
    }
}

#[test]
fn crash_after_the_first_start_loses_nothing() {
    for release in Release::ALL {
        let mut broker = open(release, "stopped");
        broker.kill9();
        broker.start_again();
        check(&broker);
    }
}

#[test]
fn backup_is_restored() {
    for release in Release::V2_1.and_later() {
        let broker = open(release, "backup");
        let output = broker.run(&["--config", "ciqadamq.toml", "restore", BACKUP]);
        assert!(output.status.success(), "{output:?}");
        check_without_wills(&broker);
    }
}

#[test]
fn node_that_was_held_at_cluster_version_2() {
    for release in Release::V2_2.and_later() {
        check(&open(release, "version-2"));
    }
}

#[test]
fn three_nodes_with_messages_for_a_down_node() {
    for release in Release::ALL {
        let mut cluster = unpack_cluster(release);
        let terms = (release >= Release::V2_5).then(|| stored_terms(&cluster[3]));
        let hashes = (release >= Release::V2_6).then(|| token_hashes(&cluster[1]));
        cluster[1].spawn();
        if release >= Release::V2_6 {
            check_committed(&cluster[1]);
        }
        cluster[2].spawn();
        cluster[3].spawn();
        cluster.wait_ready();
        check_cluster(&cluster);
        if let Some(hashes) = hashes {
            check_token_hashes(&cluster[1], &hashes);
        }
        if let Some(terms) = terms {
            check_terms(&cluster[3], &terms);
        }
    }
}

/// The node has no checkpoint and no quorum, so only the file `committed` lets it apply its log.
fn check_committed(node: &Broker) {
    node.rest.wait_listening();
    eventually("the node applies its log", || {
        (node.rest.metric("ciqadamq_sessions_raft_applied_index", &[]) > 0.0).then_some(())
    });
}

fn token_hashes(node: &Broker) -> Value {
    serde_json::from_slice(&std::fs::read(node.dir().join(TOKEN_HASHES)).unwrap()).unwrap()
}

/// The node adds the hash of its new token. It would choose a new salt if it could not read the file.
fn check_token_hashes(node: &Broker, released: &Value) {
    let hashes =
        eventually("the node stores its token's hash", || Some(token_hashes(node)).filter(|all| all != released));
    assert!(released["salt"].is_array() && hashes["salt"] == released["salt"], "{hashes} does not continue {released}");
}

/// The encoded terms of a node's checkpoint, without the file's header, its checksum and the length of the list.
fn stored_terms(node: &Broker) -> Vec<u8> {
    std::fs::read(node.dir().join(TERMS)).unwrap().split_off(24 + 4 + 1)
}

/// A node ignores terms that it cannot read. Only its next checkpoint shows that it has continued them.
fn check_terms(node: &Broker, released: &[u8]) {
    cause_checkpoint(node);
    let terms = eventually("the node stores its terms", || Some(stored_terms(node)).filter(|terms| terms != released));
    assert!(!released.is_empty() && terms.starts_with(released), "{terms:?} does not continue {released:?}");
}

pub(crate) fn unpack_cluster(release: Release) -> Cluster {
    let cluster = Cluster::prepare(3, |node| match node {
        1 if release >= Release::V2_6 => with_secret_files(options()),
        3 if release >= Release::V2_5 => with_early_checkpoint(options()),
        _ => options(),
    });
    for node in cluster.ids() {
        release.unpack(&format!("cluster-node{node}"), cluster[node].dir());
    }
    cluster
}

pub(crate) fn check_cluster(cluster: &Cluster) {
    for node in [2, 3] {
        let mut device = resume(&cluster[node], "ua", Version::V5, &format!("node{node}"));
        let mut messages: Vec<_> = (0..5).map(|_| device.message()).collect();
        // Order holds for each publisher, and each publisher used its own topic.
        messages.sort_by_key(|message| message.topic.clone());
        let payloads: Vec<_> = messages.iter().map(Message::text).collect();
        assert_eq!(payloads, ["before", "waiting 1", "waiting 2", "waiting 1", "waiting 2"], "node {node}");
        // A message that was imported twice would come before the marker. Node 3's device also has node 2's marker.
        backend(&cluster[node]).publish_ok("cluster/ua/end", &node.to_string(), 1);
        (2..=node).for_each(|marker| drop(device.expect("cluster/ua/end", &marker.to_string())));
        check_users(&cluster[node]);
        check_retained(&cluster[node]);
    }
    check(&cluster[1]);
}

pub(super) fn check(broker: &Broker) {
    check_without_wills(broker);
    assert_properties(&retained(broker, "will/due"));
    for topic in ["will/discarded", "will/distant"] {
        assert_not_retained(broker, topic);
    }
}

/// Checks the parts that a backup also has.
pub(super) fn check_without_wills(broker: &Broker) {
    check_users(broker);
    let mut backend = backend(broker);
    let ids = std::fs::read(broker.dir().join(PACKET_IDS)).unwrap();
    let ids: BTreeMap<String, [u16; 3]> = serde_json::from_slice(&ids).unwrap();
    for (version, client_id) in [(Version::V311, "v3"), (Version::V5, "v5")] {
        check_exchanges(broker, &mut backend, version, client_id, ids[client_id]);
    }
    check_subscriptions(broker, &mut backend);
    check_unreleased(broker);
    check_retained(broker);
    // The store still knows who published a Retained Message.
    broker.rest.delete_user(&account("ua").username);
    eventually("a deleted user's message is cleared", || (!is_retained(broker, "updates")).then_some(()));
}

pub(super) fn backend(broker: &Broker) -> Client {
    broker.client(&account("root"), Version::V5, "")
}

#[track_caller]
pub(super) fn resume(broker: &Broker, userid: &str, version: Version, client_id: &str) -> Client {
    let (client, connack) = broker.connect(&session(userid, version, client_id)).accepted();
    assert!(connack.session_present, "{client_id}");
    client
}

#[track_caller]
pub(super) fn assert_properties(message: &Message) {
    let mut found = message.properties.clone();
    found.0.retain(|(id, _)| ![id::MESSAGE_EXPIRY, id::SUBSCRIPTION_IDENTIFIER].contains(id));
    found.0.sort_by_key(|(id, _)| *id);
    assert_eq!(found, properties(), "{}", message.topic);
}

fn identifier(message: &Message) -> Option<u32> {
    message.properties.number(id::SUBSCRIPTION_IDENTIFIER)
}

fn check_users(broker: &Broker) {
    let get = |userid| broker.rest.get(&format!("/api/v1/users/{}", account(userid).username));
    for userid in ["root", "admin", "ua", "disabled"] {
        let user = get(userid).json();
        assert_eq!(user["userid"], userid);
        for (flag, holder) in [("superuser", "root"), ("admin", "admin"), ("disabled", "disabled")] {
            assert_eq!(user[flag] == true, userid == holder, "{user}");
        }
        assert_eq!(broker.connect(&account(userid).connect(Version::V5, "")).is_accepted(), userid != "disabled");
    }
    assert_eq!(get("deleted").status, 404);
}

fn check_exchanges(broker: &Broker, backend: &mut Client, version: Version, client_id: &str, ids: [u16; 3]) {
    assert_eq!(broker.connect(&session("admin", Version::V5, client_id)).refused(), reason::NOT_AUTHORIZED);
    let topic = format!("chat/ua/{client_id}");
    backend.publish_burst([Publish { properties: properties(), ..Publish::new(&topic, "new", 2) }]);
    let mut device = resume(broker, "ua", version, client_id);
    let (mut released, mut messages) = (Vec::new(), Vec::new());
    while messages.len() < 5 {
        match device.packet() {
            Packet::Ack { kind: kind::PUBREL, id, .. } => released.push(id),
            Packet::Publish(message) => messages.push(message),
            other => panic!("{client_id}: {other:?}"),
        }
    }
    // A restored session also releases the identifier of each new QoS 2 message.
    released.retain(|id| !messages.iter().any(|message| message.packet_id == Some(*id) && !message.dup));
    assert_eq!(released, ids[..1], "{client_id}: {messages:?}");
    let expected = [("in flight 1", 1), ("in flight 2", 2), ("queued 1", 1), ("queued 2", 2), ("new", 2)];
    for (n, (message, (payload, qos))) in messages.iter().zip(expected).enumerate() {
        assert_eq!((&message.topic, message.text().as_str(), message.qos), (&topic, payload, qos));
        match ids.get(n + 1) {
            Some(id) => assert_eq!((message.packet_id, message.dup), (Some(*id), true), "{client_id}: {payload}"),
            None => assert!(!ids.contains(&message.packet_id.unwrap()), "{client_id}: {message:?}"),
        }
        if version.is_v5() {
            assert_properties(message);
            assert_eq!(identifier(message), Some(5), "{payload}");
        }
    }
    device.ack(kind::PUBCOMP, ids[0]);
    device.ack(kind::PUBACK, ids[1]);
    device.ack(kind::PUBREC, ids[2]);
    assert_eq!(device.expect_ack(kind::PUBREL, ids[2]), 0);
}

fn check_subscriptions(broker: &Broker, backend: &mut Client) {
    let mut worker = resume(broker, "root", Version::V5, "worker");
    assert_eq!(identifier(&worker.expect("jobs/1", "queued")), Some(10));
    worker.publish_ok("options/no-local", "unwanted", 1);
    backend.publish_ok("options/removed", "unwanted", 1);
    for (topic, qos, retain, id) in [
        ("options/no-local", 1, false, 11),
        ("options/retain-as-published", 2, true, 12),
        ("options/qos-0/x", 0, false, 268_435_455),
        ("jobs/2", 1, false, 10),
    ] {
        backend.publish_burst([Publish::new(topic, "new", 2).retained()]);
        let message = worker.expect(topic, "new");
        assert_eq!((message.qos, message.retain, identifier(&message)), (qos, retain, Some(id)), "{topic}");
    }
    // A second member of the group shares the messages with the restored one.
    let mut second = self::backend(broker);
    second.subscribe(&["$share/workers/jobs/+", "options/no-local"]);
    second.expect("options/no-local", "new");
    backend.publish_burst((0..4).map(|_| Publish::new("jobs/3", "shared", 1)));
    backend.publish_ok("options/no-local", "end", 1);
    assert_eq!(worker.until("options/no-local", "end").len() + second.until("options/no-local", "end").len(), 4);
}

fn check_unreleased(broker: &Broker) {
    let mut sender = resume(broker, "ua", Version::V5, "sender");
    for (payload, dup) in [("unreleased", true), ("next", false)] {
        sender.send(&publish(Version::V5, &Publish { dup, ..Publish::new("chatsync", payload, 2) }, UNRELEASED_ID));
        assert!(sender.expect_ack(kind::PUBREC, UNRELEASED_ID) < 0x80);
        sender.ack(kind::PUBREL, UNRELEASED_ID);
        assert_eq!(sender.expect_ack(kind::PUBCOMP, UNRELEASED_ID), 0);
    }
    let mut receiver = resume(broker, "root", Version::V5, "receiver");
    receiver.expect("chatsync", "unreleased");
    receiver.expect("chatsync", "next");
}

/// Waits for the first message that a new subscriber of `topic` receives.
#[track_caller]
fn retained(broker: &Broker, topic: &str) -> Message {
    let mut client = backend(broker);
    assert_eq!(client.try_subscribe(&[(topic, 2)]), [2]);
    client.message_within(WAIT).unwrap_or_else(|event| panic!("{topic}: {event:?}"))
}

#[track_caller]
fn assert_not_retained(broker: &Broker, topic: &str) {
    assert!(!is_retained(broker, topic), "{topic}");
}

#[track_caller]
fn is_retained(broker: &Broker, topic: &str) -> bool {
    let mut client = backend(broker);
    client.subscribe(&[topic]);
    client.subscribe(&["state/kept"]);
    !client.until("state/kept", "current").is_empty()
}

fn check_retained(broker: &Broker) {
    let kept = retained(broker, "state/kept");
    assert_eq!((kept.text().as_str(), kept.qos, kept.retain), ("current", 2, true));
    assert_properties(&kept);
    assert_eq!(retained(broker, "updates").payload, [0, 255]);
    assert_not_retained(broker, "state/cleared");
}
