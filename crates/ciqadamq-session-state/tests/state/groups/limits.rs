//! The optional length and age of a declared group.

use ciqadamq_session_state::*;

use super::{LABEL, SHARED, expiring_rig, key};
use crate::rig::chat::device;
use crate::values::*;

fn length(messages: u64) -> impl FnOnce(&mut GroupDeclaration) {
    move |declaration| declaration.messages_max = messages.try_into().ok()
}

fn age(secs: u32) -> impl FnOnce(&mut GroupDeclaration) {
    move |declaration| declaration.age_max_secs = secs.try_into().ok()
}

#[test]
fn a_length_drops_the_oldest_messages_and_replaces_the_senders_quota() {
    let mut rig = expiring_rig();
    rig.limit_accounts(|policy| policy.input_messages = 3);
    rig.declare_group(length(5)).unwrap();
    numbers(0..20).iter().for_each(|text| _ = rig.publish_as("ann", lasting("in", text)).unwrap());
    assert_eq!(rig.discarded(LABEL, "declared_length"), 15);
    assert_eq!(rig.work_off(), numbers(15..20));
}

#[test]
fn a_shorter_length_is_applied_within_the_budget_of_each_entry() {
    let mut rig = expiring_rig();
    rig.checks_entries = false;
    rig.declare_group(|_| {}).unwrap();
    rig.send_input(0..500);
    rig.checks_entries = true;
    rig.declare_group(length(10)).unwrap();
    assert!(rig.effects_max < 2 * rig.policy.work_per_entry as usize, "{}", rig.effects_max);
    assert_eq!(rig.work_off(), numbers(490..500));
}

#[test]
fn a_length_takes_no_event_from_another_group() {
    let mut rig = expiring_rig();
    rig.declare_group(length(1)).unwrap();
    rig.absent_worker("notifier", "$share/g/$events/delivered/+");
    rig.subscriber(device("phone", "ann"), &["in"]);
    for number in 0..3 {
        rig.send_input(number..number + 1);
        rig.texts("phone");
    }
    assert_eq!(rig.resume_worker("notifier").len(), 3);
}

#[test]
fn an_age_drops_the_oldest_messages() {
    let mut rig = expiring_rig();
    rig.declare_group(age(100)).unwrap();
    rig.send_input(0..3);
    rig.advance(70_000);
    rig.send_input(3..5);
    rig.advance(30_000);
    assert_eq!(rig.discarded(LABEL, "declared_age"), 3);
    assert_eq!(rig.work_off(), numbers(3..5));
}

#[test]
fn a_new_age_counts_from_its_declaration_and_a_repeated_one_changes_nothing() {
    let mut rig = expiring_rig();
    rig.declare_group(age(100)).unwrap();
    rig.send_input(0..3);
    rig.advance(90_000);
    rig.declare_group(age(1000)).unwrap();
    rig.advance(900_000);
    rig.declare_group(age(1000)).unwrap();
    assert_eq!(rig.waiting(), Some(3));
    rig.advance(100_000);
    assert_eq!(rig.waiting(), Some(0));

    rig.send_input(0..3);
    rig.declare_group(age(10)).unwrap();
    rig.advance(10_000);
    assert_eq!((rig.waiting(), rig.discarded(LABEL, "declared_age")), (Some(0), 6));
}

#[test]
fn a_group_that_is_not_durable_keeps_the_brokers_expiry_and_can_be_abandoned() {
    let mut rig = expiring_rig();
    rig.declare_group(|declaration| declaration.is_durable = false).unwrap();
    rig.send_input(0..3);
    rig.advance(HOUR);
    assert_eq!((rig.waiting(), rig.discarded(LABEL, "expired")), (Some(0), 3));
    let id = rig.state().share(&key(SHARED)).unwrap();
    assert_eq!(rig.state().service(id, rig.now), Some(Service::Abandoned));
}
