//! The order in which queues and a full store drop messages.

use ciqadamq_session_state::*;

use crate::rig::Rig;
use crate::rig::chat::{ROOMY, chat_policy, device, rig, worker};
use crate::values::*;

/// A store of 4,000 messages that 200 devices have filled, each with 20.
fn abandoned(limits: Limits) -> Rig {
    let mut rig = rig(Overflow::DropOldest, Limits { store_messages: 4000, ..limits });
    rig.checks_entries = false;
    (0..200).for_each(|number| rig.offline(&format!("old{number}")));
    for round in 0..20 {
        (0..200).for_each(|number| rig.publish_numbers(&format!("old{number}"), Q1, round..round + 1));
    }
    rig
}

#[test]
fn a_full_store_drops_from_abandoned_devices_for_an_offline_backend() {
    let mut rig = abandoned(Limits { queue_messages: 100, ..ROOMY });
    rig.subscriber(worker("backend"), &["$share/g/chatsync"]);
    rig.disconnect("backend");
    rig.publish_numbers("chatsync", Q1, 0..300);
    rig.check();
    rig.connect(worker("backend"), 100);
    assert_eq!(rig.texts("backend"), numbers(0..300));
    assert_eq!(rig.state().evicted(), 300);
    assert_eq!((rig.fetch("old0"), rig.fetch("old199")), (numbers(2..20), numbers(1..20)));
}

#[test]
fn a_phone_that_has_just_left_keeps_its_text_and_its_photo() {
    let mut rig = abandoned(Limits { store_bytes: 1_000_000, ..ROOMY });
    rig.offline("phone");
    rig.publish(message("phone", Q1, "text")).unwrap();
    rig.publish(sized("phone", "photo", 30_000)).unwrap();
    (0..200).for_each(|number| rig.publish_numbers(&format!("old{number}"), Q1, 20..25));
    rig.check();
    assert_eq!(rig.fetch("phone"), ["text", "photo"]);
}

#[test]
fn a_full_queue_drops_qos_0_then_broadcasts_then_its_oldest() {
    let mut rig = rig(Overflow::Refuse, Limits { queue_messages: 3, ..ROOMY });
    rig.offline("phone");
    let mut deliver = |all: &[(&str, QoS, &str)]| {
        for (topic, qos, text) in all {
            rig.publish(message(topic, *qos, text)).unwrap();
        }
        rig.fetch("phone")
    };
    let text = |text| ("phone", Q1, text);
    let typing = ("phone", Q0, "typing");
    let news = ("fanout/x", Q1, "news");
    assert_eq!(deliver(&[text("A"), typing, typing, text("B")]), ["A", "typing", "B"]);
    assert_eq!(deliver(&[text("A"), news, typing, text("B")]), ["A", "news", "B"]);
    assert_eq!(deliver(&[text("A"), news, text("B"), text("C")]), ["A", "B", "C"]);
    assert_eq!(deliver(&[text("A"), text("B"), text("C"), news, typing]), ["A", "B", "C"]);
    assert_eq!(deliver(&[text("A"), text("B"), text("C"), text("D")]), ["B", "C", "D"]);
}

#[test]
fn the_queue_of_a_stalled_client_is_truncated_in_the_order_of_dropping() {
    let mut rig = rig(Overflow::Refuse, Limits { queue_messages: 2, ..ROOMY });
    rig.subscriber(Attach { window: 1.try_into().unwrap(), ..device("phone", "phone") }, &["phone", "fanout/#"]);
    for (topic, qos, text) in
        [("phone", Q1, "A"), ("phone", Q1, "B"), ("fanout/x", Q1, "news"), ("phone", Q0, "typing")]
    {
        rig.publish(message(topic, qos, text)).unwrap();
    }
    rig.node.detach(rig.connections.remove("phone").unwrap(), Detach { truncate: true, ..Detach::default() });
    rig.settle();
    assert_eq!(rig.fetch("phone"), ["A", "B"]);
}

#[test]
fn photos_for_one_offline_phone_displace_only_its_own_messages() {
    let mut rig = rig(Overflow::Refuse, Limits { store_bytes: 20_000_000, ..ROOMY });
    rig.offline("phone");
    rig.offline("other");
    for number in numbers(0..200) {
        rig.publish(sized("phone", &number, 200_000)).unwrap();
    }
    rig.publish_numbers("other", Q1, 0..5);
    assert_eq!(rig.fetch("other"), numbers(0..5));
    // The queue stops growing at half of the budget, which is three quarters of the store.
    assert_eq!(rig.fetch("phone"), numbers(162..200));
}

#[test]
fn an_offline_queue_that_is_large_only_in_bytes_keeps_all_while_the_budget_has_room() {
    let mut rig = rig(Overflow::Refuse, Limits { queue_bytes: 1000, store_bytes: 20_000_000, ..LIMITS });
    rig.offline("phone");
    for number in numbers(0..30) {
        rig.publish(sized("phone", &number, 200_000)).unwrap();
    }
    assert_eq!(rig.fetch("phone"), numbers(0..30));
}

#[test]
fn a_user_whose_devices_acknowledge_nothing_displaces_no_other_users_messages() {
    for devices in [1, 40] {
        let mut rig = rig(Overflow::DropOldest, Limits { store_bytes: 20_000_000, ..ROOMY });
        rig.checks_entries = false;
        rig.offline("other");
        rig.publish_numbers("other", Q1, 0..5);
        let topics: Vec<_> = (0..devices).map(|number| format!("greedy{number}")).collect();
        topics.iter().for_each(|topic| rig.subscriber(device(topic, "greedy"), &[topic]));
        for topic in topics.iter().cycle().take(300 + devices * 20) {
            rig.publish(sized(topic, "photo", 100_000)).unwrap();
        }
        rig.publish_numbers("other", Q1, 5..10);
        rig.check();
        assert_eq!(rig.fetch("other"), numbers(0..10), "{devices} devices");
    }
}

#[test]
fn many_small_groups_of_one_user_count_together() {
    let mut rig = rig(Overflow::DropOldest, Limits { store_messages: 160, ..ROOMY });
    rig.offline("other");
    rig.publish_numbers("other", Q1, 0..5);
    let filters: Vec<_> = (0..40).map(|number| format!("$share/g/greedy{number}")).collect();
    rig.subscriber(device("greedy", "greedy"), &filters.iter().map(String::as_str).collect::<Vec<_>>());
    rig.disconnect("greedy");
    (0..40).for_each(|number| rig.publish_numbers(&format!("greedy{number}"), Q1, 0..8));
    assert_eq!(rig.fetch("other"), numbers(0..5));
}

#[test]
fn under_version_4_the_backend_loses_messages_only_beyond_half_of_the_store() {
    let mut rig = Rig::with_version(4, chat_policy(Overflow::DropOldest, 256), Limits { store_messages: 100, ..ROOMY });
    // Three queues hold each message, and it counts once.
    ["a", "b", "c"].iter().for_each(|name| rig.durable_queue(name, "chatsync"));
    (0..30).for_each(|number| rig.offline(&format!("phone{number}")));
    let text_to_each =
        |rig: &mut Rig| (0..30).for_each(|number| rig.publish_numbers(&format!("phone{number}"), Q1, 0..4));
    text_to_each(&mut rig);
    rig.publish_numbers("chatsync", Q1, 0..45);
    text_to_each(&mut rig);
    assert_eq!(rig.state().queue("a").unwrap().ready, 45);
    rig.publish_numbers("chatsync", Q1, 45..90);
    text_to_each(&mut rig);
    assert!((50..=51).contains(&rig.state().queue("a").unwrap().ready));
}

#[test]
fn under_refuse_the_backend_loses_nothing_and_leaves_a_quarter() {
    let mut rig = rig(Overflow::Refuse, Limits { queue_messages: 10, store_messages: 100, ..ROOMY });
    rig.subscriber(worker("backend"), &["$share/g/chatsync"]);
    rig.disconnect("backend");
    rig.offline("phone");
    rig.publish_numbers("chatsync", Q1, 0..75);
    assert_eq!(rig.publish(message("chatsync", Q1, "refused")), Err(Refusal::StoreFull));
    rig.publish_numbers("phone", Q1, 0..5);
    rig.connect(worker("backend"), 100);
    assert_eq!((rig.texts("backend"), rig.fetch("phone")), (numbers(0..75), numbers(0..5)));
}

#[test]
fn a_full_store_also_drops_the_unacknowledged_messages_of_a_lost_connection() {
    let mut rig = rig(Overflow::DropOldest, Limits { store_messages: 64, ..ROOMY });
    rig.subscriber(device("dead", "dead"), &["dead"]);
    rig.publish(message("dead", Q1, "one")).unwrap();
    rig.publish(message("dead", Q2, "two")).unwrap();
    rig.crash();
    rig.settle();
    assert_eq!(rig.state().session("dead").unwrap().unacknowledged().count(), 2);
    for number in 0..32 {
        rig.offline(&format!("phone{number}"));
        rig.publish_numbers(&format!("phone{number}"), Q1, 0..2);
    }
    assert_eq!((rig.state().session("dead").unwrap().unacknowledged().count(), rig.overflows), (0, 2));
    // The client may hold the Packet Identifier of the QoS 2 message.
    rig.connect(device("dead", "dead"), 100);
    let sent = rig.node.poll_send(&rig.store.state, rig.connections["dead"], true);
    assert!(matches!(sent, Some(Outbound::Release(_))), "{sent:?}");
}

#[test]
fn the_largest_and_the_oldest_queues_are_listed() {
    let mut rig = rig(Overflow::Refuse, ROOMY);
    rig.offline("old");
    rig.offline("large");
    rig.durable_queue("input", "chatsync");
    for (topic, count) in [("old", 1), ("chatsync", 2), ("large", 3)] {
        rig.publish_numbers(topic, Q1, 0..count);
    }
    let count = |queue: QueueSummary<'_>| (queue.load.messages, queue.is_backend);
    assert_eq!(Vec::from_iter(rig.state().largest_queues().map(count)), [(3, false), (2, true), (1, false)]);
    assert_eq!(Vec::from_iter(rig.state().oldest_queues(2).map(count)), [(1, false), (2, true)]);
}
