//! A Will is checked when it is due.

use ciqadamq_core::AccessRules;
use ciqadamq_tests::Client;

use crate::support::{Server, alice, message};

fn phone_with_will(server: &Server, topic: &str) -> Client {
    server.log_in_with(alice("phone"), |connect| connect.will(message(topic)))
}

/// Cuts the phone, and asserts that its Will reaches neither a subscriber nor a bridge.
fn assert_refused(server: &Server, phone: Client, reason: &str) {
    let mut watcher = server.watcher();
    let bridged = server.add_bridge();
    server.cut(phone, "phone");
    assert!(bridged.lock().unwrap().is_empty());
    assert!(watcher.topics().is_empty());
    assert_eq!(server.refusals(), [format!("will {reason} 1")]);
}

#[test]
fn an_allowed_will_is_published_even_if_a_disconnect_asks_for_it() {
    let server = Server::start();
    let mut watcher = server.watcher();
    let phone = phone_with_will(&server, "in/alice");
    server.principal("phone").leave();
    server.cut(phone, "phone");
    assert_eq!(watcher.topics(), ["in/alice"]);
    assert!(server.refusals().is_empty());
}

#[test]
fn a_will_on_a_forbidden_topic_reaches_nobody() {
    let server = Server::start();
    let phone = phone_with_will(&server, "in/bob");
    assert_refused(&server, phone, "not_granted");
}

#[test]
fn the_will_of_a_revoked_login_reaches_nobody() {
    let server = Server::start();
    let phone = phone_with_will(&server, "in/alice");
    server.principal("phone").withdraw();
    assert_refused(&server, phone, "withdrawn");
}

#[test]
fn a_will_whose_topic_a_reload_has_removed_reaches_nobody() {
    let server = Server::start();
    let phone = phone_with_will(&server, "in/alice");
    server.rules.replace(&AccessRules::new(&["chatsync".into()], &[], &[]).unwrap());
    assert_refused(&server, phone, "not_granted");
}

#[test]
fn a_rewritten_will_is_checked_on_its_new_topic() {
    let server = Server::start();
    server.add_rewrite(|publish| publish.topic = publish.topic.replace("alice", "bob").into());
    let phone = phone_with_will(&server, "in/alice");
    assert_refused(&server, phone, "not_granted");
}
