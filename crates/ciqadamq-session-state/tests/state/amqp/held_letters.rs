//! Queues with `at-least-once`.

use ciqadamq_core::QueueArgument::Number;
use ciqadamq_core::QueueRequest;
use ciqadamq_session_state::*;

use crate::rig::amqp::{REJECTING, careful, expires, held, routing_key};
use crate::rig::chat::{CHAT, ROOMY, rig};
use crate::values::*;

#[test]
fn letters_wait_for_a_route_through_the_queues_expiry_and_a_restore() {
    let mut rig = rig(Overflow::Refuse, CHAT);
    rig.checks_entries = false;
    rig.queue("source", &careful("amq.fanout", expires(2000)), &[]);
    numbers(0..300).iter().for_each(|text| _ = rig.send("", "source", text).unwrap());
    rig.advance(5000);
    rig.check();
    for mut rig in [rig.restored(), rig] {
        assert_eq!((held(&rig), rig.state().backend_load().messages), (300, 300));
        rig.queue("target", &[], &[("amq.fanout", "")]);
        rig.advance(2000);
        rig.advance(2000);
        assert_eq!((rig.ready("target"), rig.state().queue("source")), (300, None));
    }
}

#[test]
fn a_full_target_stops_the_publisher_and_causes_no_duplicate() {
    let mut rig = rig(Overflow::Refuse, CHAT);
    rig.queue("source", &careful("amq.fanout", ("x-max-length", Number(2))), &[]);
    rig.queue("narrow", &[REJECTING, ("x-max-length", Number(1))], &[("amq.fanout", "")]);
    rig.queue("wide", &[], &[("amq.fanout", "")]);
    rig.users_queue("eve", "closed", &[REJECTING, ("x-max-length", Number(0))], &[("amq.fanout", "")]);
    numbers(0..3).iter().for_each(|text| _ = rig.send("", "source", text).unwrap());
    assert_eq!(rig.send("", "source", "refused"), Err(Refusal::StoreFull));
    for text in numbers(0..3) {
        assert_eq!(rig.drain("narrow"), [text]);
        rig.advance(1000);
    }
    assert_eq!(rig.drain("wide"), numbers(0..3));
}

#[test]
fn a_users_letters_count_in_its_account_until_a_purge() {
    let mut rig = rig(Overflow::Refuse, CHAT);
    rig.limit_accounts(|policy| policy.account_bytes = 5000);
    rig.users_queue("eve", "source", &careful("missing", expires(9000)), &[]);
    let taken = (0..20).filter(|_| rig.send("", "source", "job").is_ok()).count() as u64;
    assert!((1..20).contains(&taken) && held(&rig) == taken, "{taken}");
    rig.ask("source", QueueRequest::Purge).unwrap();
    assert_eq!((rig.discarded("source", "purged"), rig.state().usage().messages), (taken, 0));
}

#[test]
fn letters_without_a_route_stop_at_the_backends_share() {
    let mut rig = rig(Overflow::DropOldest, Limits { store_messages: 100, ..CHAT });
    rig.queue("source", &careful("missing", expires(9000)), &[]);
    let taken = (0..100).filter(|_| rig.send("", "source", "job").is_ok()).count() as u64;
    assert_eq!((held(&rig), rig.last_refusal()), (taken, Some(("source", "backend_full"))));
}

#[test]
fn a_purge_takes_the_held_letters_that_are_being_retried() {
    let mut rig = rig(Overflow::Refuse, CHAT);
    rig.checks_entries = false;
    rig.queue("source", &careful("amq.fanout", expires(900_000)), &[]);
    numbers(0..400).iter().for_each(|text| _ = rig.send("", "source", text).unwrap());
    rig.queue("target", &[], &[("amq.fanout", "")]);
    rig.now += 2000;
    rig.step();
    rig.ask("source", QueueRequest::Purge).unwrap();
    rig.advance(5000);
    rig.check();
    let purged = rig.discarded("source", "purged");
    assert!(purged > 0 && rig.ready("target") < 400, "{purged}");
    assert_eq!((held(&rig), rig.ready("target") + purged), (0, 400));
}

#[test]
fn an_at_least_once_letter_waits_for_a_group_that_is_full() {
    let mut rig = rig(Overflow::DropOldest, Limits { queue_messages: 10, store_messages: 100, ..ROOMY });
    rig.absent_worker("backend", "$share/g/in");
    rig.queue("source", &careful("amq.topic", routing_key("in")), &[]);
    rig.send("", "source", "job").unwrap();
    while rig.publish(message("in", Q1, "input")).is_ok() {}
    let allowed = || Resolution::Allowed(Some(Box::new(message("in", Q1, "job"))));
    rig.resolve(allowed());
    assert_eq!(held(&rig), 1);
    rig.resume_worker("backend");
    rig.advance(1000);
    rig.resolve(allowed());
    assert_eq!((held(&rig), rig.texts("backend")), (0, vec!["job".to_owned()]));
}
