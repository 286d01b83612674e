//! Broadcasts, and work that is spread over entries.

use ciqadamq_session_state::*;

use crate::rig::{Rig, policy};
use crate::values::*;

fn crowd(policy: Policy, limits: Limits, sessions: usize) -> Rig {
    let mut rig = Rig::new(policy, limits);
    for name in numbers(0..sessions) {
        rig.subscriber(
            Attach { window: 2.try_into().unwrap(), ..persistent(&name) },
            &["fanout/#", &format!("chat/{name}")],
        );
    }
    rig
}

#[test]
fn a_broadcast_to_offline_sessions_changes_none_of_them() {
    let mut rig = crowd(policy(4, 100), LIMITS, 20);
    numbers(0..20).iter().for_each(|name| rig.disconnect(name));
    let before: Vec<Session> = rig.state().sessions().cloned().collect();
    assert_eq!(rig.publish(message("fanout/all", Q1, "hello")), Ok(Reply::Published(20)));
    assert!(rig.state().sessions().take(20).eq(&before));
    assert_eq!((rig.state().charged().bytes, rig.state().queued_in_streams()), (10, 20));
    assert_eq!(rig.state().route("fanout/all", "").recipients.len(), 20, "the released query still lists them");
    for name in numbers(0..20) {
        assert_eq!(rig.state().usage().messages, 1);
        rig.connect(persistent(&name), 100);
        assert_eq!(rig.texts(&name), ["hello"]);
    }
    assert_eq!(rig.state().usage().messages, 0);
}

#[test]
fn broadcasts_displace_no_private_message_and_qos_0_no_acknowledged_one() {
    let mut rig = crowd(policy(1, 100), Limits { queue_messages: 3, ..LIMITS }, 1);
    rig.disconnect("0");
    rig.publish(message("chat/0", Q1, "private")).unwrap();
    rig.publish_numbers("fanout/all", Q1, 0..10);
    rig.publish_numbers("fanout/all", Q0, 10..20);
    let expected = ["private", "7", "8", "9", "17", "18", "19"];
    let session = rig.state().session("0").unwrap();
    assert_eq!((rig.state().queued(session), rig.state().waiting(session).len()), (7, 7));
    rig.connect(persistent("0"), 100);
    assert_eq!((rig.texts("0"), rig.overflows), (expected.map(String::from).to_vec(), 14));
}

#[test]
fn a_slow_online_reader_keeps_its_backlog_and_a_returning_one_gets_the_newest() {
    let mut rig = crowd(policy(1, 100), Limits { queue_messages: 3, queue_bytes: 1 << 20, ..LIMITS }, 2);
    rig.disconnect("1");
    rig.publish_numbers("fanout/all", Q1, 0..10);
    rig.crash();
    rig.settle();
    for (name, expected) in [("1", 7..10), ("0", 0..10)] {
        rig.connect(persistent(name), 100);
        assert_eq!(rig.texts(name), numbers(expected));
    }
    assert_eq!(rig.overflows, 7);
}

#[test]
fn no_entry_handles_all_sessions() {
    let mut rig = crowd(policy(1, 10), LIMITS, 60);
    rig.publish_numbers("fanout/all", Q1, 0..2);
    assert!(rig.state().sessions().take(60).all(|session| session.in_flight().len() == 2));
    rig.crash();
    rig.step();
    assert!(rig.state().has_work());
    rig.advance(0);
    assert!(rig.state().sessions().all(|session| session.connection().is_none()));
    rig.advance(7_200_000);
    assert_eq!((rig.state().session_count(), rig.state().usage().messages), (0, 0));
    assert!(rig.effects_max <= 20, "{} effects in one entry", rig.effects_max);
}

#[test]
fn a_purge_discards_private_messages_and_broadcasts_of_one_session() {
    let mut rig = crowd(policy(1, 100), LIMITS, 2);
    rig.publish(message("chat/0", Q1, "in flight")).unwrap();
    rig.crash();
    rig.publish(message("chat/0", Q1, "private")).unwrap();
    rig.publish(message("fanout/all", Q1, "broadcast")).unwrap();
    let handle = rig.state().session("0").unwrap().handle();
    assert_eq!(rig.operate(Operation::Purge(handle)), Ok(Reply::Discarded(3)));
    for (name, expected) in [("0", &[][..]), ("1", &["broadcast"])] {
        rig.connect(persistent(name), 100);
        assert_eq!(rig.texts(name), expected);
    }
    assert_eq!(rig.operate(Operation::Purge(handle)), Err(Refusal::Stale));
}

#[test]
fn a_backup_in_the_released_form_gives_each_session_its_broadcasts() {
    let mut rig = crowd(policy(1, 100), LIMITS, 2);
    rig.publish_numbers("fanout/all", Q1, 0..5);
    let mut items = rig.store.snapshot().state.into_saved(rig.now);
    assert_eq!(items.iter_mut().map(|item| item.deliveries_mut().len()).collect::<Vec<_>>(), [5, 5]);
}
