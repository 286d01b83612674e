//! `await_restore`: an empty cluster is unavailable until its restore, and no other cluster is.

#[cfg(target_os = "linux")]
mod apps;

use std::fs;
use std::thread;

use ciqadamq_tests::amqp::{Closed, Login};
use ciqadamq_tests::mqtt::{Answer, Connect, Link};
use ciqadamq_tests::{Account, Broker, BrokerOptions, Cluster, Toml, Version, eventually, free_addresses};
use serde_json::json;

const CONNECTION_FORCED: u16 = 320;
const AWAITING: &str = "await_restore refuses clients";

fn awaiting() -> BrokerOptions {
    BrokerOptions::new().env("AWAIT_RESTORE", "true")
}

fn wait_awaiting(node: &Broker) {
    node.rest.wait_listening();
    eventually("the node awaits a restore", || {
        let ready = node.rest.get("/ready");
        (ready.status == 503 && ready.text().contains(AWAITING) && !ready.text().contains("listeners")).then_some(())
    });
}

/// Replaces the node's data with nothing, and starts it to await a restore.
fn lose_data(node: &mut Broker) {
    node.kill9();
    fs::remove_dir_all(node.dir().join("data")).unwrap();
    node.set("await_restore", true);
    node.spawn();
    wait_awaiting(node);
}

fn phone(account: &Account) -> Connect {
    account.connect(Version::V5, "phone").persistent(600)
}

/// Returns a backup with one user, who has the session `phone`.
fn backup() -> (Account, Vec<u8>) {
    let old = Broker::start_default();
    let ann = old.user("ann");
    old.connect(&phone(&ann)).accepted().0.disconnect();
    old.cli("backup saved", 0);
    (ann, fs::read(old.dir().join("saved")).unwrap())
}

/// Begins a restore and sends nothing. The body has the call, the checksum, and an empty summary.
fn begin_restore(node: &Broker, saved: &[u8]) {
    let body = [&[2], &saved[saved.len() - 32..], &[0; 5]].concat();
    let bearer = format!("Bearer {}", node.rest.token);
    let headers = [("Authorization", bearer.as_str())];
    let begun = ciqadamq_tests::request(node.rest.addr, "POST", "/internal/v1/backup", &headers, Some(&body));
    assert_eq!(begun.unwrap().status, 200);
}

#[test]
fn an_empty_node_is_unavailable_to_clients_and_backends_until_its_restore() {
    let [amqp, nobody] = free_addresses();
    let options = BrokerOptions::new()
        .set("rabbitmq.amqp_addr", amqp.to_string())
        .set("http_groups.backend.url", format!("http://{nobody}/"))
        .set("http_groups.backend.batches", true)
        .set("http_groups.backend.filters", Toml(r#"["chatsync/+"]"#.into()))
        .env("WEBHOOK_SECRET_BACKEND", &format!("whsec_{}", "A".repeat(32)));
    let mut node = Broker::start(options);
    let ann = node.user("ann");
    let root = node.superuser("root");
    node.connect(&phone(&ann)).accepted().0.disconnect();
    node.cli("backup saved", 0);
    lose_data(&mut node);

    assert_eq!(node.rest.get("/health").status, 200);
    assert!(node.cli("status", 1).contains("ciqadamq restore FILE"));
    assert!(node.log().contains("awaiting a restore"));
    // As many wrong passwords would throttle the user and the address.
    for attempt in 0..100 {
        node.connect(&ann.connect(Version::V5, &format!("tab-{attempt}"))).unavailable();
    }
    let browser = Connect::new(Version::V311, Link::ws(), "browser").login(&ann.username, &ann.password);
    node.connect(&browser).unavailable();
    assert_eq!(Login::from(&root).connect(amqp).err(), Some(Closed::Connection(CONNECTION_FORCED)));
    let sign_up = json!({"username": "new", "userid": "new", "password": "a long password"});
    let message = json!({"topic": "chat/ann", "payload": "hello", "retain": true});
    for response in [
        node.rest.post("/api/v1/users", &sign_up),
        node.rest.post("/api/v1/publish", &message),
        node.rest.get(&format!("/api/v1/users/{}", ann.username)),
        node.rest.delete(&format!("/api/v1/users/{}", ann.username)),
        node.rest.get("/api/v1/sessions/phone"),
        node.rest.get("/internal/users-full"),
    ] {
        assert_eq!(response.status, 503, "{}", response.text());
    }
    assert!(node.cli("backup saved", 1).contains("awaits a restore"));

    node.cli("restore saved", 0);
    assert!(node.is_ready());
    assert!(node.connect(&phone(&ann)).accepted().1.session_present);
    assert!(Login::from(&root).connect(amqp).is_ok());
}

#[test]
fn the_wait_ends_with_an_empty_backup_or_without_the_key_and_never_returns() {
    // Without authentication every login is accepted, as that of an external user would be.
    let mut node = Broker::start(BrokerOptions::new().set("auth.disabled", true));
    node.cli("backup empty", 0);
    lose_data(&mut node);
    let stranger = Connect::new(Version::V5, Link::Tcp, "stranger");
    assert!(matches!(node.connect(&stranger), Answer::Closed));
    node.cli("restore empty", 0);
    node.restart();
    node.connect(&stranger).accepted();

    lose_data(&mut node);
    node.set("await_restore", false);
    node.restart();
    let ann = node.user("ann");
    node.rest.delete_user(&ann.username);
    node.set("await_restore", true);
    node.restart();
    assert!(node.log().contains("await_restore has no effect"));
}

#[test]
fn a_cluster_waits_through_an_interrupted_restore_and_strands_no_node_afterwards() {
    let (ann, saved) = backup();
    let mut cluster = Cluster::prepare_lean(3, |_| awaiting());
    for n in 1..=3 {
        fs::write(cluster[n].dir().join("saved"), &saved).unwrap();
        cluster[n].spawn();
    }
    cluster.nodes().iter().for_each(wait_awaiting);
    begin_restore(&cluster[1], &saved);
    cluster.kill(1);
    cluster[1].spawn();
    for node in cluster.nodes() {
        wait_awaiting(node);
        node.connect(&phone(&ann)).unavailable();
        assert_eq!(node.rest.get("/api/v1/users").status, 503);
    }

    assert_eq!(cluster[3].sigterm().code, Some(0));
    cluster[2].cli("restore saved --wait 60", 0);
    cluster[3].spawn();
    cluster.wait_ready();
    assert!(cluster[3].connect_when_available(&phone(&ann)).1.session_present);

    cluster.destroy(2, "data");
    cluster.replace(2, 1);
    cluster.wait_ready();
    assert!(cluster[2].connect_when_available(&phone(&ann)).1.session_present);
}

#[test]
fn a_restore_waits_for_its_cluster() {
    let (ann, saved) = backup();
    let mut cluster = Cluster::prepare_lean(3, |_| awaiting());
    fs::write(cluster[2].dir().join("saved"), &saved).unwrap();
    assert!(cluster[2].cli("restore saved --wait 1", 3).contains("waiting: no response"));
    cluster[2].spawn();
    cluster[2].rest.wait_listening();
    assert!(cluster[2].cli("restore saved", 1).contains("cannot begin a restore yet"));
    let mut restore = ciqadamq_tests::command(cluster[2].dir());
    restore.args(["--config", "ciqadamq.toml", "restore", "saved", "--wait", "90"]);
    let restore = thread::spawn(move || restore.output().unwrap());
    cluster[1].spawn();
    cluster[3].spawn();
    let output = restore.join().unwrap();
    assert!(output.status.success(), "{output:?}");
    assert!(cluster[1].connect_when_available(&phone(&ann)).1.session_present);
}

fn start_with_the_key_on_node_3() -> Cluster {
    let mut cluster = Cluster::prepare_lean(3, |n| BrokerOptions::new().set("await_restore", n == 3));
    (1..=3).for_each(|n| cluster[n].spawn());
    // A backend signs users up throughout the start.
    cluster[1].rest.wait_listening();
    let sign_up = json!({"username": "early", "userid": "early", "password": "a long password"});
    eventually("node 1 waits for node 3", || {
        assert_eq!(cluster[1].rest.post("/api/v1/users", &sign_up).status, 503);
        cluster[1].rest.get("/ready").text().contains("the nodes [3] had it").then_some(())
    });
    cluster.nodes().iter().for_each(wait_awaiting);
    cluster
}

#[test]
fn a_node_without_the_key_waits_with_the_others() {
    let (ann, saved) = backup();
    let mut cluster = start_with_the_key_on_node_3();
    cluster[1].connect(&phone(&ann)).unavailable();
    assert!(cluster[1].cli("backup empty", 1).contains("awaits a restore"));

    fs::write(cluster[1].dir().join("saved"), saved).unwrap();
    cluster[1].cli("restore saved --wait 90", 0);
    cluster.wait_ready();
    assert!(cluster[2].connect_when_available(&phone(&ann)).1.session_present);
}

#[test]
fn the_wait_of_all_nodes_ends_with_the_last_key() {
    let mut cluster = start_with_the_key_on_node_3();
    cluster.kill(3);
    cluster[3].set("await_restore", false);
    cluster[3].spawn();
    cluster.wait_ready();
    cluster[2].connect_when_available(&phone(&cluster[1].user("bob")));
}
