//! Corrections to dead-lettering and policies.

use ciqadamq_core::PolicyValue;

use super::*;
use crate::version_5::dead_letters::{expires, key, ttl};
use crate::version_5::held_letters::{careful, held};
use crate::version_5::policies::{delete, set};

#[test]
fn queues_that_feed_each_other_through_the_mqtt_exchange_pass_a_message_on_once_each() {
    let mut rig = rig(Overflow::Refuse, CHAT);
    rig.checks_entries = false;
    for number in 0..12 {
        rig.queue(&format!("q{number}"), &[ttl(0), dead_letter_to("amq.topic")], &[("amq.topic", "phone")]);
    }
    rig.offline("phone");
    rig.publish(message("phone", Q1, "text")).unwrap();
    // The queues' deadlines stay due while many letters wait for the driver, so the state does not settle in between.
    while let Some(referral) = rig.next_referral() {
        let allowed = Resolution::Allowed(Some(Box::new(message("phone", Q1, "text"))));
        rig.node.submit_operation(Operation::Resolve(referral.ticket, Box::new(allowed))).unwrap();
        rig.step();
    }
    rig.reply().unwrap();
    rig.check();
    assert_eq!(rig.fetch("phone").len(), 13);
}

#[test]
fn a_queue_has_its_declared_length_again_after_a_policy() {
    let mut rig = rig(Overflow::Refuse, CHAT);
    let arguments = [("x-queue-type", Text("quorum")), ("x-max-length", Number(100))];
    rig.queue("work", &arguments, &[]);
    let declared = rig.state().queue("work").unwrap().settings;
    rig.operate(set("work", "max-length", PolicyValue::Number(1000))).unwrap();
    rig.operate(delete("work")).unwrap();
    assert_eq!(rig.state().queue("work").unwrap().settings, declared);
    rig.queue("work", &arguments, &[]);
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
fn a_restore_keeps_waiting_dead_letters_before_newer_ones() {
    let mut rig = rig(Overflow::Refuse, CHAT);
    rig.checks_entries = false;
    rig.queue("parked", &[], &[]);
    rig.queue("source", &[ttl(1000), dead_letter_to(""), key("parked")], &[]);
    numbers(0..130).iter().for_each(|text| _ = rig.send("", "source", text).unwrap());
    rig.now += 1000;
    rig.step();
    assert!((1..130).contains(&rig.ready("parked")));
    let mut restored = rig.restored();
    restored.checks_entries = false;
    restored.advance(1000);
    assert_eq!(restored.drain("parked"), numbers(0..130));
}

#[test]
fn an_at_least_once_letter_waits_for_a_group_that_is_full() {
    let mut rig = rig(Overflow::DropOldest, Limits { queue_messages: 10, store_messages: 100, ..ROOMY });
    rig.absent_worker("backend", "$share/g/in");
    rig.queue("source", &careful("amq.topic", key("in")), &[]);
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
