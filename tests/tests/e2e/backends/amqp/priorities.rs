//! Queues with `x-max-priority`.

use ciqadamq_tests::amqp::{Client, Confirm, Message, Queue};
use ciqadamq_tests::eventually;
use ciqadamq_tests::rabbitmq::Site;

shared_story![
    priority_queues_behave_as_in_rabbitmq:
    the_highest_priority_comes_first_also_after_a_return,
    a_dead_letter_keeps_its_priority,
    a_full_queue_drops_its_highest_priority_first,
    another_or_an_invalid_maximum_gives_406,
];

fn send(backend: &mut Client, queue: &str, messages: &[(&str, Option<u8>)]) {
    for (text, priority) in messages {
        let message = Message::direct(queue, text).with(|properties| properties.priority = *priority);
        assert_eq!(backend.publish(&message), Ok(Confirm::Routed));
    }
}

fn the_highest_priority_comes_first_also_after_a_return(site: &Site) {
    let backend = &mut site.backend();
    backend.declare(&Queue::durable("ranked").with("x-max-priority", 5)).unwrap();
    send(backend, "ranked", &[("none", None), ("returned", Some(2)), ("zero", Some(0))]);
    let taken = backend.get("ranked", false).unwrap().unwrap();
    send(backend, "ranked", &[("two", Some(2)), ("five", Some(5)), ("capped", Some(200))]);
    backend.reject(taken.tag, true);
    assert_eq!(backend.drain("ranked"), ["five", "capped", "returned", "two", "none", "zero"]);
}

fn a_dead_letter_keeps_its_priority(site: &Site) {
    let backend = &mut site.backend();
    backend.declare(&Queue::durable("due").with("x-max-priority", 9)).unwrap();
    let delay = Queue::durable("delay").with("x-message-ttl", 1).with("x-dead-letter-exchange", "");
    backend.declare(&delay.with("x-dead-letter-routing-key", "due")).unwrap();
    send(backend, "delay", &[("low", Some(1)), ("high", Some(8))]);
    eventually("both are due", || (backend.inspect("due").unwrap().messages == 2).then_some(()));
    assert_eq!(backend.drain("due"), ["high", "low"]);
}

fn a_full_queue_drops_its_highest_priority_first(site: &Site) {
    let backend = &mut site.backend();
    backend.declare(&Queue::durable("crowded").with("x-max-priority", 5).with("x-max-length", 2)).unwrap();
    send(backend, "crowded", &[("oldest", Some(1)), ("high", Some(5)), ("newest", Some(1))]);
    assert_eq!(backend.drain("crowded"), ["oldest", "newest"]);
}

fn another_or_an_invalid_maximum_gives_406(site: &Site) {
    let backend = &mut site.backend();
    backend.declare(&Queue::durable("three").with("x-max-priority", 3)).unwrap();
    for queue in [
        Queue::durable("three"),
        Queue::durable("three").with("x-max-priority", 4),
        Queue::durable("invalid").with("x-max-priority", 256),
        Queue::durable("invalid").with("x-max-priority", "3"),
    ] {
        backend.expect_channel_close(406, |backend| backend.declare(&queue));
        assert!(backend.close_text.contains("x-max-priority"), "{}", backend.close_text);
    }
}
