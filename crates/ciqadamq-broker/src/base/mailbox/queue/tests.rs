#![allow(clippy::unwrap_used)]

use ciqadamq_protocol::QoS::{AtLeastOnce, AtMostOnce};

use super::*;

const OPEN: Window = Window { quota: 1, bytes_max: usize::MAX, keeps_sent: true };

/// The expiry time doubles as the message's number.
fn message(number: Millis, qos: QoS) -> Delivery {
    Delivery {
        message: crate::base::message::Message::placeholder().into(),
        size: 10,
        expires_at: number,
        qos,
        retain: false,
        subscription_ids: None,
        follows: 0,
        is_shared: false,
    }
}

fn is_fanout(topic: &str) -> bool {
    topic == "fanout"
}

fn broadcast(number: Millis) -> Delivery {
    let mut published = crate::base::message::Message::placeholder();
    published.publish.topic = "fanout".into();
    Delivery { message: published.into(), ..message(number, AtLeastOnce) }
}

fn queue_of(count: Millis, qos: QoS) -> Queue {
    let mut queue = Queue::default();
    (0..count).for_each(|number| queue.append(message(number, qos)));
    queue
}

fn cursor(filter: &str) -> Cursor {
    Cursor::new(rmqtt::types::Subscribe::from_v3(&filter.into(), AtLeastOnce, false, false).unwrap(), 0)
}

fn pop_all(queue: &mut Queue) -> Vec<Millis> {
    numbers(std::iter::from_fn(|| queue.pop(OPEN)).map(|next| next.delivery).collect())
}

fn numbers(deliveries: Vec<Delivery>) -> Vec<Millis> {
    deliveries.iter().map(|delivery| delivery.expires_at).collect()
}

#[test]
fn a_queue_is_full_only_at_both_limits() {
    for (messages, bytes, kept) in [(3, 0, 3), (3, 50, 5), (8, 50, 8)] {
        let mut queue = Queue::default();
        let dropped =
            (0..10).flat_map(|n| queue.push(message(n, AtLeastOnce), Limit { messages, bytes }, is_fanout)).collect();
        assert_eq!(numbers(dropped), Vec::from_iter(0..10 - kept));
        assert_eq!(numbers(queue.drain()), Vec::from_iter(10 - kept..10));
    }
}

#[test]
fn a_full_queue_refuses_qos_0() {
    let mut queue = queue_of(2, AtLeastOnce);
    assert_eq!(numbers(queue.push(message(2, AtMostOnce), Limit { messages: 2, bytes: 0 }, is_fanout)), [2]);
    assert_eq!(numbers(queue.drain()), [0, 1]);
}

#[test]
fn a_backlog_over_the_limit_keeps_its_size() {
    let (mut queue, offline) = (queue_of(10, AtLeastOnce), Limit { messages: 2, bytes: 0 });
    assert_eq!(numbers(queue.push(message(10, AtLeastOnce), offline, is_fanout)), [0]);
    assert_eq!(numbers(queue.push(Delivery { size: 30, ..message(11, AtLeastOnce) }, offline, is_fanout)), [1, 2, 3]);
}

#[test]
fn overflow_and_expiry_spare_messages_in_flight() {
    let mut queue = queue_of(3, AtLeastOnce);
    queue.pop(OPEN).unwrap();
    assert_eq!(numbers(queue.push(message(3, AtLeastOnce), Limit { messages: 2, bytes: 0 }, is_fanout)), [1]);
    assert_eq!(numbers(queue.expire(2)), [2]);
    assert_eq!(numbers(queue.drain()), [0, 3]);
    assert_eq!((queue.waiting_bytes, queue.in_flight_bytes), (0, 0));
}

#[test]
fn inserted_messages_precede_those_that_arrived_since_the_mark() {
    let mut queue = queue_of(1, AtLeastOnce);
    let mut mark = queue.mark();
    queue.append(message(3, AtLeastOnce));
    queue.insert(&mut mark, vec![message(1, AtLeastOnce)]);
    queue.insert(&mut mark, vec![message(2, AtLeastOnce)]);
    assert_eq!(numbers(queue.drain()), [0, 1, 2, 3]);
}

#[test]
fn unacknowledged_bytes_close_the_window() {
    let (mut queue, window) = (queue_of(3, AtLeastOnce), Window { bytes_max: 15, ..OPEN });
    assert_eq!(std::iter::from_fn(|| queue.pop(window)).count(), 2);
    queue.settle(NonZeroU16::MIN.saturating_add(PACKET_IDS)).unwrap();
    assert!(queue.can_pop(window));
}

#[test]
fn packet_identifiers_avoid_the_logs_range_and_those_in_use() {
    let mut queue = Queue::default();
    (0..20_000).for_each(|number| queue.append(message(number, AtLeastOnce)));
    let ids: Vec<_> = std::iter::from_fn(|| queue.pop(OPEN)).map(|out| out.packet_id.unwrap()).collect();
    assert!(ids.iter().map(|id| id.get()).eq(PACKET_IDS + 1..=65_535));
    queue.settle(ids[7]).unwrap();
    assert_eq!(queue.pop(OPEN).unwrap().packet_id, Some(ids[7]));
}

#[test]
fn a_full_queue_drops_qos_0_then_broadcasts_then_its_oldest() {
    let mut queue = Queue::default();
    [message(0, AtLeastOnce), broadcast(1), message(2, AtMostOnce)].into_iter().for_each(|queued| queue.append(queued));
    let mut push = |delivery| numbers(queue.push(delivery, Limit { messages: 3, bytes: 0 }, is_fanout));
    assert_eq!(push(broadcast(3)), [2]);
    assert_eq!(push(message(4, AtLeastOnce)), [1]);
    assert_eq!(push(message(5, AtLeastOnce)), [3]);
    assert_eq!(push(broadcast(6)), [6]);
    assert_eq!(push(message(7, AtLeastOnce)), [0]);
    assert_eq!(numbers(queue.drain()), [4, 5, 7]);
}

#[test]
fn queues_share_the_memory_of_a_common_message() {
    let mut first = queue_of(100, AtMostOnce);
    let alone = first.memory_bytes();
    let mut second = Queue::default();
    first.newest_first().for_each(|delivery| second.append(delivery.clone()));
    assert_eq!(second.memory_bytes(), alone - second.bytes() / 2);
    first.drain();
    assert_eq!([first.memory_bytes(), second.memory_bytes()], [0, alone]);
}

#[test]
fn the_copies_for_a_room_share_the_memory_of_their_payload() {
    let mut original = crate::base::message::Message::placeholder();
    original.publish.payload = vec![0; 100_000].into();
    let original = Arc::new(original);
    let queue_for = |userid: &str| {
        let mut queue = Queue::default();
        queue.append(original.share_with(userid).delivery(Duration::ZERO));
        queue
    };
    let [first, second] = ["ann", "bob"].map(queue_for);
    drop(original);
    assert_eq!([first.memory_bytes() / 1000, second.memory_bytes() / 1000], [50, 50]);
    drop(second);
    assert_eq!(first.memory_bytes() / 1000, 100);
}

#[test]
fn a_sent_message_is_kept_only_for_a_hook() {
    for (keeps_sent, bytes) in [(true, 10), (false, 0)] {
        let mut queue = queue_of(1, AtLeastOnce);
        let sent = queue.pop(Window { keeps_sent, ..OPEN }).unwrap();
        assert_eq!((queue.bytes(), Arc::strong_count(&sent.delivery.message) > 1), (bytes, keeps_sent));
        assert_eq!(queue.drain().iter().map(|dropped| dropped.qos).collect::<Vec<_>>(), [AtLeastOnce]);
    }
}

#[test]
fn cursors_keep_their_places_while_messages_come_and_go() {
    let limit = Limit { messages: 2, bytes: 0 };
    let mut queue = queue_of(2, AtLeastOnce);
    let mark = queue.mark();
    queue.append(message(5, AtLeastOnce));
    assert!(queue.insert_cursor(mark, cursor("first"), limit));
    assert!(queue.insert_cursor(queue.mark(), cursor("second"), limit));
    assert!(!queue.insert_cursor(queue.mark(), cursor("third"), limit));
    queue.append(message(7, AtLeastOnce));
    assert_eq!(numbers(queue.expire(0)), [0]);
    assert!(queue.take_cursor(OPEN).is_none());
    assert_eq!(pop_all(&mut queue), [1]);

    let first = queue.take_cursor(OPEN);
    queue.put_page(vec![message(2, AtLeastOnce), message(3, AtLeastOnce)], first);
    assert_eq!(pop_all(&mut queue), [2, 3]);
    assert_eq!(queue.take_cursor(OPEN).unwrap().subscription().topic_filter, "first");
    queue.put_page(vec![message(4, AtLeastOnce)], None);
    assert_eq!(pop_all(&mut queue), [4, 5]);
    assert_eq!(queue.take_cursor(OPEN).unwrap().subscription().topic_filter, "second");
    queue.put_page(Vec::new(), None);
    assert_eq!(pop_all(&mut queue), [7]);
    assert!(queue.front().is_none() && queue.cursors.is_none());
}
