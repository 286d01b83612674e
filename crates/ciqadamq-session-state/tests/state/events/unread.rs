//! Unread events never make the store refuse a message.

use ciqadamq_core::QueueRequest;
use ciqadamq_session_state::*;

use crate::rig::Rig;
use crate::rig::amqp::binding;
use crate::rig::chat::{ROOMY, device, rig};
use crate::values::*;

/// Nobody reads the queue of receipts, and Ann's phone is connected.
fn with_unread_receipts(overflow: Overflow) -> Rig {
    let mut rig = rig(overflow, Limits { store_messages: 200, ..ROOMY });
    rig.checks_entries = false;
    rig.durable_queue("receipts", "$events.delivered.*");
    rig.subscriber(device("phone", "ann"), &["ann"]);
    rig
}

fn chat(rig: &mut Rig, range: std::ops::Range<usize>) {
    for text in numbers(range) {
        rig.publish(message("ann", Q1, &text)).unwrap();
        assert_eq!(rig.texts("phone"), [text]);
    }
    rig.check();
}

#[test]
fn a_queue_of_receipts_that_nobody_reads_keeps_the_newest_within_the_backends_share() {
    for overflow in [Overflow::Refuse, Overflow::DropOldest] {
        let mut rig = with_unread_receipts(overflow);
        chat(&mut rig, 0..600);
        let kept = rig.ready("receipts");
        assert!((100..=101).contains(&kept), "{kept}");
        assert_eq!((rig.state().backend_load().messages, rig.discarded("receipts", "outlived")), (kept, 600 - kept));
        let newest: Vec<_> = (600 - kept..600).map(|number| format!("phone got {number}")).collect();
        assert_eq!(rig.drain("receipts"), newest);
    }
}

#[test]
fn unread_receipts_leave_room_for_offline_devices_and_the_backends_input() {
    let mut rig = with_unread_receipts(Overflow::Refuse);
    rig.offline("bob");
    rig.absent_worker("backend", "$share/g/in");
    chat(&mut rig, 0..600);
    rig.publish_numbers("bob", Q1, 0..20);
    rig.publish_numbers("in", Q1, 0..60);
    assert_eq!((rig.fetch("bob"), rig.resume_worker("backend")), (numbers(0..20), numbers(0..60)));
}

#[test]
fn a_push_event_stays_while_its_message_waits() {
    let mut rig = with_unread_receipts(Overflow::Refuse);
    rig.ask("receipts", QueueRequest::bind(binding("amq.topic", "$events.offline.*"))).unwrap();
    rig.offline("bob");
    rig.publish(message("bob", Q1, "hello")).unwrap();
    chat(&mut rig, 0..600);
    assert_eq!(rig.drain("receipts")[0], "push hello to bob: offline");
}
