//! Named queues.

use ciqadamq_core::{
    Address, ExchangeName, QueueArgument, QueueError, QueueRequest, QueueSettings, Routing, Settlement,
};
use ciqadamq_session_state::*;

use crate::rig::{Rig, policy};
use crate::values::*;

const CONSUME: QueueRequest = QueueRequest::Consume { is_exclusive: false };

/// A position, the content, and the number of earlier deliveries.
type Taken = (u64, String, u32);

fn settings(arguments: &[(&str, i64)]) -> QueueSettings {
    let mut settings = QueueSettings::default();
    arguments.iter().for_each(|(name, value)| settings.set_argument(name, QueueArgument::Number(*value)).unwrap());
    settings
}

/// The connections `a` and `b`, and a queue `q` that is bound to `t.#`.
fn with_queue(settings: QueueSettings) -> Rig {
    let mut rig = Rig::new(policy(256, 100), LIMITS);
    rig.connect(clean("a"), 1);
    rig.connect(clean("b"), 1);
    ask(&mut rig, "a", QueueRequest::Declare(settings)).unwrap();
    ask(&mut rig, "a", QueueRequest::Bind("t.#".into())).unwrap();
    rig
}

fn ask(rig: &mut Rig, client: &str, request: QueueRequest) -> Result<u64, QueueError> {
    rig.node.request_queue(rig.connections[client], "q", request.clone()).unwrap();
    let outcome = rig.reply();
    queue_result(&request, rig.state().queue("q").map(|queue| queue.settings).as_ref(), outcome)
}

/// Raises the credit to `limit`, and takes what has been assigned.
fn take(rig: &mut Rig, client: &str, limit: u64) -> Vec<Taken> {
    let id = rig.connections[client];
    let queue = ShareId(rig.state().queue("q").unwrap().id);
    rig.node.set_credit(&rig.store.state, id, queue, limit);
    rig.settle();
    let assigned = std::iter::from_fn(|| rig.node.poll_assigned(&rig.store.state, id));
    assigned
        .map(|(position, _, sent)| (position, rig.store.payloads[&sent.payload].clone(), sent.deliveries()))
        .collect()
}

fn seen(taken: &[Taken]) -> Vec<(&str, u32)> {
    taken.iter().map(|(_, text, deliveries)| (text.as_str(), *deliveries)).collect()
}

fn settle(rig: &mut Rig, client: &str, taken: &Taken, settlement: Settlement) {
    rig.node.settle(rig.connections[client], &[taken.0], settlement);
    rig.settle();
}

fn counts(rig: &Rig) -> Option<(u64, u64, u32)> {
    rig.state().queue("q").map(|queue| (queue.ready, queue.unacknowledged, queue.consumers))
}

#[test]
fn messages_return_to_their_places_and_count_their_deliveries() {
    let mut rig = with_queue(settings(&[]));
    rig.publish_numbers("t/x", Q0, 0..5);
    ask(&mut rig, "a", CONSUME).unwrap();
    let first = take(&mut rig, "a", 4);
    assert_eq!(counts(&rig), Some((1, 4, 1)));
    settle(&mut rig, "a", &first[2], Settlement::Unsent);
    settle(&mut rig, "a", &first[1], Settlement::Remove);
    settle(&mut rig, "a", &first[0], Settlement::Requeue);
    rig.crash();
    rig.connect(clean("b"), 1);
    assert_eq!(counts(&rig), Some((4, 0, 0)));
    for mut rig in [rig.restored(), rig] {
        rig.connect(clean("c"), 1);
        rig.publish_numbers("t", Q1, 5..6);
        ask(&mut rig, "c", CONSUME).unwrap();
        let all = take(&mut rig, "c", 10);
        assert_eq!(seen(&all), [("0", 1), ("2", 0), ("3", 1), ("4", 0), ("5", 0)]);
        all.iter().for_each(|taken| settle(&mut rig, "c", taken, Settlement::Remove));
        assert_eq!(rig.state().usage(), Usage::default());
    }
}

#[test]
fn connections_take_turns_within_their_credit() {
    let mut rig = with_queue(settings(&[]));
    for (client, limit) in [("a", 1), ("b", 3)] {
        ask(&mut rig, client, CONSUME).unwrap();
        assert_eq!(take(&mut rig, client, limit), []);
    }
    rig.publish_numbers("t", Q1, 0..5);
    assert_eq!(seen(&take(&mut rig, "a", 1)), [("0", 0)]);
    assert_eq!(seen(&take(&mut rig, "b", 3)), [("1", 0), ("2", 0), ("3", 0)]);
    ask(&mut rig, "a", QueueRequest::Get).unwrap();
    assert_eq!(seen(&take(&mut rig, "a", 1)), [("4", 0)]);
}

#[test]
fn only_the_queues_own_limits_apply() {
    let mut unlimited = with_queue(settings(&[]));
    let mut capped = unlimited.policy.clone();
    capped.message_expiry_secs = 60;
    unlimited.commit(vec![Change::Configure(Box::new(capped))]);
    unlimited.limits.queue_messages = 1;
    for expiry_secs in [59, 60, 60] {
        unlimited.publish(Message { expiry_secs, ..message("t", Q1, "m") }).unwrap();
    }
    unlimited.advance(3_600_000);
    assert_eq!(counts(&unlimited), Some((2, 0, 0)));

    let mut limited = with_queue(settings(&[("x-max-length", 2), ("x-message-ttl", 500), ("x-expires", 2000)]));
    limited.publish_numbers("t", Q1, 0..3);
    assert_eq!((counts(&limited), limited.overflows), (Some((2, 0, 0)), 1));
    limited.advance(500);
    assert_eq!(counts(&limited), Some((0, 0, 0)));
    limited.advance(1500);
    assert_eq!(counts(&limited), None);
}

#[test]
fn a_queue_that_rejects_refuses_the_whole_message() {
    let mut rejecting = settings(&[("x-max-length", 1)]);
    rejecting.rejects_publish = true;
    let mut rig = with_queue(rejecting);
    rig.subscriber(persistent("phone"), &["t"]);
    assert_eq!(rig.publish(message("t", Q1, "taken")), Ok(Reply::Published(2)));
    assert_eq!(rig.publish(message("t", Q1, "refused")), Err(Refusal::StoreFull));
    assert_eq!(rig.publish(message("t", Q0, "dropped by the queue")), Ok(Reply::Published(2)));
    assert_eq!(rig.texts("phone"), ["taken", "dropped by the queue"]);
    assert_eq!((counts(&rig), rig.overflows), (Some((1, 0, 0)), 1));
}

#[test]
fn exclusive_and_auto_delete_queues_end_with_their_users() {
    let mut exclusive = settings(&[]);
    exclusive.is_exclusive = true;
    let mut rig = with_queue(exclusive);
    rig.publish_numbers("t", Q1, 0..2);
    assert_eq!(ask(&mut rig, "b", CONSUME), Err(QueueError::Locked));
    assert_eq!(ask(&mut rig, "a", QueueRequest::Declare(settings(&[]))), Err(QueueError::Differs("exclusive")));
    rig.disconnect("a");
    assert_eq!(ask(&mut rig, "b", QueueRequest::Inspect), Err(QueueError::NotFound));
    assert_eq!(rig.state().usage(), Usage::default());

    let mut auto_delete = settings(&[]);
    auto_delete.is_auto_delete = true;
    let mut rig = with_queue(auto_delete);
    rig.publish_numbers("t", Q1, 0..2);
    ask(&mut rig, "a", CONSUME).unwrap();
    ask(&mut rig, "b", CONSUME).unwrap();
    let held = take(&mut rig, "b", 1);
    rig.disconnect("a");
    assert_eq!(counts(&rig), Some((1, 1, 1)));
    ask(&mut rig, "b", QueueRequest::Cancel).unwrap();
    assert_eq!(counts(&rig), None);
    settle(&mut rig, "b", &held[0], Settlement::Requeue);
    assert_eq!(rig.state().usage(), Usage::default());
}

#[test]
fn the_format_of_queues_does_not_change() {
    let mut rig = with_queue(settings(&[("x-message-ttl", 1000), ("x-max-length", 9), ("x-delivery-limit", 3)]));
    let routing = Routing { address: Address::new(ExchangeName::Default, "q"), may_enter_mqtt: false, body_bytes: 1 };
    rig.node.publish(3, rig.connections["b"], from_amqp(message("t", Q1, "m"), routing, Some(500), 0)).unwrap();
    assert_eq!(rig.reply(), Ok(Reply::Published(1)));
    ask(&mut rig, "a", CONSUME).unwrap();
    let taken = take(&mut rig, "a", 1);
    settle(&mut rig, "a", &taken[0], Settlement::Requeue);
    let snapshot = rig.state().encode(GROUP).unwrap();
    assert_eq!(
        [&rig.log, &rig.restored().log, &snapshot].map(|bytes| crc32fast::hash(bytes)),
        [2005124639, 1419418277, 1183399466]
    );
}
