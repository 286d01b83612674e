//! Delays, retries, and workers that crash or hang.

use ciqadamq_tests::amqp::{Closed, Confirm, Exchange, Fields, Message, Queue, TOPIC, method, table};
use ciqadamq_tests::mqtt::id;
use ciqadamq_tests::rabbitmq::Site;
use ciqadamq_tests::{BrokerOptions, eventually};
use serde_json::{Value, json};

use super::dead_letters::{dead_lettering, deaths, reject_next};
use super::properties::bytes;

shared_story![
    retries_behave_as_in_rabbitmq:
    a_job_passes_28_delay_queues,
    a_ttl_of_0_never_waits_for_a_later_consumer,
    at_least_once_waits_for_a_binding_and_for_room,
    a_dead_letter_reaches_devices_and_queues_through_the_mqtt_exchange,
    a_quorum_queue_parks_a_message_after_20_returns,
    a_hanging_consumer_loses_its_message,
    rejections_in_a_quorum_queue_are_counted_through_a_delay_queue,
    any_negative_delivery_limit_means_none,
];

fn rejections_in_a_quorum_queue_are_counted_through_a_delay_queue(site: &Site) {
    let backend = &mut site.backend();
    for (work, delay, expected) in [
        (Queue::quorum("counting"), Queue::durable("counting-delay"), [0, 1, 2, 3, 4]),
        (Queue::durable("plain"), Queue::quorum("plain-delay"), [0; 5]),
    ] {
        let name = work.name.clone();
        backend.declare(&dead_lettering(work, &delay.name)).unwrap();
        backend.declare(&dead_lettering(delay.with("x-message-ttl", 10), &name)).unwrap();
        backend.fill(&name, &["job"]);
        for (round, count) in expected.into_iter().enumerate() {
            let delivery = eventually("the job returns", || backend.get(&name, false).unwrap());
            let header = delivery.message.properties.headers.get("x-delivery-count");
            assert_eq!(header, (count > 0).then(|| count.into()).as_ref(), "{name}");
            assert_eq!(delivery.is_redelivered, count > 0, "{name}");
            if round < 4 { backend.reject(delivery.tag, false) } else { backend.ack(delivery.tag) }
        }
    }
}

fn any_negative_delivery_limit_means_none(site: &Site) {
    check_no_delivery_limit(site, &Queue::quorum("negative").with("x-delivery-limit", -5));
}

pub fn check_no_delivery_limit(site: &Site, queue: &Queue) {
    let backend = &mut site.backend();
    backend.declare(queue).unwrap();
    backend.fill(&queue.name, &["job"]);
    for _ in 0..25 {
        let delivery = eventually("the job returns", || backend.get(&queue.name, false).unwrap());
        backend.reject(delivery.tag, true);
    }
}

fn a_job_passes_28_delay_queues(site: &Site) {
    let mut backend = site.backend();
    let name = |level: u8| format!("bit-{level}");
    backend.declare(&Queue::durable(&name(0))).unwrap();
    for level in 1..=28 {
        backend
            .declare(&dead_lettering(Queue::durable(&name(level)).with("x-message-ttl", 1), &name(level - 1)))
            .unwrap();
    }
    backend.fill(&name(28), &["job"]);
    backend.consume(&name(0)).unwrap();
    assert_eq!(deaths(&backend.delivery().message).len(), 28);
}

fn a_ttl_of_0_never_waits_for_a_later_consumer(site: &Site) {
    let mut backend = site.backend();
    backend.declare(&Queue::durable("missed")).unwrap();
    backend.declare(&dead_lettering(Queue::durable("now").with("x-message-ttl", 0), "missed")).unwrap();
    backend.consume("missed").unwrap();
    for _ in 0..10 {
        backend.fill("now", &["late"]);
        let consumer = backend.consume("now").unwrap();
        assert_eq!(backend.delivery().message.key, "missed");
        backend.cancel(&consumer).unwrap();
    }
}

fn at_least_once_waits_for_a_binding_and_for_room(site: &Site) {
    let backend = &mut site.backend();
    backend.create_exchange(&Exchange::new("careful", "fanout")).unwrap();
    let source =
        Queue::quorum("careful").with("x-overflow", "reject-publish").with("x-dead-letter-exchange", "careful");
    backend.declare(&source.with("x-dead-letter-strategy", "at-least-once")).unwrap();
    backend.fill("careful", &["a", "b"]);
    (0..2).for_each(|_| reject_next(backend, "careful", false));
    eventually("both are held", || {
        (site.api.ok("GET", "queues/%2F/careful", &Value::Null)["messages_dlx"] == 2).then_some(())
    });

    backend.declare(&Queue::durable("narrow").with("x-max-length", 1).with("x-overflow", "reject-publish")).unwrap();
    backend.bind_to("careful", "narrow", "").unwrap();
    let mut texts =
        [(); 2].map(|()| eventually("a letter arrives", || backend.get("narrow", true).unwrap()).message.text());
    texts.sort();
    assert_eq!(texts, ["a", "b"]);
}

fn a_dead_letter_reaches_devices_and_queues_through_the_mqtt_exchange(site: &Site) {
    let backend = &mut site.backend();
    backend.create_exchange(&Exchange::new("to-devices", "fanout")).unwrap();
    backend.link("to-devices", TOPIC, "").unwrap();
    let copies = backend.declare_bound(&Queue::exclusive(""), &["later.*"]);
    backend.consume(&copies).unwrap();
    let mut clean = site.device("clean");
    clean.subscribe(&["later/+"]);
    let mut offline = site.persistent_device("offline");
    offline.subscribe(&["later/+"]);
    offline.disconnect();

    for exchange in [TOPIC, "to-devices"] {
        let wait =
            Queue::exclusive("").with("x-dead-letter-exchange", exchange).with("x-dead-letter-routing-key", "later.u1");
        let wait = backend.declare_bound(&wait, &[]);
        let message = Message::direct(&wait, exchange).with(|properties| {
            properties.expiration = Some("10".into());
            properties.content_type = Some("text/plain".into());
        });
        assert_eq!(backend.publish(&message), Ok(Confirm::Routed));
        let properties = clean.expect("later/u1", exchange).properties;
        assert_eq!(properties.get(id::CONTENT_TYPE), Some(&bytes("text/plain")));
        let copy = backend.delivery().message;
        assert_eq!((&*copy.exchange, &*copy.key, deaths(&copy).len()), (exchange, "later.u1", 1));
    }
    let mut returned = site.persistent_device("offline");
    returned.expect("later/u1", TOPIC);
    returned.expect("later/u1", "to-devices");
}

fn a_quorum_queue_parks_a_message_after_20_returns(site: &Site) {
    let backend = &mut site.backend();
    backend.declare(&Queue::durable("parked")).unwrap();
    backend.consume("parked").unwrap();
    for (queue, destination) in [
        (Queue::quorum("poisoned"), "parked"),
        (Queue::quorum("unlimited").with("x-delivery-limit", -1), "unlimited"),
        (Queue::durable("classic"), "classic"),
    ] {
        let name = backend.declare(&dead_lettering(queue, "parked")).unwrap().name;
        backend.fill(&name, &["poison"]);
        backend.consume(&name).unwrap();
        for _ in 0..=20 {
            let delivery = backend.delivery();
            assert_eq!(delivery.message.key, name);
            backend.reject(delivery.tag, true);
        }
        assert_eq!(backend.delivery().message.key, destination);
    }
}

/// The timeout comes from the queue's argument, and from a policy that is newer than the consumer.
fn a_hanging_consumer_loses_its_message(site: &Site) {
    let workers = [Queue::quorum("hung-1").with("x-consumer-timeout", 500), Queue::quorum("hung-2")].map(|queue| {
        let mut worker = site.backend();
        worker.declare(&queue).unwrap();
        worker.fill(&queue.name, &["job"]);
        worker.consume(&queue.name).unwrap();
        worker.delivery();
        (worker, queue.name)
    });
    site.api.ok("PUT", "policies/%2F/hung", &json!({"pattern": "^hung-2", "definition": {"consumer-timeout": 500}}));
    for (mut worker, queue) in workers {
        assert_eq!(worker.closed(), Closed::Channel(406), "{queue}");
        assert!(worker.close_text.contains("timed out"), "{}", worker.close_text);
        worker.open_channel().unwrap();
        assert!(eventually("the job is back", || worker.get(&queue, true).unwrap()).is_redelivered);
    }
}

#[test]
fn the_default_timeout_gives_way_to_an_argument() {
    let (_broker, site) = Site::start(BrokerOptions::new().set("rabbitmq.consumer_timeout_secs", 1));
    let [mut patient, mut hung] =
        [Queue::durable("patient").with("x-consumer-timeout", 600_000), Queue::durable("hung")].map(|queue| {
            let mut worker = site.backend();
            worker.declare(&queue).unwrap();
            worker.fill(&queue.name, &["job"]);
            worker.get(&queue.name, false).unwrap().unwrap();
            worker
        });
    assert_eq!(hung.closed(), Closed::Channel(406));
    assert_eq!(patient.inspect("patient").unwrap().messages, 0);
    assert_eq!(patient.drain("hung"), ["job"]);

    patient.fill("patient", &["second"]);
    let arguments = table([("x-consumer-timeout", 0.into())]);
    let consume = Fields::new().short(0).short_text("patient").short_text("").bits(&[false]).table(&arguments);
    patient.call(method::BASIC_CONSUME, &consume).unwrap();
    patient.delivery();
    assert_eq!(patient.closed(), Closed::Channel(406));

    let stats = &site.api.ok("GET", "queues/%2F/hung", &Value::Null)["message_stats"];
    assert_eq!(["publish", "deliver_get", "redeliver", "ack"].map(|name| stats[name].clone()), [1, 2, 1, 1]);
}

#[test]
fn version_4_refuses_what_it_lacks_and_ignores_the_other_arguments_until_the_upgrade() {
    let (mut broker, site) = Site::start(BrokerOptions::new().set("cluster.version_max", 4));
    for queue in
        [Queue::durable("new").with("x-max-priority", 5), Queue::durable("new").with("x-dead-letter-exchange", TOPIC)]
    {
        let mut backend = site.backend();
        assert_eq!(backend.declare(&queue).err(), Some(Closed::Connection(320)));
        assert!(backend.close_text.contains("cluster version 5"), "{}", backend.close_text);
    }
    let response = site.api.call("PUT", "policies/%2F/new", &json!({"pattern": "", "definition": {"expires": 9}}));
    assert!(response.status == 400 && response.text().contains("cluster version 5"), "{}", response.text());

    let declare = || {
        site.backend().declare(&Queue::quorum("old").with("x-consumer-timeout", 9000)).unwrap();
        site.api.ok("GET", "queues/%2F/old", &Value::Null)["arguments"]["x-consumer-timeout"].as_u64()
    };
    assert_eq!(declare(), None);
    broker.set("cluster.version_max", 5);
    broker.restart();
    assert_eq!(eventually("the argument counts", declare), 9000);
}
