//! `ciqadamq backup` and `ciqadamq restore`.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::thread;

use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{Broker, BrokerOptions, Cluster, Traffic, Version, eventually, free_addresses, random_token};
use serde_json::json;

#[test]
fn a_backup_under_traffic_restores_everything_acknowledged_before_it() {
    const BEFORE: usize = 200;
    let old = Cluster::start_lean(3, |_| Traffic::options());
    let (root, ann, bob) = (old[1].superuser("root"), old[1].user("ann"), old[1].user("bob"));
    let definitions = concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/rabbitmq/definitions.json");
    old.order(1, &["import", "rabbitmq", definitions]);
    // Logins get revisions that the new cluster will not reach.
    (0..20).for_each(|_| old[1].rest.change_user(&bob.username, &json!({"admin": true})));
    let sessions = [
        (ann.connect(Version::V5, "offline").persistent(600), "chat/ann"),
        (ann.connect(Version::V5, "online").persistent(600), "chat/ann"),
        (root.connect(Version::V5, "worker").persistent(600), "$share/g/chat/ann"),
        (bob.connect(Version::V5, "revoked").persistent(600), "chat/bob"),
    ];
    let [offline, online, worker, _] = sessions.each_ref().map(|(connect, filter)| {
        let mut client = old[3].connect_when_available(connect).0;
        client.subscribe(&[filter]);
        client
    });
    offline.disconnect();
    worker.disconnect();
    let mut backend = old[1].connect_when_available(&root.connect(Version::V5, "backend")).0;
    let large = "x".repeat(300_000);
    backend.publish_burst([Publish::new("state/ann", &large, 1).retained()]);
    backend.publish_burst((0..BEFORE).map(|n| Publish::new("chat/ann", n.to_string(), 1)));
    old[1].rest.change_user(&bob.username, &json!({"admin": false}));
    thread::scope(|scope| {
        let backup = scope.spawn(|| old[2].cli("backup saved", 0));
        (BEFORE..)
            .take_while(|_| !backup.is_finished())
            .for_each(|n| backend.publish_ok("chat/ann", &n.to_string(), 2));
    });
    let (saved, users) =
        (fs::read(old[2].dir().join("saved")).unwrap(), old[1].rest.get("/internal/users-full").json());
    drop((old, online));

    let new = Cluster::start_lean(3, |_| Traffic::options());
    for (node, expected) in [(3, "\nrestored: "), (1, "already restored: ")] {
        fs::write(new[node].dir().join("saved"), &saved).unwrap();
        let report = format!("\n{}", new[node].cli("restore saved", 0));
        assert!(report.contains(expected) && report.contains(" 3 sessions"), "{report}");
    }
    assert_eq!(new[2].rest.get("/internal/users-full").json(), users);
    assert_eq!(new[2].rest.session("revoked"), None);
    let mut backend = new[2].connect_when_available(&root.connect(Version::V5, "backend")).0;
    backend.publish_ok("chat/ann", "end", 1);
    for (node, (connect, _)) in new.nodes().iter().zip(&sessions) {
        let (mut client, connack) = node.connect_when_available(connect);
        assert!(connack.session_present);
        let numbers: Vec<usize> = std::iter::from_fn(|| client.message().text().parse().ok()).collect();
        assert!(numbers.len() >= BEFORE && numbers.iter().copied().eq(0..numbers.len()), "{numbers:?}");
    }
    backend.subscribe(&["state/ann"]);
    assert!(backend.expect("state/ann", &large).retain);
}

#[test]
fn a_restore_needs_an_intact_file_an_empty_broker_and_the_replication_token() {
    let [internal] = free_addresses();
    let old = Broker::start(
        BrokerOptions::new().set("api.repl_token", random_token()).set("api.internal_addr", internal.to_string()),
    );
    let ann = old.user("ann");
    (0..20).for_each(|_| old.rest.change_user(&ann.username, &json!({"admin": true})));
    old.connect(&ann.connect(Version::V5, "phone").persistent(600)).accepted();
    fs::write(old.dir().join("token"), &old.rest.token).unwrap();
    assert!(old.cli("backup saved --token-file token", 1).contains("replication token"));
    let path = old.dir().join("saved");
    assert!(!path.exists());
    old.cli("backup saved", 0);
    assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    assert!(old.cli("restore saved", 1).contains("is not empty"));

    let (mut new, saved) = (Broker::start_default(), fs::read(path).unwrap());
    fs::write(new.dir().join("saved"), &saved[..saved.len() - 1]).unwrap();
    assert!(new.cli("restore saved", 2).contains("truncated"));
    fs::write(new.dir().join("saved"), &saved).unwrap();
    assert!(new.cli("restore saved --check", 0).starts_with("valid: 1 users, 1 sessions"));
    assert_eq!(new.rest.get("/api/v1/users").json()["users"], json!([]));

    // Begins a restore and sends nothing: the call, the checksum, and an empty summary.
    let (begin, bearer) = ([&[2], &saved[saved.len() - 32..], &[0; 5]].concat(), format!("Bearer {}", new.rest.token));
    let begun = ciqadamq_tests::request(
        new.rest.addr,
        "POST",
        "/internal/v1/backup",
        &[("Authorization", &bearer)],
        Some(&begin),
    );
    assert_eq!(begun.unwrap().status, 200);
    new.kill9();
    new.start_again();
    eventually("the restore is reported", || new.rest.get("/ready").text().contains("ciqadamq restore").then_some(()));
    new.connect(&new.user("early").connect(Version::V5, "early")).unavailable();
    let problem = new.rest.wait_for_problem("node", "0");
    assert_eq!(problem["severity"], "critical");
    assert!(problem["remedy"].as_str().unwrap().contains("ciqadamq restore"), "{problem}");
    new.cli("restore saved", 0);
    eventually("the report ends", || (!new.rest.get("/ready").text().contains("restore")).then_some(()));
    new.kill9();
    new.start_again();

    assert!(new.rest.session("phone").is_some());
    new.rest.change_user(&ann.username, &json!({"password": "another"}));
    new.rest.wait_gone("phone");
    assert!(new.cli("restore saved", 0).starts_with("already restored"));
    assert_eq!(new.rest.session("phone"), None);
}
