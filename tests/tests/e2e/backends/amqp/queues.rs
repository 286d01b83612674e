//! The life cycle of queues and connections.

use ciqadamq_tests::amqp::{Client, Closed, Confirm, Login, Message, Queue, TOPIC, Tuning, frame, kind, method};
use ciqadamq_tests::eventually;
use ciqadamq_tests::rabbitmq::{ADMIN, PASSWORD, Site};

shared_cases![
    the_handshake_and_the_topic_exchange_are_as_clients_expect,
    heartbeats_keep_a_connection_and_silence_ends_it,
    an_empty_name_means_the_queue_that_the_broker_named,
    an_exclusive_queue_ends_with_its_connection,
    an_auto_delete_queue_ends_with_its_last_consumer,
    deleting_a_queue_cancels_its_consumers_and_removes_its_bindings,
    purging_spares_unacknowledged_messages,
];

/// Waits until a queue is gone. Publishing does not count as a use of the queue.
#[track_caller]
pub fn wait_deleted(client: &mut Client, queue: &str) {
    let probe = Message::direct(queue, "probe");
    eventually(&format!("{queue} is gone"), || (client.publish(&probe).unwrap() == Confirm::Returned).then_some(()));
}

fn the_handshake_and_the_topic_exchange_are_as_clients_expect(site: &Site) {
    let mut backend = Client::open(site.amqp);
    let offer = backend.log_in(&Login::new(ADMIN, PASSWORD));
    assert_eq!(offer, Ok(Tuning { channel_max: 2047, frame_max: 131_072, heartbeat_secs: 60 }));
    assert_eq!(backend.declare_exchange(TOPIC, "topic", false), Ok(()));
    assert_eq!(backend.declare_exchange(TOPIC, "direct", true), Ok(()), "aio-pika looks the exchange up like this");
    backend.expect_channel_close(406, |backend| backend.declare_exchange(TOPIC, "direct", false));
    backend.close();
}

fn heartbeats_keep_a_connection_and_silence_ends_it(site: &Site) {
    let connect = |heartbeat_secs| Login { heartbeat_secs, ..Login::new(ADMIN, PASSWORD) }.connect(site.amqp).unwrap();
    let mut without_heartbeats = connect(0);
    let mut silent = connect(1);
    let mut alive = connect(1);
    // The broker sends two heartbeats per interval. Eight of them outlast the three intervals for which a connection
    // may be silent.
    for _ in 0..8 {
        alive.heartbeat().unwrap();
        alive.send(&frame(kind::HEARTBEAT, 0, &[]));
    }
    alive.close();
    assert_eq!(silent.closed(), Closed::Socket);
    assert!(silent.heartbeats > 0);
    without_heartbeats.open_channel().unwrap();
    assert_eq!(without_heartbeats.heartbeats, 0);
}

fn an_empty_name_means_the_queue_that_the_broker_named(site: &Site) {
    let mut backend = site.backend();
    let [first, second] = [(); 2].map(|()| backend.declare(&Queue::exclusive("")).unwrap().name);
    assert!(first.starts_with("amq.gen-") && first != second, "{first} {second}");
    backend.bind("", "latest").unwrap();
    assert_eq!(backend.publish(&Message::new("latest", "x")), Ok(Confirm::Routed));
    assert_eq!(backend.drain(&second), ["x"]);
}

fn an_exclusive_queue_ends_with_its_connection(site: &Site) {
    let mut other = site.backend();
    for end in [Client::close, drop] {
        let mut owner = site.backend();
        let queue = owner.declare_bound(&Queue::exclusive("private"), &["private.key"]);
        owner.close_channel().unwrap();
        owner.open_channel().unwrap();
        other.fill(&queue, &["reply"]);
        assert_eq!(owner.drain(&queue), ["reply"]);
        end(owner);
        wait_deleted(&mut other, &queue);
        assert_eq!(other.publish(&Message::new("private.key", "x")), Ok(Confirm::Returned));
    }
}

fn an_auto_delete_queue_ends_with_its_last_consumer(site: &Site) {
    let mut backend = site.backend();
    let mut last = site.backend();
    last.declare(&Queue { is_auto_delete: true, ..Queue::durable("temporary") }).unwrap();
    last.close();
    let consumer = backend.consume("temporary").unwrap();
    let mut last = site.backend();
    last.consume("temporary").unwrap();
    backend.cancel(&consumer).unwrap();
    assert_eq!(backend.inspect("temporary").unwrap().consumers, 1);
    drop(last);
    wait_deleted(&mut backend, "temporary");
}

fn deleting_a_queue_cancels_its_consumers_and_removes_its_bindings(site: &Site) {
    let mut backend = site.backend();
    let mut worker = site.backend();
    let queue = backend.declare_bound(&Queue::durable("doomed"), &["doomed.key"]);
    backend.fill(&queue, &["1", "2", "3"]);
    worker.prefetch(1).unwrap();
    let consumer = worker.consume(&queue).unwrap();
    let tag = worker.delivery().tag;
    backend.expect_channel_close(406, |backend| backend.delete_if_unused(&queue));
    backend.expect_channel_close(406, |backend| backend.delete_if_empty(&queue));
    assert_eq!(backend.delete(&queue), Ok(2));
    assert_eq!(worker.wait_for(&[method::BASIC_CANCEL]).unwrap().arguments.short_text(), consumer);
    assert_eq!(backend.delete(&queue), Ok(0), "deleting a missing queue succeeds");

    worker.ack(tag);
    let declared = worker.declare(&Queue::durable(&queue)).unwrap();
    assert_eq!((declared.messages, declared.consumers), (0, 0));
    assert_eq!(backend.publish(&Message::new("doomed.key", "x")), Ok(Confirm::Returned));
}

fn purging_spares_unacknowledged_messages(site: &Site) {
    let mut backend = site.backend();
    backend.declare(&Queue::durable("purged")).unwrap();
    backend.fill("purged", &["1", "2", "3"]);
    let held = backend.get("purged", false).unwrap().unwrap();
    assert_eq!(backend.purge("purged"), Ok(2));
    backend.reject(held.tag, true);
    assert_eq!(backend.drain("purged"), ["1"]);
}
