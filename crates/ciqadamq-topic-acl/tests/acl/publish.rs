//! Which messages a client may send, and what a refusal does.

use ciqadamq_core::{LEVELS_MAX, USER_PROPERTIES_MAX, USERIDS_PROPERTY};
use ciqadamq_tests::mqtt::{Publish, Value, id};
use ciqadamq_tests::{Connect, Outcome, Version};
use ciqadamq_topic_acl::{AclConfig, OnDeny};

use crate::support::{ACCEPTED, FORBIDDEN, QUOTA_EXCEEDED, Server, alice, config, message, rules, superuser};

fn disconnecting_server() -> Server {
    Server::start_with(AclConfig { on_deny: OnDeny::Disconnect, ..config() }, None)
}

fn with_property(message: Publish, name: &str) -> Publish {
    message.with(id::USER_PROPERTY, Value::Pair(name.into(), "alice".into()))
}

#[test]
fn a_user_publishes_only_to_the_configured_topics() {
    let server = Server::start();
    let mut watcher = server.watcher();
    let mut phone = server.log_in(alice("phone"));
    for topic in ["in/bob", "chat/alice/m", "fanout/all"] {
        assert_eq!(phone.publish(&message(topic)), FORBIDDEN, "{topic}");
    }
    for topic in ["chatsync", "in/alice"] {
        assert_eq!(phone.publish(&message(topic)), ACCEPTED, "{topic}");
    }
    assert_eq!(watcher.topics(), ["chatsync", "in/alice"]);
    assert_eq!(server.refusals(), ["publish not_granted 3"]);
}

#[test]
fn on_deny_drop_keeps_the_connection_at_every_qos() {
    let server = Server::start();
    let mut watcher = server.watcher();
    for version in Version::COMMON {
        let mut phone = server.log_in_with(alice(&format!("{version:?}")), |connect| Connect { version, ..connect });
        phone.send_publish(&Publish::new("in/bob", "text", 0));
        for qos in [1, 2] {
            assert_eq!(phone.publish(&Publish::new("in/bob", "text", qos)), version.pick(FORBIDDEN, ACCEPTED));
        }
        assert_eq!(phone.publish(&message("chatsync")), ACCEPTED);
        assert_eq!(watcher.topics(), ["chatsync"]);
    }
}

#[test]
fn on_deny_disconnect_closes_the_connection() {
    let server = disconnecting_server();
    let mut watcher = server.watcher();
    for version in Version::COMMON {
        let mut phone = server.log_in_with(alice(&format!("{version:?}")), |connect| Connect { version, ..connect });
        assert_eq!(phone.publish(&message("chatsync")), ACCEPTED);
        phone.send_publish(&Publish::new("in/bob", "text", 0));
        phone.expect_closed();
        assert_eq!(watcher.topics(), ["chatsync"]);
    }
}

#[test]
fn a_refused_message_that_is_resent_does_not_close_the_connection() {
    let server = disconnecting_server();
    let mut phone = server.log_in(alice("phone"));
    assert_eq!(phone.publish(&Publish { dup: true, ..message("in/bob") }), FORBIDDEN);
    assert!(phone.ping());
}

#[test]
fn invalid_messages_get_their_own_reason_codes() {
    let server = Server::start();
    let mut watcher = server.watcher();
    let mut backend = server.log_in(superuser("backend"));
    assert_eq!(backend.publish(&message(&["a"; LEVELS_MAX + 1].join("/"))), Outcome::Acked(0x90));
    let not_text = Publish::new("chatsync", [0xFF], 1).with(id::PAYLOAD_FORMAT, Value::Byte(1));
    assert_eq!(backend.publish(&not_text), Outcome::Acked(0x99));
    assert!(watcher.topics().is_empty());
    assert_eq!(server.refusals(), ["publish invalid_topic 1", "publish payload_format 1"]);
}

#[test]
fn a_malformed_property_closes_the_connection_despite_on_deny_drop() {
    let server = Server::start();
    let mut watcher = server.watcher();
    let malformed = message("chatsync").with(id::RESPONSE_TOPIC, Value::Bytes("reply/#".into()));
    assert!(matches!(server.log_in(alice("phone")).publish(&malformed), Outcome::Closed(_)));
    assert!(watcher.topics().is_empty());
    assert_eq!(server.refusals(), ["publish malformed_properties 1"]);
}

#[test]
fn only_a_superusers_list_of_users_is_exempt_from_the_limit_of_properties() {
    let server = Server::start();
    let mut phone = server.log_in(alice("phone"));
    let mut backend = server.log_in(superuser("backend"));
    let full = (0..USER_PROPERTIES_MAX).fold(message("chatsync"), |message, _| with_property(message, "name"));
    let with_list = with_property(full.clone(), USERIDS_PROPERTY);
    assert_eq!(phone.publish(&full), ACCEPTED);
    assert_eq!(phone.publish(&with_list), Outcome::Acked(QUOTA_EXCEEDED));
    assert_eq!(backend.publish(&with_list), ACCEPTED);
    assert_eq!(backend.publish(&with_property(full, "name")), Outcome::Acked(QUOTA_EXCEEDED));
    assert_eq!(server.refusals(), ["publish too_many_properties 2"]);
}

#[test]
fn only_a_superuser_addresses_a_client_id() {
    let server = Server::start();
    let mut tablet = server.log_in(alice("tablet"));
    server.add_rewrite(|publish| publish.target_clientid = Some("tablet".into()));
    assert_eq!(server.log_in(alice("phone")).publish(&message("chatsync")), FORBIDDEN);
    server.log_in(superuser("backend")).publish_ok("direct", "from the backend", 1);
    tablet.expect("direct", "from the backend");
    assert_eq!(server.refusals(), ["publish targeted 1"]);
}

#[test]
fn retaining_can_be_reserved_for_superusers() {
    let server = Server::start();
    server.rules.replace(&rules().with_retain_for_superusers(true));
    let retained = message("chatsync").retained();
    assert_eq!(server.log_in(alice("phone")).publish(&retained), FORBIDDEN);
    assert_eq!(server.log_in(superuser("backend")).publish(&retained), ACCEPTED);
    assert_eq!(server.refusals(), ["publish retain_not_allowed 1"]);
}
