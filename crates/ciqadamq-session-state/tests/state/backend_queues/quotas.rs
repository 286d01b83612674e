//! The sender's quota counts in each queue by itself.

use ciqadamq_core::QueueArgument::Number;
use ciqadamq_session_state::*;

use crate::rig::Rig;
use crate::rig::chat::{CHAT, rig, worker};
use crate::values::*;

fn with_quota(messages: u64) -> Rig {
    let mut rig = rig(Overflow::DropOldest, CHAT);
    rig.limit_accounts(|policy| policy.input_messages = messages);
    rig
}

#[test]
fn queues_that_a_migration_has_left_do_not_stop_the_worker_of_another() {
    let mut rig = with_quota(20);
    ["a", "b", "c"].iter().for_each(|name| rig.durable_queue(name, "readings"));
    rig.subscriber(worker("backend"), &["$share/g/readings"]);
    assert_eq!(rig.accepted_from("fleet", "readings", 90), 90);
    assert_eq!((rig.texts("backend"), rig.drain("b")), (numbers(0..90), numbers(0..90)));
}

#[test]
fn a_forgotten_group_does_not_lock_out_a_user_who_sends_photos() {
    let mut rig = rig(Overflow::DropOldest, CHAT);
    rig.limit_accounts(|policy| policy.input_bytes = 64 << 20);
    rig.absent_worker("forgotten", "$share/debug/chatsync/+");
    rig.subscriber(worker("backend"), &["$share/g/chatsync/+"]);
    for number in numbers(0..80) {
        rig.publish_as("ann", sized("chatsync/ann", &number, 900_000)).unwrap();
        assert_eq!(rig.texts("backend"), [number]);
    }
}

#[test]
fn a_message_counts_once_in_each_of_many_queues() {
    let mut rig = with_quota(10);
    (0..50).for_each(|number| rig.durable_queue(&format!("q{number}"), "in"));
    assert_eq!(rig.accepted_from("ann", "in", 20), 10);
    assert_eq!(rig.last_refusal(), Some(("ann", "input_quota")));
    assert_eq!(rig.state().account("ann").input.messages, 10);
}

#[test]
fn the_quota_concerns_only_messages_for_the_queue_that_has_reached_it() {
    let mut rig = with_quota(5);
    rig.durable_queue("photos", "photos");
    rig.durable_queue("texts", "texts");
    rig.absent_worker("pusher", "$share/g/$events/offline/+");
    rig.offline("bob");
    let accepted = ["photos", "texts"].map(|topic| rig.accepted_from("ann", topic, 9));
    assert_eq!((accepted, rig.accepted_from("ann", "bob", 9)), ([5, 5], 9));
}

#[test]
fn a_queue_with_its_own_length_limit_has_no_quota() {
    let mut rig = with_quota(5);
    rig.queue("recent", &[("x-max-length", Number(20))], &[("amq.topic", "in")]);
    assert_eq!(rig.accepted_from("ann", "in", 30), 30);
    assert_eq!(rig.drain("recent"), numbers(10..30));
}

#[test]
fn a_flood_is_refused_by_a_served_queue_that_falls_behind() {
    let mut rig = with_quota(5);
    rig.durable_queue("forgotten", "in");
    rig.connect(worker("backend"), 1);
    rig.request("backend", Request::Subscribe(subscription("$share/g/in", Q1))).unwrap();
    // The worker holds one message, and the first that waits for it does not count.
    assert_eq!(rig.accepted_from("eve", "in", 30), 7);
    assert_eq!(rig.accepted_from("ann", "in", 3), 3);
}

#[test]
fn while_the_backend_is_down_a_flood_is_refused_although_an_abandoned_queue_is_beside_it() {
    let mut rig = with_quota(5);
    rig.durable_queue("forgotten", "in");
    rig.subscriber(worker("backend"), &["$share/g/in"]);
    assert_eq!(rig.accepted_from("ann", "in", 20), 20);
    rig.texts("backend");
    rig.advance(HOUR);
    rig.disconnect("backend");
    // Ann's twenty messages in the abandoned queue do not count against her.
    assert_eq!([rig.accepted_from("eve", "in", 30), rig.accepted_from("ann", "in", 3)], [5, 3]);
}
