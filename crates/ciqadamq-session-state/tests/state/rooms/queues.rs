//! The order of a list's copies in a named queue, and the work of many long or blocked queues.

use ciqadamq_core::QueueArgument::Number;
use ciqadamq_core::{Address, ExchangeName, Routing};

use super::allocator::allocations_of;
use super::*;
use crate::rig::amqp::{REJECTING, careful};

#[test]
fn the_copies_of_a_list_keep_their_order_with_a_priority_and_through_a_restore() {
    let mut rig = site(LATEST_VERSION, Overflow::Refuse, CHAT);
    rig.queue("plain", &[], &[("amq.topic", "chat.#")]);
    rig.queue("ranked", &[("x-max-priority", Number(3))], &[("amq.topic", "chat.#")]);
    let members = userids(100);
    let address = Address::new(ExchangeName::Mqtt, "chat.{userid}.room");
    let routing = Routing { address, may_enter_mqtt: true, body_bytes: 1 };
    let mut publication = Publication::new(room_message("{userid}", 200));
    publication.from_amqp = Some(FromAmqp { routing, expiry_millis: None, priority: 2 });
    publication.users = listed(&members.iter().map(String::as_str).collect::<Vec<_>>());
    rig.publish_fully(publication).unwrap();
    for mut rig in [rig.restored(), rig] {
        assert_eq!([rig.drain("plain"), rig.drain("ranked")], [members.clone(), members.clone()]);
    }
}

#[test]
fn a_message_that_expires_in_long_queues_costs_about_as_much_as_sending_it() {
    let mut rig = site(LATEST_VERSION, Overflow::DropOldest, CHAT);
    let members = rig.absent_members(20);
    rig.publish_to_room(&members, Message { expiry_secs: 60, ..room_message("first", 200) }).unwrap();
    numbers(0..5000).iter().for_each(|text| _ = rig.publish_to_room(&members, room_message(text, 200)).unwrap());
    let brief = Message { expiry_secs: 1, ..room_message("last", 200) };
    let sending = allocations_of(|| _ = rig.publish_to_room(&members, brief).unwrap());
    for (millis, left) in [(1000, 5001), (59_000, 5000)] {
        let entries = rig.state().applied();
        let expiring = allocations_of(|| rig.advance(millis));
        assert!(expiring <= 2 * sending, "{expiring} allocations for {sending}");
        assert_eq!(rig.state().applied(), entries + 1);
        assert!(members.iter().all(|userid| rig.state().session(userid).unwrap().queued() == left));
    }
    rig.check();
}

#[test]
fn queues_that_hold_letters_share_few_retries() {
    let mut rig = site(LATEST_VERSION, Overflow::Refuse, CHAT);
    for name in numbers(0..100) {
        rig.queue(&name, &careful("amq.fanout", ("x-max-length", Number(9))), &[]);
        rig.send("", &name, "job").unwrap();
        rig.advance(10);
    }
    run(&mut rig, 32);
    rig.check();
    let entries = rig.state().applied();
    run(&mut rig, 64);
    assert_eq!((rig.state().applied() - entries, held(&rig)), (4, 100));
    rig.queue("target", &[], &[("amq.fanout", "")]);
    run(&mut rig, 16);
    assert_eq!(rig.ready("target"), 100);
}

#[test]
fn a_queue_tries_every_second_again_once_a_letter_has_passed() {
    let mut rig = site(LATEST_VERSION, Overflow::Refuse, CHAT);
    rig.queue("source", &careful("amq.fanout", ("x-max-length", Number(9))), &[]);
    numbers(0..3).iter().for_each(|text| _ = rig.send("", "source", text).unwrap());
    run(&mut rig, 60);
    rig.queue("narrow", &[REJECTING, ("x-max-length", Number(1))], &[("amq.fanout", "")]);
    assert!((0..16).any(|_| {
        run(&mut rig, 1);
        held(&rig) < 3
    }));
    for text in numbers(0..3) {
        assert_eq!(rig.drain("narrow"), [text]);
        run(&mut rig, 1);
    }
}

/// Lets time pass in steps, as it does in a broker.
fn run(rig: &mut Rig, secs: usize) {
    (0..secs * 100).for_each(|_| rig.advance(10));
}

fn held(rig: &Rig) -> u64 {
    rig.state().queues_after("").map(|queue| queue.held).sum()
}
