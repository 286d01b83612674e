//! Consumers, prefetch, acknowledgements and redelivery.

use ciqadamq_tests::amqp::{Client, Fields, Queue, method};
use ciqadamq_tests::eventually;
use ciqadamq_tests::rabbitmq::Site;

shared_cases![
    prefetch_counts_per_consumer_and_delivery_tags_per_channel,
    consumers_share_a_queue,
    a_requeueing_nack_restores_the_order,
    a_rejected_message_returns_only_if_requeued,
    recover_redelivers_unacknowledged_messages,
    a_closed_channel_or_connection_restores_the_order,
    a_queue_keeps_and_redelivers_qos_0,
    a_cancelled_consumer_gets_no_more_and_can_still_acknowledge,
    a_consumer_without_acknowledgements_ignores_prefetch_and_returns_nothing,
    an_exclusive_consumer_is_the_only_one,
];

/// A connection, and a durable queue with these messages.
fn filled(site: &Site, queue: &str, bodies: &[&str]) -> Client {
    let mut backend = site.backend();
    backend.declare(&Queue::durable(queue)).unwrap();
    backend.fill(queue, bodies);
    backend
}

/// Checks the body and the flag `redelivered` of the next deliveries. Returns the last delivery tag.
#[track_caller]
fn expect(client: &mut Client, expected: &[(&str, bool)]) -> u64 {
    let mut tag = 0;
    for (body, is_redelivered) in expected {
        let delivery = client.delivery();
        assert_eq!((delivery.message.text().as_str(), delivery.is_redelivered), (*body, *is_redelivered));
        tag = delivery.tag;
    }
    tag
}

#[track_caller]
fn wait_ready(client: &mut Client, queue: &str, messages: u32) {
    eventually(&format!("{messages} messages wait"), || {
        (client.inspect(queue).unwrap().messages == messages).then_some(())
    });
}

fn prefetch_counts_per_consumer_and_delivery_tags_per_channel(site: &Site) {
    let mut backend = filled(site, "work", &["1", "2", "3", "4", "5", "6", "7"]);
    backend.prefetch(2).unwrap();
    for (consumer, tags) in [("first", [1, 2]), ("second", [3, 4])] {
        assert_eq!(backend.consume_with("work", consumer, [false, false]).unwrap(), consumer);
        for tag in tags {
            let delivery = backend.delivery();
            assert_eq!((delivery.consumer.as_str(), delivery.tag), (consumer, tag));
            assert_eq!(delivery.message.text(), tag.to_string());
        }
    }
    assert_eq!(backend.inspect("work").unwrap().messages, 3);
    backend.ack(3);
    let delivery = backend.delivery();
    assert_eq!((delivery.consumer.as_str(), delivery.tag), ("second", 5));

    backend.open_channel().unwrap();
    let delivery = backend.get("work", false).unwrap().unwrap();
    assert_eq!((delivery.message.text().as_str(), delivery.tag), ("6", 1));
    let declared = backend.inspect("work").unwrap();
    assert_eq!((declared.messages, declared.consumers), (1, 2));
}

fn consumers_share_a_queue(site: &Site) {
    let mut publisher = filled(site, "shared", &[]);
    let mut workers = [(); 2].map(|()| site.backend());
    for worker in &mut workers {
        worker.prefetch(2).unwrap();
        worker.consume("shared").unwrap();
    }
    publisher.fill("shared", &["1", "2", "3", "4"]);
    let mut bodies = [0, 0, 1, 1].map(|worker| workers[worker].delivery().message.text());
    bodies.sort();
    assert_eq!(bodies, ["1", "2", "3", "4"]);
}

fn a_requeueing_nack_restores_the_order(site: &Site) {
    let mut backend = filled(site, "nacked", &["1", "2", "3", "4"]);
    backend.prefetch(3).unwrap();
    backend.consume("nacked").unwrap();
    let tag = expect(&mut backend, &[("1", false), ("2", false), ("3", false)]);
    backend.nack_up_to(tag, true);
    let tag = expect(&mut backend, &[("1", true), ("2", true), ("3", true)]);
    backend.nack_up_to(tag, false);
    expect(&mut backend, &[("4", false)]);
    assert_eq!(backend.get("nacked", true), Ok(None));
}

fn a_rejected_message_returns_only_if_requeued(site: &Site) {
    let mut backend = filled(site, "rejected", &["1", "2", "3", "4"]);
    let tags = [(); 3].map(|()| backend.get("rejected", false).unwrap().unwrap().tag);
    backend.reject(tags[0], true);
    backend.reject(tags[1], false);
    backend.reject(tags[2], true);
    backend.consume("rejected").unwrap();
    expect(&mut backend, &[("1", true), ("3", true), ("4", false)]);
}

fn recover_redelivers_unacknowledged_messages(site: &Site) {
    let mut backend = filled(site, "recovered", &["1", "2", "3"]);
    backend.consume("recovered").unwrap();
    expect(&mut backend, &[("1", false), ("2", false), ("3", false)]);
    backend.ack(2);
    backend.call(method::BASIC_RECOVER, &Fields::new().bits(&[true])).unwrap();
    assert_eq!(expect(&mut backend, &[("1", true), ("3", true)]), 5);
}

fn a_closed_channel_or_connection_restores_the_order(site: &Site) {
    let mut backend = filled(site, "returned", &[]);
    let endings: [fn(Client) -> Option<Client>; 4] = [
        |mut worker| worker.close_channel().ok().map(|()| worker),
        |mut worker| worker.inspect("missing").err().map(|_| worker),
        |worker| {
            worker.close();
            None
        },
        |_lost| None,
    ];
    for end in endings {
        backend.fill("returned", &["1", "2", "3"]);
        let mut worker = site.backend();
        worker.prefetch(2).unwrap();
        worker.consume("returned").unwrap();
        expect(&mut worker, &[("1", false), ("2", false)]);
        let _still_connected = end(worker);
        wait_ready(&mut backend, "returned", 3);
        let consumer = backend.consume("returned").unwrap();
        let tag = expect(&mut backend, &[("1", true), ("2", true), ("3", false)]);
        backend.ack_up_to(tag);
        backend.cancel(&consumer).unwrap();
    }
}

fn a_queue_keeps_and_redelivers_qos_0(site: &Site) {
    let mut backend = site.backend();
    let queue = backend.declare_bound(&Queue::durable("readings"), &["reading"]);
    let mut device = site.device("sensor");
    device.publish_ok("reading", "21", 0);
    wait_ready(&mut backend, &queue, 1);
    backend.consume(&queue).unwrap();
    let tag = expect(&mut backend, &[("21", false)]);
    backend.reject(tag, true);
    expect(&mut backend, &[("21", true)]);
}

fn a_cancelled_consumer_gets_no_more_and_can_still_acknowledge(site: &Site) {
    let mut backend = filled(site, "cancelled", &["1", "2"]);
    let consumer = backend.consume("cancelled").unwrap();
    expect(&mut backend, &[("1", false), ("2", false)]);
    backend.cancel(&consumer).unwrap();
    backend.fill("cancelled", &["3"]);
    let declared = backend.inspect("cancelled").unwrap();
    assert_eq!((declared.messages, declared.consumers), (1, 0));
    assert!(backend.arrived(&[method::BASIC_DELIVER]).is_none());

    backend.ack(1);
    backend.close_channel().unwrap();
    backend.open_channel().unwrap();
    wait_ready(&mut backend, "cancelled", 2);
    assert_eq!(backend.drain("cancelled"), ["2", "3"]);
}

fn a_consumer_without_acknowledgements_ignores_prefetch_and_returns_nothing(site: &Site) {
    let mut worker = filled(site, "unacknowledged", &["1", "2", "3"]);
    worker.prefetch(1).unwrap();
    worker.consume_with("unacknowledged", "", [true, false]).unwrap();
    expect(&mut worker, &[("1", false), ("2", false), ("3", false)]);
    worker.close();
    assert_eq!(site.backend().get("unacknowledged", true), Ok(None));
}

fn an_exclusive_consumer_is_the_only_one(site: &Site) {
    let mut first = filled(site, "single", &[]);
    let mut second = site.backend();
    let consumer = first.consume_with("single", "", [false, true]).unwrap();
    second.expect_channel_close(403, |second| second.consume("single"));
    first.cancel(&consumer).unwrap();
    second.consume("single").unwrap();
    first.expect_channel_close(403, |first| first.consume_with("single", "", [false, true]));
}
