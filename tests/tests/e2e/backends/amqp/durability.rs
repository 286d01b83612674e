//! Queues survive a crash, a restore and the loss of a node.

use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;

use ciqadamq_tests::amqp::{Client, Closed, Confirm, Login, Message, Native, Queue, Value, table};
use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{Account, Broker, BrokerOptions, Cluster, Role, Version, WAIT, eventually_within, free_addresses};

use super::queues::wait_deleted;

fn inbox() -> Queue {
    Queue::quorum("inbox").with("x-max-length", 1000)
}

fn numbered(number: i64) -> Message {
    let headers = table([("number", Value::Int(number))]);
    Message::new("chatsync.u1", number.to_string()).with(|properties| properties.headers = headers)
}

/// Leaves message 1 acknowledged, 2 unacknowledged and 3 waiting. The connection also has an exclusive queue.
fn leave_work(node: &Native) -> Client {
    let mut backend = node.backend();
    backend.declare_bound(&Queue::exclusive("private"), &["chatsync.#"]);
    let queue = backend.declare_bound(&inbox(), &["chatsync.*", "removed"]);
    backend.unbind(&queue, "removed").unwrap();
    backend.declare(&Queue::durable("deleted")).unwrap();
    backend.delete("deleted").unwrap();
    for number in [1, 2] {
        assert_eq!(backend.publish(&numbered(number)), Ok(Confirm::Routed));
    }
    let [first, _] = [(); 2].map(|()| backend.get(&queue, false).unwrap().unwrap());
    backend.ack(first.tag);
    assert_eq!(backend.publish(&numbered(3)), Ok(Confirm::Routed));
    backend
}

fn check_work(node: &Native) {
    let backend = &mut connect_when_available(node.amqp, &node.root);
    wait_deleted(backend, "private");
    backend.expect_channel_close(404, |backend| backend.inspect("deleted"));
    backend.expect_channel_close(406, |backend| backend.declare(&Queue::quorum("inbox")));
    assert_eq!(backend.declare(&inbox()).unwrap().consumers, 0);
    assert_eq!(backend.publish(&Message::new("removed", "x")), Ok(Confirm::Returned));
    assert_eq!(backend.publish(&numbered(4)), Ok(Confirm::Routed));
    backend.consume("inbox").unwrap();
    for number in 2..=4 {
        let mut delivery = backend.delivery();
        let count = delivery.message.properties.headers.remove("x-delivery-count");
        assert_eq!(count, (number == 2).then_some(Value::Int(1)), "message {number}");
        assert_eq!(delivery.message, numbered(number));
        assert_eq!(delivery.is_redelivered, number == 2, "message {number}");
    }
}

pub fn connect_when_available(addr: SocketAddr, account: &Account) -> Client {
    eventually_within(4 * WAIT, "the node is available", || {
        let mut client = Client::open(addr);
        client.timeout = 4 * WAIT;
        client.log_in(&Login::from(account)).ok().map(|_| client)
    })
}

#[test]
fn queues_bindings_and_confirmed_messages_survive_a_crash() {
    let mut node = Native::start(BrokerOptions::new());
    let _backend = leave_work(&node);
    node.broker.kill9();
    node.broker.start_again();
    check_work(&node);
}

#[test]
fn a_shutdown_closes_connections_with_320_and_keeps_the_queues() {
    let mut node = Native::start(BrokerOptions::new());
    let mut backend = leave_work(&node);
    node.broker.signal(ciqadamq_tests::Signal::Term);
    assert_eq!(backend.closed(), Closed::Connection(320));
    assert_eq!(node.broker.wait().code, Some(0));
    node.broker.start_again();
    check_work(&node);
}

#[test]
fn a_backup_restores_queues_bindings_and_messages() {
    let old = Native::start(BrokerOptions::new());
    let _backend = leave_work(&old);
    old.broker.cli("backup saved", 0);
    let [amqp] = free_addresses();
    let broker = Broker::start(BrokerOptions::new().set("rabbitmq.amqp_addr", amqp.to_string()));
    fs::copy(old.broker.dir().join("saved"), broker.dir().join("saved")).unwrap();
    broker.cli("restore saved", 0);
    check_work(&Native { broker, amqp, root: old.root });
}

#[test]
fn every_confirmed_message_is_delivered_after_the_consumers_node_is_killed() {
    let addrs = free_addresses::<3>();
    let addr = |node: u8| addrs[usize::from(node) - 1];
    let mut cluster = Cluster::start(3, |node| BrokerOptions::new().set("rabbitmq.amqp_addr", addr(node).to_string()));
    let root = cluster[1].superuser("root");
    for role in Role::BOTH {
        let nodes = cluster.by_role(role);
        lose_consumer(&mut cluster, &root, nodes, nodes.map(addr));
        if role == Role::Leader {
            cluster[nodes[0]].start_again();
        }
    }
}

/// The consumer is on the first node, the publishers are on the second, and the next consumer is on the third.
fn lose_consumer(cluster: &mut Cluster, root: &Account, nodes: [u8; 3], addrs: [SocketAddr; 3]) {
    const ACKNOWLEDGED: usize = 10;
    const PREFETCH: usize = 20;
    let [mut doomed, mut publisher, mut successor] = addrs.map(|addr| connect_when_available(addr, root));
    let queue = doomed.declare_bound(&Queue::quorum(&format!("jobs-{}", nodes[0])), &["jobs"]);
    let private = doomed.declare_bound(&Queue::exclusive(""), &[]);

    let mut device = cluster[nodes[2]].connect_when_available(&root.connect(Version::V5, "")).0;
    device.subscribe(&["chat/u1"]);
    assert_eq!(doomed.publish(&Message::new("chat.u1", "remote")), Ok(Confirm::Routed), "a clean, remote subscriber");
    device.expect("chat/u1", "remote");
    let later = Queue::exclusive("").with("x-message-ttl", 1).with("x-dead-letter-exchange", "amq.topic");
    let later = doomed.declare_bound(&later.with("x-dead-letter-routing-key", "chat.u1"), &[]);
    doomed.fill(&later, &["dead letter"]);
    device.expect("chat/u1", "dead letter");
    device.publish_burst((0..50).map(|n| Publish::new("jobs", n.to_string(), 1)));
    device.disconnect();

    doomed.prefetch(PREFETCH as u16).unwrap();
    doomed.consume(&queue).unwrap();
    for n in 0..ACKNOWLEDGED + PREFETCH {
        let delivery = doomed.delivery();
        assert_eq!((delivery.message.text(), delivery.is_redelivered), (n.to_string(), false));
        if n < ACKNOWLEDGED {
            doomed.ack(delivery.tag);
        }
    }
    // The confirmations also show that the earlier acknowledgements are in the log.
    for n in 50..60 {
        assert_eq!(doomed.publish(&Message::new("jobs", n.to_string())), Ok(Confirm::Routed));
    }
    cluster.kill(nodes[0]);

    // A publisher may lose its connection during an election. It then sends again, which may cause a duplicate.
    for n in 60..80 {
        eventually_within(4 * WAIT, "the message is confirmed", || {
            let confirm = publisher.publish(&Message::new("jobs", n.to_string()));
            if confirm.is_err() {
                publisher = connect_when_available(addrs[1], root);
            }
            (confirm == Ok(Confirm::Routed)).then_some(())
        });
    }
    if successor.consume(&queue).is_err() {
        successor = connect_when_available(addrs[2], root);
        successor.consume(&queue).unwrap();
    }
    let mut missing: BTreeSet<usize> = (ACKNOWLEDGED..80).collect();
    while !missing.is_empty() {
        let delivery = successor.delivery();
        let n = delivery.message.text().parse().unwrap();
        assert!(missing.remove(&n) || n >= 60, "message {n} is repeated");
        assert_eq!(delivery.is_redelivered, n < ACKNOWLEDGED + PREFETCH, "message {n}");
        successor.ack(delivery.tag);
    }
    wait_deleted(&mut successor, &private);
    successor.delete(&queue).unwrap();
}

#[test]
fn a_node_without_a_quorum_closes_an_idle_consumer() {
    let addrs = free_addresses::<3>();
    let addr = |node: u8| addrs[usize::from(node) - 1];
    let mut cluster = Cluster::start(3, |node| BrokerOptions::new().set("rabbitmq.amqp_addr", addr(node).to_string()));
    let mut consumer = connect_when_available(addr(1), &cluster[1].superuser("root"));
    let queue = consumer.declare_bound(&inbox(), &["jobs"]);
    consumer.consume(&queue).unwrap();
    cluster.kill(2);
    cluster.kill(3);
    assert_eq!(consumer.closed(), Closed::Connection(320));
}
