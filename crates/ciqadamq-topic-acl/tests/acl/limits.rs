//! The limits of subscriptions, Retained Messages and the publish rate. None applies to a superuser.

use std::sync::Arc;

use ciqadamq_core::{Rate, RetainedQuota};
use ciqadamq_tests::Outcome;
use ciqadamq_tests::mqtt::Publish;
use ciqadamq_topic_acl::{AclConfig, Limits};

use crate::support::{ACCEPTED, GRANTED, QUOTA_EXCEEDED, Server, alice, config, message, superuser};

fn server_with(limits: Limits) -> Server {
    Server::start_with(AclConfig { limits, ..config() }, None)
}

#[test]
fn a_full_session_may_repeat_or_replace_a_subscription_but_not_add_one() {
    let server = server_with(Limits { subscriptions_per_session: 2, ..Limits::default() });
    let filters = [("a/alice", 1), ("b/alice", 1), ("c/alice", 1)];
    let mut phone = server.log_in(alice("phone"));
    assert_eq!(phone.try_subscribe(&filters), [GRANTED, GRANTED, QUOTA_EXCEEDED]);
    assert_eq!(phone.try_subscribe(&[("a/alice", 1), ("$share/g/a/alice", 1)]), [GRANTED, QUOTA_EXCEEDED]);
    phone.unsubscribe(&["a/alice"]);
    phone.subscribe(&["c/alice"]);

    assert_eq!(server.log_in(superuser("backend")).try_subscribe(&filters), [GRANTED; 3]);
    assert_eq!(server.refusals(), ["subscribe too_many_subscriptions 2"]);
}

#[test]
fn the_filters_of_a_session_may_fill_their_limit_of_bytes_exactly() {
    let server = server_with(Limits { subscription_bytes_per_session: 2 * "a/alice".len(), ..Limits::default() });
    let codes = server.log_in(alice("phone")).try_subscribe(&[("a/alice", 1), ("bb/alice", 1), ("c/alice", 1)]);
    assert_eq!(codes, [GRANTED, QUOTA_EXCEEDED, GRANTED]);
}

#[test]
fn a_subscription_cannot_be_repeated_beyond_its_rate() {
    let server = server_with(Limits { subscriptions_per_session: 2, ..Limits::default() });
    let mut phone = server.log_in(alice("phone"));
    assert_eq!(phone.try_subscribe(&[("a/alice", 1); 200]), [GRANTED; 200]);
    // Use up an hour's allowance, so that the result does not depend on the machine's speed.
    server.principal("phone").renewals.charge(Rate { messages: 0, bytes: 1 }, 3600);
    assert_eq!(phone.try_subscribe(&[("a/alice", 1), ("b/alice", 1)]), [QUOTA_EXCEEDED, GRANTED]);
}

#[test]
fn an_allowed_message_is_charged_once_and_a_refused_one_never() {
    let server = server_with(Limits { publish: Rate { messages: 0, bytes: 1 }, ..Limits::default() });
    let mut phone = server.log_in(alice("phone"));
    let owed_secs = |client_id| server.principal(client_id).meter.take_owed().map(|wait| wait.as_secs());
    phone.publish(&message("in/bob"));
    assert_eq!(owed_secs("phone"), None);

    // The topic has 8 bytes, and the burst covers 2 seconds.
    let large = Publish::new("chatsync", [0; 1000], 1);
    assert_eq!(phone.publish(&large), ACCEPTED);
    assert_eq!(owed_secs("phone"), Some(1006));

    assert_eq!(server.log_in(superuser("backend")).publish(&large), ACCEPTED);
    assert_eq!(owed_secs("backend"), None);
}

#[test]
fn a_user_without_a_place_for_a_retained_message_may_still_delete_one() {
    struct OnePlace;
    impl RetainedQuota for OnePlace {
        fn has_place(&self, username: &str, topic: &str) -> bool {
            username == "alice" && topic == "in/alice"
        }
    }
    let server = Server::start_with(config(), Some(Arc::new(OnePlace)));
    let mut phone = server.log_in(alice("phone"));
    assert_eq!(phone.publish(&message("in/alice").retained()), ACCEPTED);
    assert_eq!(phone.publish(&message("chatsync").retained()), Outcome::Acked(QUOTA_EXCEEDED));
    assert_eq!(phone.publish(&message("chatsync")), ACCEPTED);
    assert_eq!(phone.publish(&Publish::new("chatsync", "", 1).retained()), ACCEPTED);
    assert_eq!(server.log_in(superuser("backend")).publish(&message("chatsync").retained()), ACCEPTED);
    assert_eq!(server.refusals(), ["publish too_many_retained 1"]);
}
