//! The broker's main job, end to end: a backend reaches every device of a user, and nobody else.
//!
//! A plain `cargo test` runs these tests, and they need no other program. They are also a good first read.
//! `cargo xtask test` runs them too, with the several thousand others in `crates` and `tests`.
#![allow(clippy::unwrap_used)]

use std::io::{self, Write as _};
use std::sync::Once;

use ciqadamq_tests::mqtt::{Publish, reason};
use ciqadamq_tests::{Account, Broker, Client, Cluster, Connect, Link, Outcome, Version};

const SESSION_SECS: u32 = 600;

#[test]
fn only_the_right_password_logs_in_and_only_while_its_user_exists() {
    let broker = start_broker();
    let ann = broker.user("u1");
    let wrong = Connect::new(Version::V5, Link::Tcp, "phone").login(&ann.username, "another password");
    assert_eq!(broker.connect(&wrong).refused(), reason::BAD_CREDENTIALS);

    let mut phone = broker.client(&ann, Version::V5, "phone");
    broker.rest.delete_user(&ann.username);
    phone.expect_closed();
    assert_eq!(broker.connect(&ann.connect(Version::V5, "phone")).refused(), reason::BAD_CREDENTIALS);
}

#[test]
fn a_user_reads_only_its_own_topics_and_writes_only_to_the_backend() {
    let broker = start_broker();
    let mut backend = backend(&broker);
    backend.subscribe(&["#"]);
    let mut phone = broker.client(&broker.user("u1"), Version::V5, "phone");

    assert!(phone.may_subscribe("chat/u1/#"));
    assert!(!phone.may_subscribe("chat/u2/#"));
    phone.publish_ok("chatsync", "allowed", 1);
    let forbidden = phone.publish(&Publish::new("chat/u2/inbox", "forbidden", 1));
    assert_eq!(forbidden, Outcome::Closed(Some(reason::NOT_AUTHORIZED)));

    backend.expect("chatsync", "allowed");
    backend.publish_ok("end", "end", 1);
    assert_eq!(backend.until("end", "end"), []);
}

#[test]
fn a_message_reaches_all_devices_of_its_user_and_a_broadcast_reaches_everybody() {
    let broker = start_broker();
    let (ann, bob) = (broker.user("u1"), broker.user("u2"));
    let mut anns_devices = ["phone", "laptop"].map(|client_id| device(&broker, &ann, client_id));
    let mut bobs_phone = device(&broker, &bob, "other-phone");

    let mut backend = backend(&broker);
    backend.publish_ok("chat/u1/inbox", "for Ann", 1);
    backend.publish_ok("fanout/news", "for all", 1);

    for device in &mut anns_devices {
        device.expect("chat/u1/inbox", "for Ann");
        device.expect("fanout/news", "for all");
    }
    assert_eq!(bobs_phone.until("fanout/news", "for all"), []);
}

#[test]
fn a_browser_sends_and_receives_over_websocket() {
    let broker = start_broker();
    let mut backend = backend(&broker);
    backend.subscribe(&["chatsync"]);
    let ann = broker.user("u1");
    let connect = Connect::new(Version::V311, Link::ws(), "tab").login(&ann.username, &ann.password);
    let (mut tab, _) = broker.connect(&connect).accepted();
    tab.subscribe(&["chat/u1/#"]);

    tab.publish_ok("chatsync", "question", 1);
    backend.expect("chatsync", "question");
    backend.publish_ok("chat/u1/inbox", "reply", 1);
    tab.expect("chat/u1/inbox", "reply");
}

#[test]
fn a_message_and_a_session_end_when_they_expire() {
    let broker = start_broker();
    let ann = broker.user("u1");
    go_offline(&broker, device(&broker, &ann, "phone"), "phone");
    let mut backend = backend(&broker);
    assert_eq!(backend.publish(&Publish::new("chat/u1/inbox", "brief", 1).expiring(1)), Outcome::Acked(0));
    backend.publish_ok("chat/u1/inbox", "lasting", 1);

    // This session outlasts the brief message, so its end shows that the message has expired too.
    let (tab, _) = broker.connect(&ann.connect(Version::V5, "tab").persistent(2)).accepted();
    tab.disconnect();
    broker.rest.wait_gone("tab");

    assert_eq!(resume(&broker, &ann, "phone").until("chat/u1/inbox", "lasting"), []);
}

#[test]
fn users_sessions_and_acknowledged_messages_survive_a_kill() {
    let mut broker = start_broker();
    let ann = broker.user("u1");
    go_offline(&broker, device(&broker, &ann, "phone"), "phone");
    backend(&broker).publish_ok("chat/u1/inbox", "stored", 1);

    broker.kill9();
    broker.start_again();

    resume(&broker, &ann, "phone").expect("chat/u1/inbox", "stored");
}

#[test]
fn three_nodes_share_users_and_sessions_and_survive_the_loss_of_one() {
    let mut cluster = Cluster::start_unprivileged();
    let ann = cluster[1].user("u1");
    go_offline(&cluster[1], device(&cluster[1], &ann, "phone"), "phone");
    let backend = cluster[2].superuser("backend").connect(Version::V5, "backend");
    cluster[2].connect(&backend).accepted().0.publish_ok("chat/u1/inbox", "stored", 1);

    cluster.kill(1);

    let mut phone = resume(&cluster[3], &ann, "phone");
    phone.expect("chat/u1/inbox", "stored");
    cluster[2].connect_when_available(&backend).0.publish_ok("chat/u1/inbox", "after the loss", 1);
    phone.expect("chat/u1/inbox", "after the loss");
}

fn start_broker() -> Broker {
    static HINT: Once = Once::new();
    HINT.call_once(|| {
        // Unlike `eprintln!`, this reaches the terminal although the test passes.
        let hint =
            "These tests cover the broker's main job. `cargo xtask test` runs all others; see CONTRIBUTING.md.\n";
        io::stderr().write_all(hint.as_bytes()).unwrap();
    });
    Broker::start_default()
}

fn backend(broker: &Broker) -> Client {
    broker.client(&broker.superuser("backend"), Version::V5, "backend")
}

/// Connects with a new persistent session, and subscribes as an app does.
fn device(broker: &Broker, user: &Account, client_id: &str) -> Client {
    let (mut device, _) = broker.connect(&user.connect(Version::V5, client_id).persistent(SESSION_SECS)).accepted();
    device.subscribe(&[&format!("chat/{}/#", user.userid), "fanout/#"]);
    device
}

fn go_offline(broker: &Broker, device: Client, client_id: &str) {
    device.disconnect();
    broker.rest.wait_offline(client_id);
}

/// Connects to the stored session, as soon as the broker serves logins.
fn resume(broker: &Broker, user: &Account, client_id: &str) -> Client {
    let connect = user.connect(Version::V5, client_id).persistent(SESSION_SECS);
    let (device, connack) = broker.connect_when_available(&connect);
    assert!(connack.session_present);
    device
}
