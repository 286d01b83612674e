//! What a full store refuses, and the room that it keeps for online sessions.

use ciqadamq_session_state::*;

use crate::rig::{Rig, policy};
use crate::values::*;

fn rig(overflow: Overflow, limits: Limits) -> Rig {
    let mut policy = policy(256, 100);
    policy.overflow = overflow;
    let mut rig = Rig::new(policy, limits);
    for name in ["small", "large", "online"] {
        rig.subscriber(persistent(name), &[name, "all"]);
    }
    rig.disconnect("small");
    rig.disconnect("large");
    rig
}

#[test]
fn offline_queues_and_wills_leave_a_reserve_for_online_sessions() {
    let mut rig = rig(Overflow::Refuse, Limits { store_messages: 10, ..LIMITS });
    rig.publish_numbers("large", Q1, 0..10);
    assert_eq!(rig.publish(message("large", Q1, "refused")), Err(Refusal::StoreFull));
    for expected in [Ok(Reply::Published(1)), Err(Refusal::StoreFull)] {
        rig.node.submit(Command::Publish(Box::new(message("large", Q1, "from a plugin")))).unwrap();
        assert_eq!(rig.reply(), expected);
    }
    assert_eq!(rig.publish(message("all", Q1, "refused")), Err(Refusal::StoreFull));
    assert_eq!(rig.publish(retained("online", "refused")), Err(Refusal::StoreFull));
    for number in numbers(0..5) {
        rig.publish(message("online", Q1, &number)).unwrap();
        assert_eq!(rig.texts("online"), [number]);
    }
}

#[test]
fn drop_oldest_takes_from_the_largest_offline_queue() {
    let mut rig = rig(Overflow::DropOldest, Limits { store_messages: 10, ..LIMITS });
    rig.publish(retained("kept", "retained")).unwrap();
    rig.publish(message("online", Q1, "in flight")).unwrap();
    rig.publish_numbers("small", Q1, 0..2);
    rig.publish_numbers("large", Q1, 0..20);
    assert_eq!((rig.state().usage().messages, rig.overflows), (10, 14));
    assert!(rig.state().retained_at("kept").is_some());
    assert_eq!(rig.texts("online"), ["in flight"]);
    for (name, expected) in [("small", 0..2), ("large", 14..20)] {
        rig.connect(persistent(name), 100);
        assert_eq!(rig.texts(name), numbers(expected));
    }
}

#[test]
fn a_message_that_can_never_fit_drops_nothing() {
    let mut rig = rig(Overflow::DropOldest, Limits { store_bytes: 100, ..LIMITS });
    rig.publish_numbers("large", Q1, 0..5);
    let huge = Message { size: 101.try_into().unwrap(), ..message("small", Q1, "huge") };
    assert_eq!((rig.publish(huge), rig.overflows), (Err(Refusal::StoreFull), 0));
}

#[test]
fn each_further_copy_counts_against_the_quota() {
    let mut rig = rig(Overflow::Refuse, Limits { store_bytes: 250, ..LIMITS });
    rig.publish_numbers("all", Q1, 0..2);
    assert_eq!((rig.state().usage().bytes, rig.state().charged().bytes), (20, 20 + 4 * 48));
    assert_eq!(rig.publish(message("all", Q1, "refused")), Err(Refusal::StoreFull));
}
