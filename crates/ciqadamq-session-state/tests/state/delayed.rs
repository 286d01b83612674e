//! Delayed messages, their owners and their limits.

use ciqadamq_core::Revision;
use ciqadamq_session_state::*;

use crate::rig::Rig;
use crate::rig::chat::{ROOMY, device, rig, worker};
use crate::values::*;

fn delayed(text: &str, secs: u32) -> Operation {
    Operation::Delay(Box::new(Delay { message: message("t", Q1, text), secs, publisher: None }))
}

fn delay(rig: &mut Rig, client_id: &str, topic: &str) -> Result<Reply, Refusal> {
    rig.node.delay(rig.connections[client_id], message(topic, Q1, "later"), 60, None).unwrap();
    rig.reply()
}

fn publish_first(rig: &mut Rig) -> Result<Reply, Refusal> {
    let (delayed, topic) = rig.state().delayed_after(None).next().unwrap();
    rig.operate(Operation::PublishDelayed(delayed, Some(Box::new(message(topic, Q1, "later")))))
}

#[test]
fn delayed_messages_are_ordered_counted_backed_up_and_published_once() {
    let mut rig = Rig::new(Policy::default(), Limits { store_messages: 3, ..LIMITS });
    rig.subscriber(persistent("phone"), &["t"]);
    for (text, secs) in [("third", 9), ("first", 5), ("second", 5)] {
        rig.operate(delayed(text, secs)).unwrap();
    }
    assert_eq!(rig.operate(delayed("refused", 1)), Err(Refusal::StoreFull));
    let mut rig = rig.restored();
    let all: Vec<Delayed> = rig.state().delayed_after(None).map(|(delayed, _)| delayed).collect();
    assert_eq!(all.iter().map(|delayed| delayed.due_at - rig.now).collect::<Vec<_>>(), [5000, 5000, 9000]);
    for delayed in all {
        let message = Box::new(message("t", Q1, &rig.store.payloads[&delayed.payload]));
        for expected in [Reply::Published(1), Reply::Duplicate] {
            assert_eq!(rig.operate(Operation::PublishDelayed(delayed, Some(message.clone()))), Ok(expected));
        }
    }
    rig.connect(persistent("phone"), 100);
    assert_eq!(rig.texts("phone"), ["first", "second", "third"]);
    assert_eq!(rig.direct, ["first", "second", "third"], "for clean sessions");
}

#[test]
fn a_repeated_qos_2_message_is_delayed_once() {
    let mut rig = Rig::new(Policy::default(), LIMITS);
    rig.connect(persistent("backend"), 100);
    let inbound = Some(Inbound { packet_id: 1.try_into().unwrap(), fingerprint: 7 });
    for expected in [Reply::Done, Reply::Duplicate] {
        rig.node.delay(rig.connections["backend"], message("t", Q2, "once"), 5, inbound).unwrap();
        assert_eq!(rig.reply(), Ok(expected));
    }
    assert_eq!(rig.state().delayed_count(), 1);
}

#[test]
fn a_users_delayed_messages_have_a_quota_survive_a_restore_and_end_with_the_user() {
    let mut rig = rig(Overflow::DropOldest, ROOMY);
    rig.configure(|policy| policy.delayed_per_user = 2);
    rig.connect(device("phone", "ann"), 1);
    rig.connect(worker("backend"), 1);
    let outcomes =
        ["phone", "phone", "phone", "backend", "backend", "backend"].map(|from| delay(&mut rig, from, "t").is_ok());
    assert_eq!(outcomes, [true, true, false, true, true, true]);
    let mut rig = rig.restored();
    for (clear_retained, left) in [(false, 2), (true, 0)] {
        rig.node.submit(Command::Revoke { username: "ann".into(), before: Revision(2), clear_retained }).unwrap();
        rig.reply().unwrap();
        assert_eq!((rig.state().delayed_count_of("ann"), rig.state().delayed_count()), (left, left + 3));
    }
}

#[test]
fn without_a_quota_one_user_still_cannot_fill_the_store() {
    let mut rig = rig(Overflow::DropOldest, Limits { store_messages: 100, ..ROOMY });
    rig.offline("other");
    rig.publish_numbers("other", Q1, 0..5);
    rig.connect(device("phone", "ann"), 1);
    assert_eq!((0..200).take_while(|_| delay(&mut rig, "phone", "t").is_ok()).count(), 35);
    assert_eq!(rig.fetch("other"), numbers(0..5));
}

#[test]
fn a_due_message_waits_for_the_end_of_a_restore() {
    let mut rig = rig(Overflow::Refuse, ROOMY);
    rig.durable_queue("jobs", "t");
    rig.connect(worker("backend"), 1);
    delay(&mut rig, "backend", "t").unwrap();
    let mut rig = rig.restored_with(|rig| assert_eq!(publish_first(rig), Err(Refusal::Restoring)));
    assert_eq!(publish_first(&mut rig), Ok(Reply::Published(1)));
}

#[test]
fn a_due_message_waits_while_its_copies_do_not_fit() {
    let mut rig = rig(Overflow::Refuse, Limits { store_bytes: 400, ..ROOMY });
    (0..20).for_each(|number| rig.offline(&format!("phone{number}")));
    rig.connect(worker("backend"), 1);
    delay(&mut rig, "backend", "fanout/x").unwrap();
    assert_eq!((publish_first(&mut rig), rig.state().delayed_count()), (Err(Refusal::StoreFull), 1));
    assert_eq!(rig.direct, [""; 0]);
    rig.limits.store_bytes = 1000;
    assert_eq!((publish_first(&mut rig), rig.state().delayed_count()), (Ok(Reply::Published(20)), 0));
}
