//! Dead letters as a consumer sees them.

use ciqadamq_tests::amqp::{Client, Confirm, Exchange, Message, Queue, Table, Value, table};
use ciqadamq_tests::rabbitmq::Site;

shared_story![
    dead_lettering_behaves_as_in_rabbitmq:
    each_cause_is_named_in_x_death,
    a_retry_loop_counts_its_rounds_and_removes_the_expiration,
    a_message_from_mqtt_is_dead_lettered_with_its_topic,
    a_dead_letter_is_routed_by_its_headers,
    other_dead_letter_arguments_give_406,
];

/// The entries of `x-death`, without their times.
pub fn deaths(message: &Message) -> Vec<Table> {
    let Some(Value::Array(entries)) = message.properties.headers.get("x-death") else { panic!("{message:?}") };
    let without_time = |entry: &Value| {
        let Value::Table(mut entry) = entry.clone() else { panic!("{entry:?}") };
        assert!(matches!(entry.remove("time"), Some(Value::Timestamp(1_700_000_000..))));
        entry
    };
    entries.iter().map(without_time).collect()
}

pub fn death(queue: &str, reason: &str, count: i64, exchange: &str, key: &str) -> Table {
    table([
        ("queue", queue.into()),
        ("reason", reason.into()),
        ("count", count.into()),
        ("exchange", exchange.into()),
        ("routing-keys", Value::Array(vec![key.into()])),
    ])
}

pub fn dead_lettering(queue: Queue, target: &str) -> Queue {
    queue.with("x-dead-letter-exchange", "").with("x-dead-letter-routing-key", target)
}

pub fn reject_next(backend: &mut Client, queue: &str, requeue: bool) {
    let tag = backend.get(queue, false).unwrap().unwrap().tag;
    backend.reject(tag, requeue);
}

fn each_cause_is_named_in_x_death(site: &Site) {
    let mut backend = site.backend();
    let dead = backend.declare_bound(&Queue::durable("causes"), &[]);
    backend.consume_with(&dead, "", [true, false]).unwrap();
    for (reason, queue) in [
        ("rejected", Queue::durable("rejected")),
        ("expired", Queue::durable("expired").with("x-message-ttl", 20)),
        ("maxlen", Queue::durable("maxlen").with("x-max-length", 0)),
        ("delivery_limit", Queue::quorum("delivery_limit").with("x-delivery-limit", 0)),
    ] {
        backend.declare(&dead_lettering(queue, &dead)).unwrap();
        let message =
            Message::direct(reason, reason).with(|properties| properties.headers = table([("own", 1.into())]));
        assert_eq!(backend.publish(&message), Ok(Confirm::Routed));
        if matches!(reason, "rejected" | "delivery_limit") {
            reject_next(&mut backend, reason, reason == "delivery_limit");
        }
        let letter = backend.delivery().message;
        assert_eq!((&*letter.exchange, &letter.key, letter.text()), ("", &dead, reason.into()));
        assert_eq!(deaths(&letter), [death(reason, reason, 1, "", reason)]);
        let headers = &letter.properties.headers;
        assert_eq!(headers["own"], 1.into());
        for name in ["x-first-death-reason", "x-first-death-queue", "x-last-death-reason"] {
            assert_eq!(headers[name], reason.into(), "{name}");
        }
    }
}

fn a_retry_loop_counts_its_rounds_and_removes_the_expiration(site: &Site) {
    let mut backend = site.backend();
    backend.declare(&dead_lettering(Queue::durable("work"), "wait")).unwrap();
    backend.declare(&dead_lettering(Queue::durable("wait").with("x-message-ttl", 20), "work")).unwrap();
    backend.consume("work").unwrap();
    let job = Message::direct("work", "job").with(|properties| properties.expiration = Some("600000".into()));
    assert_eq!(backend.publish(&job), Ok(Confirm::Routed));
    for _ in 0..2 {
        let tag = backend.delivery().tag;
        backend.reject(tag, false);
    }
    let delivery = backend.delivery();
    let mut first = death("work", "rejected", 2, "", "work");
    first.insert("original-expiration".into(), "600000".into());
    assert_eq!(deaths(&delivery.message), [death("wait", "expired", 2, "", "wait"), first]);
    assert_eq!((delivery.is_redelivered, &delivery.message.properties.expiration), (false, &None));
    assert_eq!(delivery.message.properties.headers["x-first-death-queue"], "work".into());
}

fn a_message_from_mqtt_is_dead_lettered_with_its_topic(site: &Site) {
    let mut backend = site.backend();
    backend.create_exchange(&Exchange::new("failed", "topic")).unwrap();
    let inbox = backend.declare_bound(&Queue::exclusive("").with("x-dead-letter-exchange", "failed"), &["status.*"]);
    let dead = backend.declare_bound(&Queue::exclusive(""), &[]);
    backend.bind_to("failed", &dead, "status.u1").unwrap();
    backend.consume(&dead).unwrap();
    site.device("phone").publish_ok("status/u1", "low", 1);
    reject_next(&mut backend, &inbox, false);
    let letter = backend.delivery().message;
    assert_eq!((&*letter.exchange, &*letter.key, &*letter.text()), ("failed", "status.u1", "low"));
    assert_eq!(deaths(&letter), [death(&inbox, "rejected", 1, "amq.topic", "status.u1")]);
}

fn a_dead_letter_is_routed_by_its_headers(site: &Site) {
    let mut backend = site.backend();
    let queue = Queue::exclusive("").with("x-dead-letter-exchange", "amq.match").with("x-max-length", 0);
    let [queue, dead] = [queue, Queue::exclusive("")].map(|queue| backend.declare_bound(&queue, &[]));
    backend.bind_with("amq.match", &dead, "", &table([("kind", "wanted".into())])).unwrap();
    backend.consume(&dead).unwrap();
    for kind in ["other", "wanted"] {
        let headers = table([("kind", kind.into())]);
        backend.publish(&Message::direct(&queue, kind).with(|properties| properties.headers = headers)).unwrap();
    }
    assert_eq!(backend.delivery().message.text(), "wanted");
}

fn other_dead_letter_arguments_give_406(site: &Site) {
    let backend = &mut site.backend();
    backend.declare(&dead_lettering(Queue::durable("declared"), "a")).unwrap();
    for (name, queue) in [
        ("x-dead-letter-exchange", Queue::durable("declared")),
        ("x-dead-letter-routing-key", dead_lettering(Queue::durable("declared"), "b")),
        ("x-dead-letter-routing-key", Queue::durable("keyed").with("x-dead-letter-routing-key", "a")),
    ] {
        backend.expect_channel_close(406, |backend| backend.declare(&queue));
        assert!(backend.close_text.contains(name), "{name}: {}", backend.close_text);
    }
}
