//! Dead-lettering.

use ciqadamq_core::DeathReason::{self, DeliveryLimit, Expired, Overflowed, Rejected};
use ciqadamq_core::QueueArgument::{Number, Text};
use ciqadamq_core::{ExchangeKind, ExchangeName, QueueRequest, Settlement};
use ciqadamq_session_state::*;

use crate::rig::Rig;
use crate::rig::amqp::{dead_letter_to, roomy};
use crate::rig::chat::rig;
use crate::values::*;

const DEAD: &str = "amq.fanout";

/// The queue, the reason and the count of each death of a queue's next message, which stays in the queue.
fn deaths(rig: &mut Rig, queue: &str) -> Vec<(String, DeathReason, u64)> {
    let (position, delivery) = rig.get(queue).unwrap();
    rig.end_assignment(position, Settlement::Unsent);
    delivery.provenance().deaths.into_iter().map(|death| (death.queue.into(), death.reason, death.count)).collect()
}

#[test]
fn each_cause_moves_the_message_with_its_reason() {
    let mut rig = roomy();
    let limits = [("x-message-ttl", Number(500)), ("x-max-length", Number(1)), ("x-delivery-limit", Number(0))];
    rig.queue("q", &[&limits[..], &[dead_letter_to(DEAD)]].concat(), &[("amq.topic", "t.#")]);
    rig.queue("dead", &[], &[(DEAD, "")]);
    rig.send("", "q", "overflowed").unwrap();
    rig.publish(message("t/x", Q0, "rejected")).unwrap();
    rig.reject_next("q");
    rig.send("", "q", "returned").unwrap();
    rig.get("q").unwrap();
    rig.crash();
    rig.send("", "q", "expired").unwrap();
    rig.advance(500);
    assert_eq!(rig.overflows, 0);
    for mut rig in [rig.restored(), rig] {
        for (text, reason, key) in [
            ("overflowed", Overflowed, "q"),
            ("rejected", Rejected, "t.x"),
            ("returned", DeliveryLimit, "q"),
            ("expired", Expired, "q"),
        ] {
            assert_eq!(deaths(&mut rig, "dead"), [("q".into(), reason, 1)]);
            let (position, delivery) = rig.get("dead").unwrap();
            let provenance = delivery.provenance();
            assert_eq!(rig.store.text(&delivery), text);
            assert_eq!(provenance.readdressed, Some((ExchangeName::new(DEAD), key.into())));
            assert_eq!(provenance.is_relayed, text == "rejected");
            rig.end_assignment(position, Settlement::Remove);
        }
        assert_eq!(rig.state().usage(), Usage::default());
    }
}

#[test]
fn a_retry_loop_counts_its_rounds() {
    let mut rig = roomy();
    rig.retry_loop();
    rig.send("", "work", "job").unwrap();
    for round in 1..20 {
        rig.reject_next("work");
        if round == 8 {
            rig = rig.restored();
        }
        rig.advance(1000);
        assert_eq!(deaths(&mut rig, "work"), [("retry".into(), Expired, round), ("work".into(), Rejected, round)]);
    }
}

#[test]
fn a_dead_letter_keeps_its_place_behind_newer_messages() {
    let mut rig = roomy();
    rig.queue("q", &[dead_letter_to(DEAD)], &[]);
    rig.queue("dead", &[], &[(DEAD, "")]);
    rig.send("", "q", "oldest").unwrap();
    rig.send("", "dead", "first").unwrap();
    rig.reject_next("q");
    rig.send("", "dead", "last").unwrap();
    for mut rig in [rig.restored(), rig] {
        for (position, _) in [(); 3].map(|()| rig.get("dead").unwrap()) {
            rig.end_assignment(position, Settlement::Requeue);
        }
        assert_eq!(rig.drain("dead"), ["first", "oldest", "last"]);
    }
}

#[test]
fn a_cycle_without_a_rejection_ends() {
    let mut rig = roomy();
    for (queue, next) in [("a", "b"), ("b", "a")] {
        let key = ("x-dead-letter-routing-key", Text(next));
        rig.queue(queue, &[dead_letter_to(""), key, ("x-message-ttl", Number(10))], &[]);
    }
    rig.send("", "a", "m").unwrap();
    rig.advance(10);
    assert_eq!(rig.ready("b"), 1);
    rig.advance(10);
    assert_eq!(rig.state().usage(), Usage::default());
}

#[test]
fn queues_that_overflow_into_each_other_do_limited_work() {
    let mut rig = roomy();
    rig.checks_entries = false;
    for number in 0..20 {
        rig.queue(&number.to_string(), &[dead_letter_to(DEAD), ("x-max-length", Number(0))], &[(DEAD, "")]);
    }
    assert_eq!(rig.send(DEAD, "", "m"), Ok(20));
    rig.check();
    assert!(rig.effects_max < 1000, "{} effects", rig.effects_max);
    assert_eq!(rig.state().usage(), Usage::default());
}

#[test]
fn the_history_keeps_the_first_death_and_the_latest_ones() {
    let mut rig = roomy();
    for number in 0..=70 {
        let next = (number + 1).to_string();
        rig.queue(&number.to_string(), &[dead_letter_to(""), ("x-dead-letter-routing-key", Text(&next))], &[]);
    }
    rig.send("", "0", "m").unwrap();
    (0..70).for_each(|number| rig.reject_next(&number.to_string()));
    let queues: Vec<_> = deaths(&mut rig, "70").into_iter().map(|(queue, ..)| queue).collect();
    assert_eq!(queues, (7..70).rev().chain([0]).map(|number| number.to_string()).collect::<Vec<_>>());
}

#[test]
fn under_version_4_a_dead_letter_does_not_enter_the_mqtt_exchange() {
    let mut rig = Rig::with_version(4, Policy::default(), LIMITS);
    rig.exchange("x", ExchangeKind::Fanout);
    rig.link("x", "amq.topic", "");
    rig.queue("q", &[dead_letter_to("x")], &[]);
    rig.queue("behind", &[], &[("amq.topic", "#")]);
    rig.queue("beside", &[], &[("x", "")]);
    rig.subscriber(persistent("phone"), &["#"]);
    rig.send("", "q", "m").unwrap();
    rig.reject_next("q");
    assert_eq!((rig.ready("behind"), rig.ready("beside"), rig.texts("phone").len()), (0, 1, 0));
}

#[test]
fn a_full_store_still_moves_a_message() {
    let limits = Limits { store_messages: 10, store_bytes: 100_000, ..LIMITS };
    let mut rig = rig(Overflow::Refuse, limits);
    rig.queue("q", &[dead_letter_to(DEAD), ("x-message-ttl", Number(10))], &[]);
    rig.queue("dead", &[], &[(DEAD, "")]);
    let stored = (0..100).take_while(|_| rig.send("", "q", "m").is_ok()).count() as u64;
    rig.advance(10);
    assert!((1..100).contains(&stored));
    assert_eq!((rig.ready("q"), rig.ready("dead")), (0, stored));
}

#[test]
fn a_consumer_does_not_make_an_expired_message_miss_its_exchange() {
    let mut rig = roomy();
    rig.queue("q", &[dead_letter_to(DEAD), ("x-message-ttl", Number(10))], &[]);
    rig.queue("dead", &[], &[(DEAD, "")]);
    rig.ask("q", QueueRequest::Consume { is_exclusive: false }).unwrap();
    rig.send("", "q", "m").unwrap();
    // The credit and the deadline meet in one entry.
    rig.now += 10;
    let (id, queue) = (rig.amqp(), ShareId(rig.state().queue("q").unwrap().id));
    rig.node.set_credit(&rig.store.state, id, queue, 10);
    rig.settle();
    assert_eq!(rig.drain("dead"), ["m"]);
}

#[test]
fn a_queue_with_a_standing_backlog_leaves_no_deadline_due() {
    let mut rig = roomy();
    rig.queue("q", &[("x-message-ttl", Number(10_000))], &[]);
    rig.send("", "q", "consumed").unwrap();
    assert_eq!(rig.drain("q"), ["consumed"]);
    for text in ["expired", "waiting"] {
        rig.send("", "q", text).unwrap();
        rig.advance(6000);
    }
    assert!(rig.state().next_deadline().is_some_and(|deadline| deadline > rig.now));
    assert_eq!(rig.drain("q"), ["waiting"]);
}

#[test]
fn a_message_that_expires_during_a_restore_finds_its_queue() {
    let mut rig = roomy();
    rig.queue("q", &[dead_letter_to(DEAD), ("x-message-ttl", Number(10))], &[]);
    rig.queue("dead", &[], &[(DEAD, "")]);
    rig.send("", "q", "m").unwrap();
    rig.now += 10;
    assert_eq!(rig.restored().drain("dead"), ["m"]);
}

#[test]
fn a_purge_and_a_missing_exchange_discard() {
    let mut rig = roomy();
    rig.queue("purged", &[dead_letter_to(DEAD)], &[]);
    rig.queue("lost", &[dead_letter_to("missing")], &[]);
    rig.queue("dead", &[], &[(DEAD, "")]);
    for queue in ["purged", "lost"] {
        rig.send("", queue, "m").unwrap();
    }
    rig.ask("purged", QueueRequest::Purge).unwrap();
    rig.reject_next("lost");
    assert_eq!(rig.state().usage(), Usage::default());
}
