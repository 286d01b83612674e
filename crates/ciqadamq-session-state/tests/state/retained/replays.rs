//! A subscription gets a large set of Retained Messages over several entries.

use ciqadamq_session_state::*;

use super::{kept, site, topic_of, with_retained};
use crate::rig::Rig;
use crate::rig::chat::{ROOMY, device, worker};
use crate::values::*;

/// With a budget of 2, an entry visits this many Retained Messages.
const VISITS_PER_ENTRY: usize = 8;

#[test]
fn an_entry_copies_only_its_share_of_a_large_set_and_newer_messages_follow_all_of_it() {
    let mut rig = with_retained(10, 2, Limits { queue_messages: 5, ..ROOMY }, 100);
    rig.begin_subscribing("ann", &["news/#"]);
    rig.publish_at_once([message("news/later", Q1, "100")]);
    let mut held = rig.held_by("ann");
    while rig.step() {
        let before = std::mem::replace(&mut held, rig.held_by("ann"));
        assert!(held - before <= VISITS_PER_ENTRY, "an entry has made {} copies", held - before);
    }
    assert_eq!((rig.texts("ann"), rig.overflows), (numbers(0..101), 0));
}

#[test]
fn a_long_search_without_a_match_takes_many_entries_and_delays_no_other_session() {
    let mut rig = with_retained(10, 2, ROOMY, 200);
    rig.connect(device("bob", "bob"), 100);
    rig.publish_at_once((0..20).map(|number| kept(&format!("few/{number:02}"), &number.to_string())));
    rig.begin_subscribing("ann", &["news/+/none"]);
    rig.begin_subscribing("bob", &["few/#"]);
    while rig.is_replaying_to("bob") {
        rig.step();
    }
    assert!(rig.is_replaying_to("ann"));
    assert_eq!((rig.texts("bob"), rig.texts("ann")), (numbers(0..20), Vec::new()));
}

#[test]
fn a_short_search_ends_in_its_entry() {
    let mut rig = site(10, 10_000);
    rig.begin_subscribing("ann", &["news/000007/#", "other/#"]);
    assert!(!rig.state().has_work());
    assert_eq!(rig.texts("ann"), ["7"]);
}

#[test]
fn a_message_that_bypasses_the_log_waits_for_the_replay() {
    let mut rig = with_retained(10, 2, ROOMY, 100);
    let outbox = rig.node.outbox(rig.connections["ann"]).unwrap();
    rig.begin_subscribing("ann", &["news/+/none"]);
    let next = outbox.lock(rig.state()).unwrap().next_payload();
    assert!(next.is_some_and(|next| next.0 <= rig.state().last_id()), "{next:?}");
    rig.settle();
    assert_eq!(outbox.lock(rig.state()).unwrap().next_payload(), None);
}

#[test]
fn a_store_with_room_for_one_set_gives_one_session_all_and_the_other_none() {
    // The messages take 1,000 bytes, and each set of copies 4,800.
    let mut rig = with_retained(10, 2, Limits { store_bytes: 7000, ..ROOMY }, 100);
    rig.subscriber(worker("backend"), &["$events/dropped/+"]);
    rig.connect(device("bob", "bob"), 100);
    rig.request("bob", Request::Subscribe(subscription(EPOCH_TOPIC, Q1))).unwrap();
    let epoch = |rig: &Rig| rig.state().session_epoch(rig.state().session("bob").unwrap());
    let before = epoch(&rig);

    rig.begin_subscribing("ann", &["news/#"]);
    rig.step();
    rig.begin_subscribing("bob", &["news/#"]);
    rig.settle();
    assert_eq!((rig.texts("ann"), rig.texts("bob")), (numbers(0..100), Vec::new()));
    assert_eq!((rig.overflows, rig.discards[&("bob".to_owned(), "store_full")]), (100, 100));
    assert_ne!(epoch(&rig), before);
    assert_eq!(rig.held_by("backend"), 1);
}

#[test]
fn a_packet_gets_the_same_messages_as_under_version_9() {
    let filters = ["news/#", "news/000003/text", "news/+/none", "news/+/text", "news/#", "news/000004/text"];
    for queue_bytes in [0, 40_000, 1 << 20] {
        let [before, now] = [9, 10].map(|version| {
            let mut rig = with_retained(version, 2, Limits { queue_messages: 10, queue_bytes, ..ROOMY }, 150);
            rig.begin_subscribing("ann", &filters);
            rig.settle();
            (rig.receive("ann"), rig.overflows, rig.discards)
        });
        assert_eq!(now, before, "with a queue of {queue_bytes} bytes");
        assert_eq!(now.0.len() as u64 + now.1, 452);
    }
}

#[test]
fn newer_messages_that_fill_the_queue_during_the_search_do_not_cost_the_retained_ones() {
    let mut rig = with_retained(10, 2, Limits { queue_messages: 5, ..LIMITS }, 100);
    rig.begin_subscribing("ann", &["news/#"]);
    rig.publish_at_once((100..105).map(|number| message("news/later", Q1, &number.to_string())));
    assert_eq!((rig.texts("ann"), rig.overflows), (numbers(0..105), 0));
}

#[test]
fn a_full_queue_takes_one_change_in_place_of_each_copy_that_its_replay_leaves_out() {
    let mut rig = with_retained(10, 2, Limits { queue_messages: 5, queue_bytes: 0, ..LIMITS }, 100);
    rig.begin_subscribing("ann", &["news/#"]);
    while rig.held_by("ann") < 20 {
        rig.step();
    }
    let change = |number: usize| Message { qos: QoS::AtMostOnce, ..kept(&topic_of(number), &number.to_string()) };
    // The queue drops a second change of a topic, the change of one that it has already, and a new topic.
    rig.publish_at_once((90..100).chain([99, 0, 100]).map(change));
    assert_eq!((rig.texts("ann"), rig.overflows), (numbers(0..100), 3));
}

#[test]
fn topics_that_change_before_their_replay_has_counted_them_pass_a_queue_that_had_room() {
    let mut rig = with_retained(10, 2, Limits { queue_messages: 5, queue_bytes: 0, ..LIMITS }, 100);
    let change = |number: usize| Message { qos: QoS::AtMostOnce, ..kept(&topic_of(number), &number.to_string()) };
    rig.begin_subscribing("ann", &["news/+/other", "news/#"]);
    rig.publish_at_once((80..100).map(change));
    assert_eq!((rig.held_by("ann"), rig.overflows), (20, 0));

    // The queue is full now, so this subscription lets no further change in.
    rig.begin_subscribing("ann", &["news/#"]);
    rig.publish_at_once((80..100).map(change));
    assert_eq!(rig.overflows, 20);
    assert_eq!(rig.texts("ann")[..100], numbers(0..100));
}

#[test]
fn a_backup_has_the_rest_of_a_replay() {
    let mut rig = with_retained(10, 2, ROOMY, 100);
    rig.begin_subscribing("ann", &["news/#"]);
    assert!(rig.is_replaying_to("ann"));
    assert_eq!(rig.restored().fetch("ann"), numbers(0..100));
}

#[test]
fn the_end_of_a_session_frees_the_room_that_its_replay_has_reserved() {
    let mut rig = with_retained(10, 2, ROOMY, 100);
    let idle = rig.state().charged().bytes;
    rig.begin_subscribing("ann", &["news/#", "news/#"]);
    while rig.state().charged().bytes == idle {
        rig.step();
    }
    assert!(rig.held_by("ann") < 100 && rig.state().charged().bytes == idle + 100 * 48);
    rig.connect(Attach { clean_start: true, ..device("ann", "ann") }, 100);
    assert_eq!((rig.state().charged().bytes, rig.texts("ann")), (idle, Vec::new()));
}

#[test]
fn a_purge_ends_a_replay() {
    let mut rig = with_retained(10, 2, ROOMY, 100);
    rig.begin_subscribing("ann", &["news/#"]);
    rig.operate(Operation::Purge(rig.state().session("ann").unwrap().handle())).unwrap();
    assert_eq!(rig.texts("ann"), [""; 0]);
}
