//! Queues with priorities.

use std::cmp::Reverse;

use ciqadamq_core::{Address, ExchangeName, QueueArgument, Routing};
use ciqadamq_session_state::*;

use crate::rig::Rig;
use crate::rig::amqp::dead_letter_to;
use crate::rig::chat::{CHAT, rig};
use crate::values::*;

const RANKED: (&str, QueueArgument<'_>) = ("x-max-priority", QueueArgument::Number(3));

fn send(rig: &mut Rig, queue: &str, text: &str, priority: u8) -> Result<Reply, Refusal> {
    let id = rig.user("ann");
    let routing = Routing { address: Address::new(ExchangeName::Default, queue), may_enter_mqtt: false, body_bytes: 1 };
    rig.node.publish(rig.version, id, from_amqp(sized("unused", text, 100), routing, None, priority)).unwrap();
    rig.reply()
}

#[test]
fn messages_and_dead_letters_keep_their_order_through_a_crash_and_a_restore() {
    let mut rig = rig(Overflow::Refuse, CHAT);
    rig.checks_entries = false;
    rig.queue("work", &[RANKED], &[("amq.fanout", "")]);
    rig.queue("relay", &[("x-max-length", QueueArgument::Number(0)), dead_letter_to("amq.fanout")], &[]);
    let priority = |text: &str| text.parse::<u8>().unwrap() % 5;
    let mut texts = numbers(0..200);
    for (text, queue) in texts.iter().zip(["relay", "work", "work"].iter().cycle()) {
        send(&mut rig, queue, text, priority(text)).unwrap();
        if text.ends_with('7') {
            rig.get("work").unwrap();
        }
    }
    rig.crash();
    rig.settle();
    rig.check();
    texts.sort_by_key(|text| Reverse(priority(text).min(3)));
    assert_eq!(rig.restored().drain("work"), texts);
    assert_eq!(rig.drain("work"), texts);
}

#[test]
fn a_message_that_was_overtaken_still_counts_against_its_sender() {
    let mut rig = rig(Overflow::Refuse, CHAT);
    rig.limit_accounts(|policy| policy.input_messages = 3);
    rig.queue("work", &[RANKED], &[]);
    (1..=3).for_each(|priority| _ = send(&mut rig, "work", "job", priority).unwrap());
    assert_eq!(send(&mut rig, "work", "job", 3), Err(Refusal::StoreFull));
    rig.get("work").unwrap();
    send(&mut rig, "work", "job", 3).unwrap();
    assert_eq!(send(&mut rig, "work", "job", 3), Err(Refusal::StoreFull));
}
