//! How consumers share a queue, and what they learn of a message.

use ciqadamq_tests::amqp::{Client, Fields, Message, Queue, Value, frame, kind, method, table};
use ciqadamq_tests::rabbitmq::Site;

shared_story![
    consumers_behave_as_in_rabbitmq:
    the_consumer_with_the_higher_priority_gets_messages_up_to_its_prefetch,
    consumers_take_turns_across_connections,
    a_quorum_queue_counts_deliveries,
    strings_need_not_be_utf8,
    the_size_limit_counts_bodies,
    an_exclusive_queue_is_compared_by_its_flag,
    a_cancel_does_not_overtake_the_channels_messages,
    a_higher_global_prefetch_reaches_an_existing_consumer,
];

/// Starts a consumer with this priority. The passive declaration then waits until the queue can deliver to it.
fn consume(client: &mut Client, queue: &str, tag: &str, priority: i64) {
    let arguments = table([("x-priority", priority.into())]);
    let consume = Fields::new().short(0).short_text(queue).short_text(tag).bits(&[false]).table(&arguments);
    client.call(method::BASIC_CONSUME, &consume).unwrap();
    client.inspect(queue).unwrap();
}

fn tags(client: &mut Client, count: usize) -> Vec<String> {
    let mut tags: Vec<_> = (0..count).map(|_| client.delivery().consumer).collect();
    tags.sort();
    tags
}

fn the_consumer_with_the_higher_priority_gets_messages_up_to_its_prefetch(site: &Site) {
    let [mut both, mut middle, mut publisher] = [(); 3].map(|()| site.backend());
    let queue = publisher.declare_bound(&Queue::durable("ranked"), &[]);
    consume(&mut both, &queue, "low", 0);
    both.prefetch(4).unwrap();
    consume(&mut both, &queue, "high", 10);
    middle.prefetch(1).unwrap();
    consume(&mut middle, &queue, "middle", 5);
    publisher.fill(&queue, &["x"; 6]);
    assert_eq!(tags(&mut both, 5), ["high", "high", "high", "high", "low"]);
    assert_eq!(tags(&mut middle, 1), ["middle"]);
}

fn consumers_take_turns_across_connections(site: &Site) {
    let [mut three, mut one, mut publisher] = [(); 3].map(|()| site.backend());
    let queue = publisher.declare_bound(&Queue::durable("turns"), &[]);
    ["a", "b", "c"].into_iter().for_each(|tag| consume(&mut three, &queue, tag, 0));
    consume(&mut one, &queue, "d", 0);
    publisher.fill(&queue, &["x"; 12]);
    assert_eq!(tags(&mut three, 9).concat() + &tags(&mut one, 3).concat(), "aaabbbcccddd");
}

fn a_quorum_queue_counts_deliveries(site: &Site) {
    let mut backend = site.backend();
    for (queue, is_counted) in [(Queue::quorum("counted"), true), (Queue::durable("uncounted"), false)] {
        let queue = backend.declare_bound(&queue, &[]);
        backend.fill(&queue, &["x"]);
        backend.consume(&queue).unwrap();
        let mut delivery = backend.delivery();
        for count in [1, 2] {
            backend.reject(delivery.tag, true);
            delivery = backend.delivery();
            let header = delivery.message.properties.headers.get("x-delivery-count");
            assert_eq!(header, is_counted.then_some(&Value::Int(count)));
        }
    }
}

fn strings_need_not_be_utf8(site: &Site) {
    const KEY: &[u8] = b"\x08binary.\xff";
    /// Encoded properties with invalid UTF-8 in a header's name, in `correlation_id` and in `message_id`.
    const PROPERTIES: &[u8] = b"\x24\x80\0\0\0\x04\x01\xfdt\x01\x02\xff\x01\x01\xfe";
    let mut backend = site.backend();
    let queue = backend.declare_bound(&Queue::exclusive(""), &["binary.*"]);
    backend.consume(&queue).unwrap();
    backend.cast(method::BASIC_PUBLISH, &Fields::new().short(0).short_text("amq.topic").raw(KEY).bits(&[false]));
    let header = Fields::new().short(60).short(0).long_long(0).raw(PROPERTIES);
    backend.send(&frame(kind::HEADER, backend.channel, &header.0));
    assert!(backend.raw_frame().unwrap().2.rest().ends_with(KEY));
    assert_eq!(backend.raw_frame().unwrap().2.rest(), header.0);
}

fn the_size_limit_counts_bodies(site: &Site) {
    let mut backend = site.backend();
    let queue = backend.declare_bound(&Queue::exclusive("").with("x-max-length-bytes", 100), &[]);
    backend.fill(&queue, &["0123456789"; 12]);
    assert_eq!(backend.purge(&queue), Ok(10));
}

fn an_exclusive_queue_is_compared_by_its_flag(site: &Site) {
    let backend = &mut site.backend();
    backend.declare(&Queue::exclusive("flagged")).unwrap();
    assert!(backend.declare(&Queue { is_durable: true, ..Queue::exclusive("flagged") }).is_ok());
    backend.expect_channel_close(405, |backend| backend.declare(&Queue::durable("flagged")));
}

fn a_cancel_does_not_overtake_the_channels_messages(site: &Site) {
    let mut backend = site.backend();
    // The large messages need several writes. The cancel deletes the queue.
    for (count, bytes) in [(1, 1), (4, 200_000)] {
        let queue = backend.declare_bound(&Queue { is_auto_delete: true, ..Queue::exclusive("") }, &[]);
        let tag = backend.consume_with(&queue, "", [true, false]).unwrap();
        let message = backend.publish_frames(&Message::direct(&queue, vec![0; bytes]), [false; 2]).concat();
        let cancel = backend.method_frame(method::BASIC_CANCEL, &Fields::new().short_text(&tag).bits(&[false]));
        backend.send(&[message.repeat(count), cancel].concat());
        backend.wait_for(&[method::BASIC_CANCEL_OK]).unwrap();
        assert_eq!(std::iter::from_fn(|| backend.arrived(&[method::BASIC_DELIVER])).count(), count);
    }
}

/// Celery raises the global prefetch by one for each task that it holds for later.
fn a_higher_global_prefetch_reaches_an_existing_consumer(site: &Site) {
    let mut worker = site.backend();
    let queue = worker.declare_bound(&Queue::exclusive(""), &[]);
    worker.fill(&queue, &["1", "2", "3", "4"]);
    for count in 1..=3 {
        worker.call(method::BASIC_QOS, &Fields::new().long(0).short(count).bits(&[true])).unwrap();
        if count == 1 {
            worker.consume(&queue).unwrap();
        }
        assert_eq!(worker.delivery().message.text(), count.to_string());
    }
    assert_eq!(worker.drain(&queue), ["4"]);
}

#[test]
fn a_full_channel_leaves_the_messages_of_its_other_queues_to_other_consumers() {
    let (_broker, site) = Site::start(ciqadamq_tests::BrokerOptions::new());
    let [mut full, mut other, mut publisher] = [(); 3].map(|()| site.backend());
    full.call(method::BASIC_QOS, &Fields::new().long(0).short(1).bits(&[true])).unwrap();
    for queue in ["a", "b"] {
        publisher.declare(&Queue::durable(queue)).unwrap();
        consume(&mut full, queue, queue, 0);
    }
    publisher.fill("a", &["held"]);
    let held = full.delivery();
    publisher.fill("b", &["1", "2"]);
    other.prefetch(1).unwrap();
    other.consume("b").unwrap();
    let delivery = other.delivery();
    assert_eq!((&*delivery.message.text(), delivery.is_redelivered), ("1", false));
    full.ack(held.tag);
    assert_eq!(full.delivery().message.text(), "2");
}
