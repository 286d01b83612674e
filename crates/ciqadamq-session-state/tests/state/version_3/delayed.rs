//! Delayed messages.

use super::*;

fn delay(text: &str, secs: u32) -> Operation {
    Operation::Delay(Box::new(Delay { message: message("t", Q1, text), secs, publisher: None }))
}

#[test]
fn delayed_messages_are_ordered_counted_backed_up_and_published_once() {
    let mut rig = Rig::new(Policy::default(), Limits { store_messages: 3, ..LIMITS });
    rig.subscriber(persistent("phone"), &["t"]);
    for (text, secs) in [("third", 9), ("first", 5), ("second", 5)] {
        rig.operate(delay(text, secs)).unwrap();
    }
    assert_eq!(rig.operate(delay("refused", 1)), Err(Refusal::StoreFull));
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
