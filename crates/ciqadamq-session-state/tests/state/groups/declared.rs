//! A declared group needs no member, admits only trusted logins, and keeps its messages.

use ciqadamq_core::Revision;
use ciqadamq_session_state::*;

use super::{LABEL, SHARED, declaration, expiring_rig, key};
use crate::rig::chat::{ROOMY, clean_worker, device, rig, worker};
use crate::rig::{Rig, SUPERUSER};
use crate::values::*;

#[test]
fn a_declared_group_keeps_messages_without_a_member_and_beyond_the_brokers_expiry() {
    let mut rig = expiring_rig();
    assert_eq!(rig.declare_group(|_| {}), Ok(Reply::Existed(false)));
    assert_eq!(rig.state().estimator().estimate("in").map(|estimate| estimate.durable), Some(1));
    rig.send_input(0..5);
    assert_eq!(rig.declare_group(|_| {}), Ok(Reply::Existed(true)));
    rig.advance(1000 * HOUR);
    assert_eq!(rig.work_off(), numbers(0..5));
    rig.advance(HOUR);
    assert_eq!(rig.waiting(), Some(0));
    assert_eq!(rig.state().queue_id("in"), None);
}

#[test]
fn a_declaration_needs_a_share_name_and_a_valid_filter() {
    let mut rig = expiring_rig();
    for (share, filter) in [(None, "in"), (Some("g".into()), "a/#/b")] {
        let change = Box::new(GroupChange::Declare(GroupDeclaration::default()));
        let key = SubscriptionKey { filter: filter.into(), share };
        assert_eq!(rig.operate(Operation::ChangeGroup(key, change)), Err(Refusal::Invalid));
    }
}

#[test]
fn a_messages_own_expiry_applies_whether_it_is_shorter_or_longer_than_the_brokers() {
    let mut rig = expiring_rig();
    rig.declare_group(|_| {}).unwrap();
    for expiry_secs in [10, 100, u32::MAX] {
        rig.publish(Message { expiry_secs, ..message("in", Q1, "text") }).unwrap();
    }
    for (millis, left) in [(9_000, 3), (1_000, 2), (89_000, 2), (1_000, 1)] {
        rig.advance(millis);
        assert_eq!(rig.waiting(), Some(left));
    }
    assert_eq!(rig.discarded(LABEL, "expired"), 2);
}

#[test]
fn events_wait_in_a_declared_group_beyond_the_brokers_expiry() {
    let mut rig = expiring_rig();
    let events = "$share/g/$events/#";
    rig.change_group(events, GroupChange::Declare(GroupDeclaration::default())).unwrap();
    rig.offline("ann");
    rig.publish(lasting("ann", "hello")).unwrap();
    assert_eq!(rig.fetch("ann"), ["hello"]);
    let waiting = |rig: &Rig| rig.state().group_backlog(&key(events)).unwrap().collect::<Vec<_>>();
    let before = waiting(&rig);
    assert_eq!(before.iter().filter(|queued| queued.event().is_some()).count(), 2);
    assert!(before.len() > 2, "no presence event waits");
    rig.advance(HOUR);
    assert_eq!(waiting(&rig), before);
}

#[test]
fn adoption_saves_the_messages_that_wait_and_those_that_a_member_holds() {
    for affinity in [None, Some(Affinity::Topic)] {
        let mut rig = expiring_rig();
        rig.configure(|policy| policy.affinity = affinity);
        rig.subscriber(Attach { window: 3.try_into().unwrap(), ..worker("hung") }, &[SHARED]);
        rig.send_input(0..10);
        assert_eq!(rig.declare_group(|_| {}), Ok(Reply::Existed(false)));
        rig.advance(HOUR);
        rig.disconnect("hung");
        rig.advance(HOUR);
        assert_eq!(rig.work_off(), numbers(0..10), "{affinity:?}");
    }
}

#[test]
fn a_group_that_is_about_to_end_can_be_adopted() {
    let mut rig = expiring_rig();
    rig.subscriber(clean_worker("gone"), &[SHARED]);
    rig.send_input(0..3);
    rig.disconnect("gone");
    rig.declare_group(|_| {}).unwrap();
    rig.advance(HOUR);
    assert_eq!(rig.work_off(), numbers(0..3));
}

#[test]
fn a_login_that_is_not_trusted_can_neither_join_nor_be_a_member_at_the_declaration() {
    let mut rig = expiring_rig();
    rig.subscriber(device("phone", "ann"), &[SHARED]);
    assert_eq!(rig.declare_group(|_| {}), Err(Refusal::UntrustedMember));
    rig.disconnect("phone");
    assert_eq!(rig.declare_group(|_| {}), Err(Refusal::UntrustedMember));
    assert_eq!(rig.state().group_declaration(&key(SHARED)), None);

    rig.connect(device("phone", "ann"), 100);
    rig.request("phone", Request::Unsubscribe(key(SHARED))).unwrap();
    rig.declare_group(|_| {}).unwrap();
    rig.send_input(0..5);
    assert_eq!(rig.request("phone", Request::Subscribe(subscription(SHARED, Q1))), Err(Refusal::MayNotJoin));
    assert_eq!((rig.texts("phone"), rig.waiting()), (Vec::new(), Some(5)));
}

#[test]
fn a_member_that_returns_without_trust_leaves() {
    let mut rig = expiring_rig();
    rig.declare_group(|_| {}).unwrap();
    rig.absent_worker("backend", SHARED);
    rig.send_input(0..5);
    rig.connect(device("backend", "demoted"), 100);
    assert_eq!(rig.texts("backend"), NONE);
    assert_eq!(rig.state().session("backend").unwrap().subscriptions.to_vec(), []);
    assert_eq!(rig.work_off(), numbers(0..5));
}

#[test]
fn a_revoked_members_messages_return_at_every_qos_and_with_every_affinity() {
    for affinity in [None, Some(Affinity::Topic), Some(Affinity::Publisher)] {
        for qos in [Q1, Q2] {
            let mut rig = expiring_rig();
            rig.configure(|policy| policy.affinity = affinity);
            rig.declare_group(|_| {}).unwrap();
            rig.subscriber(Attach { window: 3.try_into().unwrap(), ..worker("backend") }, &[SHARED]);
            rig.publish_numbers("in", qos, 0..10);
            assert!(rig.take_without_acknowledging("backend") > 0);
            let revoke = Command::Revoke { username: SUPERUSER.into(), before: Revision(2), clear_retained: false };
            rig.node.submit(revoke).unwrap();
            rig.reply().unwrap();
            rig.advance(HOUR);
            rig.subscriber(Attach { owner: owner(SUPERUSER, 2), ..worker("backend") }, &[SHARED]);
            assert_eq!(rig.texts("backend"), numbers(0..10), "{affinity:?} {qos:?}");
        }
    }
}

#[test]
fn a_declared_group_is_never_abandoned_and_refuses_at_the_backends_share() {
    for overflow in [Overflow::Refuse, Overflow::DropOldest] {
        let mut rig = rig(overflow, Limits { queue_messages: 10, store_messages: 100, ..ROOMY });
        rig.declare_group(|_| {}).unwrap();
        rig.subscriber(worker("watcher"), &["$share/other/in"]);
        rig.advance(2 * HOUR);
        let mut accepted = 0;
        while rig.publish(lasting("in", &accepted.to_string())).is_ok() {
            accepted += 1;
            rig.texts("watcher");
        }
        assert_eq!(rig.last_refusal(), Some((LABEL, "backend_full")));
        assert_eq!(rig.work_off(), numbers(0..accepted));
    }
}

#[test]
fn an_empty_declared_group_misses_no_message_when_phones_have_filled_the_store() {
    for (is_declared, outcome, missed) in [(false, Ok(Reply::Published(2)), 1), (true, Err(Refusal::StoreFull), 0)] {
        let mut rig = rig(Overflow::Refuse, Limits { store_messages: 40, ..ROOMY });
        rig.absent_worker("backend", SHARED);
        if is_declared {
            rig.declare_group(|_| {}).unwrap();
        }
        rig.subscriber(worker("watcher"), &["$share/other/in"]);
        rig.advance(2 * HOUR);
        for phone in numbers(0..40) {
            rig.offline(&phone);
            rig.publish(lasting(&phone, "waits")).unwrap();
        }
        assert_eq!((rig.publish(lasting("in", "new")), rig.discarded(LABEL, "abandoned")), (outcome, missed));
    }
}

#[test]
fn outlived_events_give_way_in_a_declared_group() {
    let mut rig = rig(Overflow::Refuse, Limits { store_messages: 100, ..ROOMY });
    rig.checks_entries = false;
    rig.change_group("$share/g/$events/delivered/+", GroupChange::Declare(GroupDeclaration::default())).unwrap();
    rig.subscriber(device("phone", "ann"), &["ann"]);
    for text in numbers(0..200) {
        rig.publish(lasting("ann", &text)).unwrap();
        assert_eq!(rig.texts("phone"), [text]);
    }
    rig.check();
    assert!(rig.discarded("g/$events/delivered/+", "outlived") > 100);
}

#[test]
fn a_backup_has_the_declaration_and_the_messages_of_a_lost_member() {
    let mut rig = expiring_rig();
    let limited = declaration(|declaration| declaration.messages_max = 5000.try_into().ok());
    rig.change_group("$share/empty/other", GroupChange::Declare(limited)).unwrap();
    rig.declare_group(|_| {}).unwrap();
    rig.subscriber(clean_worker("backend"), &[SHARED]);
    rig.checks_entries = false;
    rig.send_input(0..1010);
    let mut rig = rig.restored();
    assert!(!rig.state().is_empty());
    assert_eq!(rig.state().group_declaration(&key("$share/empty/other")), Some(limited));
    rig.advance(HOUR);
    assert_eq!(rig.work_off(), numbers(0..1010));
    assert!(rig.state().groups().all(|group| group.declaration.is_some()));
}

#[test]
fn a_restore_may_begin_beside_empty_declared_groups_and_refuses_their_changes() {
    let mut rig = expiring_rig();
    rig.declare_group(|_| {}).unwrap();
    assert!(rig.state().is_empty());
    rig.restored_with(|rig| assert_eq!(rig.change_group(SHARED, GroupChange::Delete), Err(Refusal::Restoring)));
}

#[test]
fn a_restored_member_that_ends_loses_no_unconfirmed_message() {
    let mut rig = expiring_rig();
    rig.declare_group(|_| {}).unwrap();
    rig.subscriber(Attach { window: 2.try_into().unwrap(), ..worker("backend") }, &[SHARED]);
    rig.publish_numbers("in", Q2, 0..12);
    assert_eq!(rig.take_without_acknowledging("backend"), 2);
    let mut rig = rig.restored();
    rig.connect(clean_worker("backend"), 100);
    assert_eq!(rig.work_off(), numbers(0..12));
}

#[test]
fn the_deletion_of_any_group_counts_the_unconfirmed_messages_of_a_clean_worker() {
    for is_declared in [false, true] {
        let mut rig = expiring_rig();
        rig.subscriber(clean_worker("backend"), &[SHARED]);
        if is_declared {
            rig.declare_group(|_| {}).unwrap();
        }
        rig.publish_numbers("in", Q2, 0..3);
        assert_eq!(rig.take_without_acknowledging("backend"), 3);
        assert_eq!(rig.change_group(SHARED, GroupChange::Delete), Ok(Reply::Discarded(3)));
    }
}
