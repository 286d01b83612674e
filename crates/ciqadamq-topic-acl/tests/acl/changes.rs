//! A change of a login or of the rules applies to the next packet of an open connection.

use ciqadamq_core::AccessRules;
use ciqadamq_tests::Outcome;

use crate::support::{ACCEPTED, FORBIDDEN, Server, alice, message, rules, superuser};

#[test]
fn a_revoked_login_can_neither_publish_nor_subscribe() {
    let server = Server::start();
    let mut watcher = server.watcher();
    for principal in [alice("phone"), superuser("backend")] {
        let client_id = principal.client_id.clone();
        let mut client = server.log_in(principal);
        assert_eq!(client.publish(&message("chatsync")), ACCEPTED);
        server.principal(&client_id).withdraw();
        assert_eq!(client.publish(&message("in/alice")), FORBIDDEN);
        assert!(!client.may_subscribe("fanout/#"));
        assert_eq!(watcher.topics(), ["chatsync"]);
    }
    assert_eq!(server.refusals(), ["publish withdrawn 2", "subscribe withdrawn 2"]);
}

#[test]
fn packets_after_a_disconnect_have_no_effect() {
    let server = Server::start();
    let mut watcher = server.watcher();
    let mut phone = server.log_in(alice("phone"));
    server.principal("phone").leave();
    assert!(!phone.may_subscribe("fanout/#"));
    assert!(matches!(phone.publish(&message("chatsync")), Outcome::Closed(_)));
    assert!(watcher.topics().is_empty());
    assert_eq!(server.refusals(), ["publish after_disconnect 1", "subscribe after_disconnect 1"]);
}

#[test]
fn reloaded_rules_grant_and_remove_topics() {
    let server = Server::start();
    let mut phone = server.log_in(alice("phone"));
    assert_eq!(phone.publish(&message("chatsync")), ACCEPTED);
    assert_eq!(phone.publish(&message("typing")), FORBIDDEN);

    server.rules.replace(&AccessRules::new(&["typing".into()], &["news".into()], &[]).unwrap());
    assert_eq!(phone.publish(&message("chatsync")), FORBIDDEN);
    assert_eq!(phone.publish(&message("typing")), ACCEPTED);
    assert!(!phone.may_subscribe("fanout/#"));
    assert!(phone.may_subscribe("news/#"));
}

#[test]
fn a_reload_changes_on_deny() {
    let server = Server::start();
    let mut phone = server.log_in(alice("phone"));
    assert_eq!(phone.publish(&message("in/bob")), FORBIDDEN);
    server.rules.replace(&rules().with_disconnect(true));
    assert!(matches!(phone.publish(&message("in/bob")), Outcome::Closed(_)));
}
