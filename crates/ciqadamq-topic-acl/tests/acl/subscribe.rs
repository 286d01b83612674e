//! Which filters a client gets.

use ciqadamq_tests::{Connect, Version};

use crate::support::{GRANTED, NOT_AUTHORIZED, Server, admin, alice, superuser};

#[test]
fn a_user_subscribes_only_within_its_own_topics_and_the_fan_out() {
    let server = Server::start();
    let mut phone = server.log_in(alice("phone"));
    for filter in ["chat/alice/#", "+/alice/m", "fanout/#", "$share/g/chat/alice/x"] {
        assert!(phone.may_subscribe(filter), "{filter}");
    }
    for filter in ["chat/bob/#", "chat/+/m", "#", "staff/#", "$share/g/chat/bob/x", "$SYS/#"] {
        assert!(!phone.may_subscribe(filter), "{filter}");
    }
    assert_eq!(server.refusals(), ["subscribe not_granted 5", "subscribe reserved 1"]);
}

#[test]
fn a_refused_filter_gets_no_messages_and_spares_the_others_of_its_packet() {
    let server = Server::start();
    let mut backend = server.log_in(superuser("backend"));
    for version in Version::COMMON {
        let mut phone = server.log_in_with(alice(&format!("{version:?}")), |connect| Connect { version, ..connect });
        let codes = phone.try_subscribe(&[("chat/bob/#", 1), ("chat/alice/#", 1)]);
        assert_eq!(codes, [version.pick(NOT_AUTHORIZED, 0x80), GRANTED]);

        backend.publish_ok("chat/bob/m", "for bob", 1);
        backend.publish_ok("chat/alice/m", "for alice", 1);
        phone.expect("chat/alice/m", "for alice");
    }
}

#[test]
fn an_admin_also_gets_the_admin_prefixes_and_a_superuser_everything() {
    let server = Server::start();
    let mut desk = server.log_in(admin("desk"));
    assert!(desk.may_subscribe("staff/#"));
    assert!(!desk.may_subscribe("chat/alice/#"));
    server.log_in(superuser("backend")).subscribe(&["#", "$SYS/#", "$share/workers/chatsync"]);
}

#[test]
fn a_filter_with_too_many_levels_is_invalid_even_for_a_superuser() {
    let server = Server::start();
    let filter = ["a"; ciqadamq_core::LEVELS_MAX + 1].join("/");
    assert_eq!(server.log_in(superuser("backend")).try_subscribe(&[(&filter, 1)]), [0x8F]);
    assert_eq!(server.refusals(), ["subscribe invalid_filter 1"]);
}
