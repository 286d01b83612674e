//! The policies of queues and exchanges. The tests that RabbitMQ shares cover their precedence.

use ciqadamq_core::QueueArgument::{self, Number, Text};
use ciqadamq_core::{
    Address, ExchangeKind, ExchangeName, ExchangeRequest, POLICIES_MAX, PolicyName, PolicyScope, PolicyValue,
    QueuePolicy,
};
use ciqadamq_session_state::*;

use crate::rig::amqp::{careful, dead_letter_to, held, routing_key};
use crate::rig::chat::{CHAT, rig};
use crate::values::*;

/// Sets a policy with one key. The policy's name is also its pattern.
fn set(name: &str, key: &str, value: PolicyValue) -> Operation {
    let definition = [(key.into(), value)].into();
    let policy = QueuePolicy { pattern: name.into(), scope: PolicyScope::All, priority: 0, definition };
    Operation::SetPolicy(PolicyName { is_operator: false, name: name.into() }, Some(Box::new(policy)))
}

fn delete(name: &str) -> Operation {
    Operation::SetPolicy(PolicyName { is_operator: false, name: name.into() }, None)
}

fn fanout() -> PolicyValue {
    PolicyValue::Exchange(ExchangeName::new("amq.fanout"))
}

#[test]
fn a_policy_reaches_many_queues_and_shortens_a_long_one_over_several_entries() {
    let mut rig = rig(Overflow::Refuse, CHAT);
    rig.checks_entries = false;
    rig.queue("spilled", &[], &[]);
    (0..250).for_each(|number| rig.queue(&format!("q{number}"), &[dead_letter_to(""), routing_key("spilled")], &[]));
    numbers(0..350).iter().for_each(|text| _ = rig.send("", "q0", text).unwrap());
    rig.checks_entries = true;
    rig.node.submit_operation(set("^q", "max-length", PolicyValue::Number(2))).unwrap();
    rig.step();
    assert!(rig.ready("q0") >= 250 && rig.state().is_applying_policies());
    rig.settle();
    assert_eq!((rig.drain("q0"), rig.ready("spilled")), (numbers(348..350), 348));
    assert_eq!(rig.state().queue("q99").unwrap().policies.policy, Some("^q".into()));
}

#[test]
fn a_restored_policy_applies_until_it_is_deleted() {
    let mut rig = rig(Overflow::Refuse, CHAT);
    rig.queue("work", &[], &[("amq.fanout", "")]);
    rig.exchange("picky", ExchangeKind::Direct);
    rig.operate(set("work", "expires", PolicyValue::Number(1000))).unwrap();
    rig.operate(set("picky", "alternate-exchange", fanout())).unwrap();
    let mut restored = rig.restored();
    rig.advance(1000);
    assert_eq!(rig.state().queue("work"), None);

    assert_eq!(restored.operate(delete("work")), Ok(Reply::Existed(true)));
    restored.advance(1000);
    assert_eq!(restored.send("picky", "key", "job"), Ok(1));
    restored.change_exchange("picky", ExchangeRequest::Delete { if_unused: false }).unwrap();
    assert_eq!(restored.send("picky", "key", "job"), Ok(0));
}

#[test]
fn the_driver_finds_the_address_of_a_message_that_is_older_than_the_policy() {
    let mut rig = rig(Overflow::Refuse, CHAT);
    rig.queue("work", &[], &[("amq.topic", "jobs")]);
    rig.queue("dead", &[], &[("amq.fanout", "")]);
    rig.publish_numbers("jobs", Q1, 0..1);
    rig.operate(set("work", "dead-letter-exchange", fanout())).unwrap();
    rig.reject_next("work");
    let mut rig = rig.restored();
    assert_eq!(rig.next_referral().unwrap().key, None);
    rig.resolve(Resolution::Origin(Address::new(ExchangeName::Mqtt, "jobs"), 0));
    let provenance = rig.get("dead").unwrap().1.provenance();
    assert!(provenance.is_relayed);
    assert_eq!(provenance.readdressed, Some((ExchangeName::new("amq.fanout"), "jobs".into())));
}

#[test]
fn a_policy_corrects_the_target_of_held_letters() {
    let mut rig = rig(Overflow::Refuse, CHAT);
    rig.queue("source", &careful("amq.direct", ("x-max-length", QueueArgument::Number(9))), &[]);
    rig.queue("dead", &[], &[("amq.direct", "right")]);
    rig.send("", "source", "job").unwrap();
    rig.operate(set("source", "dead-letter-routing-key", PolicyValue::Text("right".into()))).unwrap();
    rig.advance(1000);
    assert_eq!((held(&rig), rig.ready("dead")), (0, 1));
}

#[test]
fn at_the_limit_a_policy_can_only_be_replaced() {
    let mut rig = rig(Overflow::Refuse, CHAT);
    rig.checks_entries = false;
    let mut store = |number: usize| {
        let mut operation = set(&number.to_string(), "max-length", PolicyValue::Number(1));
        if let Operation::SetPolicy(name, _) = &mut operation {
            name.is_operator = true;
        }
        rig.operate(operation)
    };
    (0..POLICIES_MAX).for_each(|number| _ = store(number).unwrap());
    assert_eq!([store(POLICIES_MAX), store(0)], [Err(Refusal::TooManyPolicies), Ok(Reply::Existed(true))]);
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
