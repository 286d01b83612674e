//! Many receivers stop reading. The node keeps within its memory, and serves other receivers. It disconnects only
//! those whose messages are not stored.

use std::collections::BTreeSet;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use ciqadamq_tests::amqp::{self, Native, Queue};
use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{BrokerOptions, Cgroup, Client, Connect, eventually_within};

use super::backend::Backend;
use super::{
    LIMIT_BYTES, assert_peak_within_limit, clean, connect, limited, number_of, options, payload, persistent,
    shed_connections, subscriber,
};

/// Near the default limit of a packet, so that each stalled connection has as much in its buffers as it can.
const BYTES: usize = 1_000_000;
const READ_WAIT: Duration = Duration::from_secs(60);
const CHAT_PAUSE: Duration = Duration::from_millis(200);

#[derive(Clone, Copy)]
struct Size {
    receivers: usize,
    /// The number of messages for each receiver. The test of retained messages uses twice as many.
    messages: usize,
}

macro_rules! in_both_sizes {
    ($($story:ident),+) => {
        mod small {
            $(#[test]
            fn $story() {
                super::run_small(super::$story);
            })+
        }

        mod in_a_cgroup {
            $(#[test]
            #[ignore = "sends 10 GB, and needs the right to create a cgroup"]
            fn $story() {
                super::run_in_a_cgroup(super::$story);
            })+
        }
    };
}

in_both_sizes!(clean_sessions, persistent_sessions, shared_groups, amqp_consumers, retained_messages);

/// One message in each connection's buffers is already more than the node has room for.
fn run_small(story: fn(&Native, Size)) {
    let node = beside_a_chat(limited(), story, Size { receivers: 200, messages: 1 });
    assert_peak_within_limit(&node.broker);
}

fn run_in_a_cgroup(story: fn(&Native, Size)) {
    let cgroup = Cgroup::with_memory(LIMIT_BYTES);
    let node = beside_a_chat(options().cgroup(&cgroup), story, Size { receivers: 200, messages: 50 });
    assert_eq!(node.broker.rest.metric("ciqadamq_memory_limit_bytes", &[]), LIMIT_BYTES as f64);
    assert_eq!(cgroup.kills(), 0);
}

fn beside_a_chat(options: BrokerOptions, story: fn(&Native, Size), size: Size) -> Native {
    let node = Native::start(options.set("mqtt.msg_max_bytes", 100_i64 << 30));
    let (running, has_ended) = mpsc::channel::<()>();
    thread::scope(|scope| {
        let node = &node;
        scope.spawn(move || chat(node, || has_ended.recv_timeout(CHAT_PAUSE) == Err(RecvTimeoutError::Timeout)));
        let _running = running;
        story(node, size);
    });
    println!("connections shed: {}", shed_connections(&node));
    node
}

/// Both clients must keep their connections.
fn chat(node: &Native, goes_on: impl Fn() -> bool) {
    let mut ann = connect(node, &persistent(node, "ann"));
    let mut bob = subscriber(node, &persistent(node, "bob"), "chat");
    let mut longest = Duration::ZERO;
    let mut highest_use: f64 = 0.0;
    for number in (0_u32..).take_while(|_| goes_on()) {
        let began = Instant::now();
        ann.publish_ok("chat", &number.to_string(), 1);
        bob.expect("chat", &number.to_string());
        longest = longest.max(began.elapsed());
        highest_use = highest_use.max(node.broker.rest.metric("ciqadamq_memory_used_bytes", &[]));
    }
    println!("longest wait of the chat: {longest:?}; highest use seen: {:.0} MB", highest_use / 1e6);
}

fn clean_sessions(node: &Native, size: Size) {
    let stall = |stream| subscriber(node, &clean(node, &topic(stream)), &topic(stream));
    let stalled: Vec<_> = (0..size.receivers).map(stall).collect();
    publish(node, size.receivers, size.messages);
    eventually_within(READ_WAIT, "receivers are disconnected", || (shed_connections(node) > 0.0).then_some(()));
    drop(stalled);
    let mut late = subscriber(node, &clean(node, "late"), &topic(0));
    publish(node, 1, 1);
    expect_all(&mut late, 0, 1);
}

fn persistent_sessions(node: &Native, size: Size) {
    let login = |stream| persistent(node, &topic(stream));
    let stalled: Vec<_> = (0..size.receivers).map(|stream| subscriber(node, &login(stream), &topic(stream))).collect();
    publish(node, size.receivers, size.messages);
    serve_a_room(node);
    drop(stalled);
    for_each_stream(size.receivers, |stream| expect_all(&mut resume(node, &login(stream)), stream, size.messages));
}

/// Each group has two members, of which one returns.
fn shared_groups(node: &Native, size: Size) {
    let groups = size.receivers / 2;
    let login = |group: usize, member: usize| persistent(node, &format!("worker-{group}-{member}"));
    let join = |group, member| subscriber(node, &login(group, member), &format!("$share/workers/{}", topic(group)));
    let stalled: Vec<_> = (0..groups).map(|group| [join(group, 0), join(group, 1)]).collect();
    publish(node, groups, 2 * size.messages);
    serve_a_room(node);
    drop(stalled);
    for_each_stream(groups, |group| expect_all(&mut resume(node, &login(group, 0)), group, 2 * size.messages));
}

fn amqp_consumers(node: &Native, size: Size) {
    let queue = |stream: usize| format!("queue-{stream}");
    let consumer = |stream| {
        let mut client = node.backend();
        client.timeout = READ_WAIT;
        client.declare(&Queue::durable(&queue(stream))).unwrap();
        client.consume(&queue(stream)).unwrap();
        client
    };
    let stalled: Vec<_> = (0..size.receivers).map(consumer).collect();
    let mut backend = node.backend();
    backend.select_confirms().unwrap();
    for number in 0..size.messages {
        for stream in 0..size.receivers {
            backend.send_publish(&amqp::Message::direct(&queue(stream), payload(stream, number, BYTES)), false);
            assert!(backend.await_confirms(2).unwrap());
        }
    }
    assert!(backend.await_confirms(0).unwrap());

    serve_a_room(node);
    drop(stalled);
    for_each_stream(size.receivers, |stream| {
        let mut client = consumer(stream);
        let mut missing = BTreeSet::from_iter(0..size.messages);
        while !missing.is_empty() {
            let delivery = client.delivery();
            assert!(missing.remove(&number_of(&delivery.message.body, stream, BYTES)));
            client.ack(delivery.tag);
        }
        client.close();
    });
}

/// Every second subscriber is persistent.
fn retained_messages(node: &Native, size: Size) {
    let retained = 2 * size.messages;
    let mut backend = connect(node, &clean(node, "backend"));
    for number in 0..retained {
        backend.publish_burst([Publish::new(format!("state/{number}"), payload(0, number, BYTES), 1).retained()]);
    }
    let stall = |login: Connect| (subscriber(node, &login, "state/#"), login);
    let pairs = (0..size.receivers / 2).map(|number| {
        (stall(clean(node, &format!("clean-{number}"))), stall(persistent(node, &format!("persistent-{number}"))))
    });
    let (_clean, stalled): (Vec<_>, Vec<_>) = pairs.unzip();

    expect_all(&mut subscriber(node, &clean(node, "late"), "state/#"), 0, retained);
    for (old, login) in stalled {
        old.cut();
        expect_all(&mut resume(node, &login), 0, retained);
    }
}

fn topic(stream: usize) -> String {
    format!("load/{stream}")
}

/// No two receivers share a payload.
fn publish(node: &Native, streams: usize, messages: usize) {
    let mut backend = Backend::connect(node);
    for number in 0..messages {
        for stream in 0..streams {
            backend.publish(&[Publish::new(topic(stream), payload(stream, number, BYTES), 1)]);
        }
    }
}

/// A small room gets its messages while the stalled receivers, which came first, are still connected.
fn serve_a_room(node: &Native) {
    let mut members =
        [clean(node, "reader-1"), persistent(node, "reader-2")].map(|login| subscriber(node, &login, "room"));
    let messages = [500_000, 16, 300_000, 100_000].map(|bytes| payload(0, 0, bytes));
    connect(node, &clean(node, "sender")).publish_burst(messages.iter().map(|bytes| Publish::new("room", bytes, 1)));
    for member in &mut members {
        assert!(messages.iter().all(|expected| member.message_within(READ_WAIT).unwrap().payload == *expected));
    }
    assert_eq!(shed_connections(node), 0.0);
}

/// Runs `read` for each stream, in several threads, because each login and acknowledgement waits for the disk.
fn for_each_stream(streams: usize, read: impl Fn(usize) + Sync) {
    const THREADS: usize = 4;
    thread::scope(|scope| {
        for first in 0..THREADS {
            let read = &read;
            scope.spawn(move || (first..streams).step_by(THREADS).for_each(read));
        }
    });
}

fn resume(node: &Native, login: &Connect) -> Client {
    let (client, connack) = node.broker.connect(login).accepted();
    assert!(connack.session_present);
    client
}

/// A group's messages may return to it in any order.
fn expect_all(client: &mut Client, stream: usize, messages: usize) {
    let mut missing = BTreeSet::from_iter(0..messages);
    while !missing.is_empty() {
        let message = client.message_within(READ_WAIT).unwrap_or_else(|event| panic!("stream {stream}: {event:?}"));
        missing.remove(&number_of(&message.payload, stream, BYTES));
    }
    assert!(client.ping());
}
