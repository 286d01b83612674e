//! Deleting a group, and closing it.

use ciqadamq_session_state::*;

use super::{LABEL, SHARED, expiring_rig};
use crate::rig::chat::worker;
use crate::values::*;

fn close(declaration: &mut GroupDeclaration) {
    declaration.is_closed = true;
}

#[test]
fn deleting_a_group_discards_its_messages_and_ends_its_members_subscriptions() {
    for is_declared in [true, false] {
        let mut rig = expiring_rig();
        rig.absent_worker("absent", SHARED);
        rig.subscriber(Attach { window: 3.try_into().unwrap(), ..worker("connected") }, &[SHARED]);
        if is_declared {
            rig.declare_group(|_| {}).unwrap();
        }
        rig.send_input(0..10);
        assert_eq!(rig.change_group(SHARED, GroupChange::Delete), Ok(Reply::Discarded(10)));
        assert_eq!(rig.change_group(SHARED, GroupChange::Delete), Ok(Reply::NotFound));
        assert_eq!(rig.publish(lasting("in", "late")), Ok(Reply::Published(0)));
        assert!(!rig.connections.contains_key("connected"));
        assert!(rig.state().sessions().all(|session| session.subscriptions.is_empty()));
        assert_eq!((rig.state().usage().messages, rig.discarded(LABEL, "purged")), (0, 10));
    }
}

#[test]
fn a_closed_group_takes_no_more_keeps_its_messages_and_can_be_opened_again() {
    let mut rig = expiring_rig();
    rig.declare_group(|_| {}).unwrap();
    rig.send_input(0..3);
    rig.declare_group(close).unwrap();
    assert_eq!(rig.publish(lasting("in", "missed")), Ok(Reply::Published(0)));
    rig.advance(HOUR);
    let mut rig = rig.restored();
    assert_eq!(rig.publish(lasting("in", "missed")), Ok(Reply::Published(0)));
    rig.declare_group(|_| {}).unwrap();
    rig.send_input(3..5);
    assert_eq!(rig.work_off(), numbers(0..5));
}

#[test]
fn a_closed_group_ends_when_no_message_waits_or_can_return() {
    let mut rig = expiring_rig();
    rig.declare_group(|_| {}).unwrap();
    rig.subscriber(worker("bridge"), &[SHARED]);
    rig.send_input(0..3);
    rig.declare_group(close).unwrap();
    rig.disconnect("bridge");
    assert_eq!(rig.waiting(), Some(3));
    rig.subscriber(worker("bridge"), &[SHARED]);
    assert_eq!(rig.publish(lasting("in", "missed")), Ok(Reply::Published(0)));
    assert_eq!(rig.texts("bridge"), numbers(0..3));
    rig.disconnect("bridge");
    assert_eq!(rig.waiting(), None);
    assert_eq!(rig.state().session("bridge").unwrap().subscriptions.to_vec(), []);
}
