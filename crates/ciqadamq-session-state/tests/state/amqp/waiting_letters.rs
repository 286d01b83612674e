//! Dead letters wait for the work budget, and delays lose nothing.

use ciqadamq_core::{DeathReason, ExchangeKind};
use ciqadamq_session_state::*;

use crate::rig::Rig;
use crate::rig::amqp::{dead_letter_to, expires, routing_key, ttl};
use crate::rig::chat::{CHAT, rig};
use crate::values::*;

/// Takes the messages of a queue, and rejects them all in one entry.
fn reject_all(rig: &mut Rig, queue: &str) {
    let positions: Vec<_> = std::iter::from_fn(|| rig.get(queue)).map(|(position, _)| position).collect();
    let id = rig.amqp();
    rig.node.give_up(&rig.store.state, id, &positions, DeathReason::Rejected);
    rig.step();
}

/// A user's queue whose dead letters go to 50 further queues, and which has just given up 200 messages.
fn wide_rejection() -> Rig {
    let mut rig = rig(Overflow::Refuse, CHAT);
    rig.checks_entries = false;
    rig.users_exchange("eve", "wide", ExchangeKind::Fanout);
    (0..50).for_each(|number| rig.users_queue("eve", &format!("q{number}"), &[], &[("wide", "")]));
    rig.users_queue("eve", "source", &[dead_letter_to("wide")], &[]);
    numbers(0..200).iter().for_each(|text| _ = rig.send("", "source", text).unwrap());
    rig.queue("work", &[dead_letter_to(""), routing_key("parked")], &[]);
    rig.queue("parked", &[], &[]);
    rig.send("", "work", "job").unwrap();
    let (position, _) = rig.get("work").unwrap();
    reject_all(&mut rig, "source");
    let id = rig.amqp();
    rig.node.give_up(&rig.store.state, id, &[position], DeathReason::Rejected);
    rig.step();
    rig
}

#[test]
fn a_wide_rejection_takes_many_entries_and_delays_no_other_queue() {
    let mut rig = wide_rejection();
    // Each entry has a budget of 100, and each letter takes 52.
    assert_eq!((rig.ready("q0"), rig.ready("parked"), rig.state().has_work()), (4, 1, true));
    rig.check();
    rig.settle();
    assert_eq!((rig.drain("q0"), rig.ready("q49")), (numbers(0..200), 200));
}

#[test]
fn a_backup_has_the_dead_letters_that_waited() {
    let rig = wide_rejection();
    assert_eq!(rig.restored().ready("q49"), 200);
}

#[test]
fn a_users_loop_of_dead_letters_ends_at_the_account_limit_and_displaces_nothing() {
    for (account_bytes, store_bytes) in [(200_000, 10 << 30), (0, 100_000)] {
        let mut rig = rig(Overflow::DropOldest, Limits { store_bytes, ..CHAT });
        rig.checks_entries = false;
        rig.limit_accounts(|policy| policy.account_bytes = account_bytes);
        rig.offline("phone");
        rig.publish_numbers("phone", Q1, 0..10);
        rig.users_exchange("eve", "loop", ExchangeKind::Fanout);
        for number in 0..12 {
            rig.users_queue("eve", &format!("q{number}"), &[ttl(0), dead_letter_to("loop")], &[("loop", "")]);
        }
        rig.send("loop", "", "circling").unwrap();
        rig.check();
        assert!(rig.discards.keys().any(|(_, cause)| *cause == "account_full"));
        assert_eq!((rig.state().usage().messages, rig.fetch("phone")), (10, numbers(0..10)));
    }
}

#[test]
fn a_users_dead_letters_count_against_its_quota_in_the_backends_queues() {
    let mut rig = rig(Overflow::Refuse, CHAT);
    rig.limit_accounts(|policy| policy.input_messages = 3);
    rig.queue("input", &[], &[]);
    rig.users_queue("eve", "relay", &[ttl(0), dead_letter_to(""), routing_key("input")], &[("amq.topic", "eve")]);
    rig.publish_numbers("eve", Q1, 0..5);
    assert_eq!((rig.ready("input"), rig.discarded("relay", "input_quota")), (3, 2));
}

#[test]
fn a_dead_letter_without_a_route_leaves_a_trace() {
    let mut rig = rig(Overflow::Refuse, CHAT);
    rig.queue("lost", &[ttl(0), dead_letter_to("missing")], &[]);
    rig.queue("circle", &[ttl(0), dead_letter_to("")], &[]);
    ["lost", "circle"].iter().for_each(|queue| _ = rig.send("", queue, "job").unwrap());
    assert_eq!((rig.discarded("lost", "unroutable"), rig.discarded("circle", "cycle")), (1, 1));
}

#[test]
fn a_job_passes_a_chain_of_up_to_62_delay_queues() {
    for (queues, arrived) in [(28, 1), (62, 1), (63, 0)] {
        let mut rig = rig(Overflow::Refuse, CHAT);
        rig.checks_entries = false;
        rig.queue("0", &[], &[]);
        for level in 1..=queues {
            rig.queue(&level.to_string(), &[ttl(1), dead_letter_to(""), routing_key(&(level - 1).to_string())], &[]);
        }
        rig.send("", &queues.to_string(), "job").unwrap();
        (0..queues).for_each(|_| rig.advance(1));
        assert_eq!((rig.ready("0"), rig.discarded("1", "cycle")), (arrived, 1 - arrived));
    }
}

#[test]
fn delayed_jobs_arrive_although_their_queue_has_expired_too() {
    for restarts in [false, true] {
        let mut rig = rig(Overflow::Refuse, CHAT);
        rig.checks_entries = false;
        rig.queue("work", &[], &[]);
        rig.queue("delay", &[ttl(1000), expires(2000), dead_letter_to(""), routing_key("work")], &[]);
        numbers(0..3000).iter().for_each(|text| _ = rig.send("", "delay", text).unwrap());
        if restarts {
            rig.crash();
        }
        rig.advance(60_000);
        assert_eq!((rig.ready("work"), rig.state().queue("delay").is_some()), (3000, restarts));
    }
}

#[test]
fn the_time_of_an_unused_queue_starts_again_with_the_cluster() {
    for expires_before_join in [false, true] {
        let mut rig = rig(Overflow::Refuse, CHAT);
        rig.queue("work", &[expires(2000)], &[]);
        rig.send("", "work", "job").unwrap();
        rig.crash();
        rig.now += 60_000;
        if expires_before_join {
            rig.commit(vec![Record::Expire(500).into()]);
        }
        rig.settle();
        rig.advance(1999);
        assert_eq!(rig.ready("work"), 1);
        rig.advance(1);
        assert_eq!((rig.state().queue("work"), rig.discarded("work", "ended")), (None, 1));
    }
}

#[test]
fn a_lifetime_of_0_never_waits_for_a_later_consumer() {
    let mut rig = rig(Overflow::Refuse, CHAT);
    rig.queue("now", &[ttl(0)], &[]);
    rig.send("", "now", "job").unwrap();
    assert_eq!((rig.get("now"), rig.discarded("now", "expired")), (None, 1));
}

#[test]
fn a_restore_keeps_waiting_dead_letters_before_newer_ones() {
    let mut rig = rig(Overflow::Refuse, CHAT);
    rig.checks_entries = false;
    rig.queue("parked", &[], &[]);
    rig.queue("source", &[ttl(1000), dead_letter_to(""), routing_key("parked")], &[]);
    numbers(0..130).iter().for_each(|text| _ = rig.send("", "source", text).unwrap());
    rig.now += 1000;
    rig.step();
    assert!((1..130).contains(&rig.ready("parked")));
    let mut restored = rig.restored();
    restored.checks_entries = false;
    restored.advance(1000);
    assert_eq!(restored.drain("parked"), numbers(0..130));
}
