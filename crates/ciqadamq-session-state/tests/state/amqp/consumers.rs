//! The turns and priorities of consumers, and the settings of queues that version 4 treats as RabbitMQ does.

use ciqadamq_core::QueueArgument::{Number, Text};
use ciqadamq_core::{ConsumerRank, QueueError, QueueRequest, QueueSettings};
use ciqadamq_session_state::*;

use crate::rig::Rig;
use crate::rig::amqp::roomy;
use crate::values::*;

/// A connection with this many consumers of `q`, and this credit.
fn consume(rig: &mut Rig, name: &str, consumers: u32, limit: u64, priority: Option<i64>) -> ConnectionId {
    rig.connect(clean(name), 1);
    let id = rig.connections[name];
    for _ in 0..consumers {
        rig.ask_as(id, "q", QueueRequest::Consume { is_exclusive: false }).unwrap();
    }
    let queue = ShareId(rig.state().queue("q").unwrap().id);
    if let Some(priority) = priority {
        rig.node.set_rank(&rig.store.state, id, queue, ConsumerRank { priority, consumers });
    }
    rig.node.set_credit(&rig.store.state, id, queue, limit);
    rig.settle();
    id
}

/// Sends this many messages, and counts those of each connection.
fn deal<const N: usize>(rig: &mut Rig, messages: usize, ids: [ConnectionId; N]) -> [usize; N] {
    (0..messages).for_each(|_| assert_eq!(rig.send("", "q", "m"), Ok(1)));
    ids.map(|id| std::iter::from_fn(|| rig.node.poll_assigned(&rig.store.state, id)).count())
}

#[test]
fn a_connection_gets_a_message_for_each_of_its_consumers() {
    let mut rig = roomy();
    rig.queue("q", &[], &[]);
    let ids = [consume(&mut rig, "three", 3, 100, None), consume(&mut rig, "one", 1, 100, None)];
    assert_eq!(deal(&mut rig, 12, ids), [9, 3]);
}

#[test]
fn a_lower_priority_gets_only_what_the_higher_has_no_room_for() {
    let mut rig = roomy();
    rig.queue("q", &[], &[]);
    let ids = [("low", 100, Some(-1)), ("plain", 2, None), ("high", 4, Some(10))]
        .map(|(name, limit, priority)| consume(&mut rig, name, 1, limit, priority));
    assert_eq!(deal(&mut rig, 4, ids), [0, 0, 4]);
    assert_eq!(deal(&mut rig, 3, ids), [1, 2, 0]);
}

#[test]
fn a_passive_declaration_postpones_the_expiry_of_a_queue() {
    let mut rig = roomy();
    rig.queue("q", &[("x-expires", Number(2000))], &[]);
    for _ in 0..8 {
        rig.advance(500);
        assert_eq!(rig.ask("q", QueueRequest::Inspect), Ok(0));
    }
    rig.advance(2000);
    assert_eq!(rig.state().queue("q"), None);
}

#[test]
fn an_exclusive_queue_may_change_its_durability_but_no_queue_its_exclusiveness() {
    let mut rig = roomy();
    let declare = |is_exclusive, is_durable| {
        let settings = QueueSettings { is_exclusive, is_durable, ..QueueSettings::default() };
        QueueRequest::Declare(settings)
    };
    for is_exclusive in [true, false] {
        let name = is_exclusive.to_string();
        rig.ask(&name, declare(is_exclusive, false)).unwrap();
        assert_eq!(rig.ask(&name, declare(is_exclusive, true)).is_ok(), is_exclusive);
        assert_eq!(rig.ask(&name, declare(!is_exclusive, true)), Err(QueueError::Locked));
    }
}

#[test]
fn the_size_limit_counts_bodies() {
    let mut rig = roomy();
    let limit = ("x-max-length-bytes", Number(100));
    rig.queue("dropping", &[limit], &[]);
    rig.queue("refusing", &[limit, ("x-overflow", Text("reject-publish"))], &[]);
    for number in 0..12 {
        rig.send("", "dropping", "0123456789").unwrap();
        assert_eq!(rig.send("", "refusing", "0123456789").is_ok(), number < 10);
    }
    for rig in [rig.restored(), rig] {
        assert_eq!([rig.ready("dropping"), rig.ready("refusing")], [10, 10]);
    }
}
