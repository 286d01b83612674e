//! A new password with `keep_sessions`: connections close, and queues wait for the new password.

use std::collections::BTreeSet;
use std::{fs, thread};

use ciqadamq_tests::mqtt::{Publish, Value as Property, id, reason};
use ciqadamq_tests::{Account, Broker, BrokerOptions, Client, Cluster, Connect, Outcome, Version};
use serde_json::json;

fn phone(user: &Account) -> Connect {
    user.connect(Version::V5, "phone").persistent(600)
}

/// Leaves an offline session with a subscription.
fn subscribe(node: &Broker, connect: &Connect) {
    let mut client = node.connect_when_available(connect).0;
    client.subscribe(&["chat/ann/#"]);
    client.disconnect();
}

fn rotate(node: &Broker, user: &Account, password: &str) -> Account {
    node.rest.wait_for_cluster_version(2);
    node.rest.change_user(&user.username, &json!({"password": password, "keep_sessions": true}));
    Account { password: password.into(), ..user.clone() }
}

#[test]
fn queues_wait_for_the_new_password_on_every_node_and_through_a_crash() {
    let mut cluster = Cluster::start_lean(3, |_| BrokerOptions::new());
    let old = cluster[1].user("ann");
    let mut backend = cluster[1].client(&cluster[1].superuser("root"), Version::V5, "backend");
    subscribe(&cluster[2], &phone(&old));
    let tablet = |user: &Account| user.connect(Version::V311, "tablet").persistent(600);
    let mut online = cluster[3].connect(&tablet(&old)).accepted().0;
    online.subscribe(&["chat/ann/tablet"]);
    backend.publish_ok("chat/ann/m", "before", 1);

    let new = rotate(&cluster[1], &rotate(&cluster[1], &old, "second"), "third");
    online.expect_closed();
    cluster[1].rest.wait_offline("tablet");
    backend.publish_ok("chat/ann/tablet", "after", 1);
    let stranger = cluster[1].user("bob");
    for node in cluster.nodes() {
        assert_eq!(node.connect(&phone(&old)).refused(), reason::BAD_CREDENTIALS);
        assert_eq!(node.connect(&phone(&stranger)).refused(), reason::NOT_AUTHORIZED);
    }
    cluster.kill(2);
    cluster[2].start_again();

    let (mut client, connack) = cluster[2].connect_when_available(&phone(&new));
    assert!(connack.session_present);
    client.expect("chat/ann/m", "before");
    client.expect("chat/ann/tablet", "after");
    cluster[1].connect_when_available(&tablet(&new)).0.expect("chat/ann/tablet", "after");
}

#[test]
fn the_old_connections_lose_their_wills_and_clean_sessions() {
    let broker = Broker::start_default();
    let ann = broker.user("ann");
    let mut watcher = broker.watch();
    let will = Publish::new("chatsync", "gone", 1);
    let delayed = will.clone().with(id::WILL_DELAY, Property::Int(1));
    let connects = [
        ann.connect(Version::V5, "clean").will(will.clone()),
        phone(&ann).will(will),
        ann.connect(Version::V5, "delayed").persistent(1).will(delayed),
    ];
    let clients = connects.map(|connect| broker.connect(&connect).accepted().0);
    let new = rotate(&broker, &ann, "new");
    for mut client in clients {
        assert_eq!(client.expect_closed(), Some(reason::ADMINISTRATIVE));
    }
    broker.rest.wait_gone("clean");
    broker.rest.wait_gone("delayed");
    // A login waits for the Will that is due under its client id.
    let mut successor = broker.client(&new, Version::V5, "delayed");
    assert!(broker.connect(&phone(&new)).accepted().1.session_present);
    successor.publish_ok("chatsync", "first", 1);
    watcher.expect("chatsync", "first");
}

#[test]
fn no_message_that_is_sent_during_a_rotation_is_acknowledged_and_dropped() {
    let broker =
        Broker::start(BrokerOptions::new().set("acl.on_deny", "drop").set("limits.publish_messages_per_sec", 0));
    let mut ann = broker.user("ann");
    for round in 0..5 {
        let mut client = broker.connect(&ann.connect(Version::V5, "phone")).accepted().0;
        let (codes, rotated) = thread::scope(|scope| {
            let rotation = scope.spawn(|| rotate(&broker, &ann, &format!("password {round}")));
            (publish_until_closed(&mut client), rotation.join().unwrap())
        });
        // MQTT 3 has no Reason Code, so each of these would look like a success there.
        assert!(!codes.contains(&reason::NOT_AUTHORIZED), "round {round}");
        ann = rotated;
    }
}

/// Keeps the broker busy with bursts of messages, and returns the Reason Codes of their acknowledgements.
fn publish_until_closed(client: &mut Client) -> BTreeSet<u8> {
    let mut codes = BTreeSet::new();
    loop {
        let ids = [(); 64].map(|()| client.send_publish(&Publish::new("chatsync", "text", 1)));
        for id in ids {
            match client.finish_publish(1, id) {
                Outcome::Acked(code) => codes.insert(code),
                _ => return codes,
            };
        }
    }
}

#[test]
fn a_later_revocation_or_another_username_gets_no_kept_queue() {
    let broker = Broker::start_default();
    let ann = broker.user("ann");
    for change in [json!({"password": "newer"}), json!({"disabled": true})] {
        subscribe(&broker, &phone(&rotate(&broker, &ann, "old")));
        rotate(&broker, &ann, "new");
        broker.rest.change_user(&ann.username, &change);
        broker.rest.wait_gone("phone");
    }
    broker.rest.change_user(&ann.username, &json!({"disabled": false}));
    subscribe(&broker, &phone(&rotate(&broker, &ann, "old")));
    rotate(&broker, &ann, "new");
    assert!(!broker.connect(&phone(&broker.create("sibling", "ann", false, false))).accepted().1.session_present);
}

#[test]
fn the_command_line_keeps_a_queue_and_a_backup_restores_it() {
    let old = Broker::start_default();
    old.rest.wait_for_cluster_version(2);
    let ann = old.user("ann");
    subscribe(&old, &phone(&ann));
    old.client(&old.superuser("root"), Version::V5, "backend").publish_ok("chat/ann/m", "kept", 1);
    fs::write(old.dir().join("password"), "new").unwrap();
    assert!(old.cli(&format!("users set {} --keep-sessions", ann.username), 2).contains("add --password"));
    old.cli(&format!("users set {} --password-file password --keep-sessions", ann.username), 0);
    assert!(!old.cli("users export --with-hashes", 0).contains("kept="));
    old.cli("backup file", 0);

    let new = Broker::start_default();
    fs::copy(old.dir().join("file"), new.dir().join("file")).unwrap();
    new.cli("restore file", 0);
    new.connect_when_available(&phone(&Account { password: "new".into(), ..ann })).0.expect("chat/ann/m", "kept");
}

#[test]
fn keep_sessions_is_refused_unless_the_sessions_can_be_kept() {
    let broker = Broker::start(BrokerOptions::new().set("cluster.version_max", 1));
    let ann = broker.admin("ann");
    for (mut change, status) in [
        (json!({"superuser": true}), 400),
        (json!({"password": "new", "userid": "other"}), 400),
        (json!({"password": "new", "admin": false}), 400),
        (json!({"password": "new", "disabled": true}), 400),
        (json!({"password": "new"}), 409),
    ] {
        change["keep_sessions"] = true.into();
        let response = broker.rest.patch(&format!("/api/v1/users/{}", ann.username), &change);
        assert!(response.status == status && response.text().contains("keep_sessions"), "{}", response.text());
    }
    assert!(broker.connect(&phone(&ann)).is_accepted());
}
