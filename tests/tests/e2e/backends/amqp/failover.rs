//! Exchanges, dead letters and replies across restarts, restores and the loss of a node.

use std::collections::BTreeSet;
use std::fs;

use ciqadamq_tests::amqp::{Client, Confirm, Exchange, Message, Native, Queue};
use ciqadamq_tests::{Broker, BrokerOptions, Cluster, Role, WAIT, eventually_within, free_addresses};

use super::durability::connect_when_available;
use super::replies::{NO_ACK, REPLY_TO, echo, request};

/// The exchange `jobs` leads to the queue `work`, whose dead letters go to the queue `dead`.
fn declare(backend: &mut Client, work: Queue) {
    backend.create_exchange(&Exchange::new("jobs", "direct")).unwrap();
    backend.create_exchange(&Exchange::new("failed", "fanout")).unwrap();
    backend.declare(&work.with("x-dead-letter-exchange", "failed")).unwrap();
    backend.declare(&Queue::durable("dead")).unwrap();
    backend.bind_to("jobs", "work", "job").unwrap();
    backend.bind_to("failed", "dead", "").unwrap();
}

#[test]
fn exchanges_and_dead_letters_survive_a_crash_and_a_restore() {
    let mut old = Native::start(BrokerOptions::new());
    let mut backend = old.backend();
    declare(&mut backend, Queue::durable("work").with("x-max-length", 1));
    for body in ["1", "2"] {
        assert_eq!(backend.publish(&Message::to("jobs", "job", body)), Ok(Confirm::Routed));
    }
    old.broker.cli("backup saved", 0);
    old.broker.kill9();
    old.broker.start_again();
    let [amqp] = free_addresses();
    let restored = Broker::start(BrokerOptions::new().set("rabbitmq.amqp_addr", amqp.to_string()));
    fs::copy(old.broker.dir().join("saved"), restored.dir().join("saved")).unwrap();
    restored.cli("restore saved", 0);
    for addr in [old.amqp, amqp] {
        let mut backend = connect_when_available(addr, &old.root);
        assert_eq!(backend.publish(&Message::to("jobs", "job", "3")), Ok(Confirm::Routed));
        for body in ["1", "2"] {
            let letter = backend.get("dead", true).unwrap().unwrap().message;
            assert_eq!((&*letter.text(), &*letter.exchange), (body, "failed"));
            assert_eq!(letter.properties.headers["x-first-death-exchange"], "jobs".into());
        }
        assert_eq!(backend.drain("work"), ["3"]);
    }
}

#[test]
fn no_message_is_lost_when_a_follower_dies_during_dead_lettering_and_during_a_request() {
    kill_during_dead_lettering_and_a_request(Role::Follower);
}

#[test]
fn no_message_is_lost_when_the_leader_dies_during_dead_lettering_and_during_a_request() {
    kill_during_dead_lettering_and_a_request(Role::Leader);
}

fn kill_during_dead_lettering_and_a_request(role: Role) {
    const JOBS: usize = 200;
    let addrs = free_addresses::<3>();
    let addr = |node: u8| addrs[usize::from(node) - 1];
    let mut cluster = Cluster::start(3, |node| BrokerOptions::new().set("rabbitmq.amqp_addr", addr(node).to_string()));
    let root = cluster[1].superuser("root");
    let nodes = cluster.by_role(role);
    let [mut doomed, mut caller, _] = nodes.map(|node| connect_when_available(addr(node), &root));
    // With a delivery limit of 0, a job that is still unacknowledged when its node dies becomes a dead letter too.
    declare(&mut doomed, Queue::quorum("work").with("x-delivery-limit", 0));
    doomed.declare(&Queue::durable("requests")).unwrap();

    caller.select_confirms().unwrap();
    (0..JOBS).for_each(|number| caller.send_publish(&Message::to("jobs", "job", number.to_string()), false));
    assert_eq!(caller.await_confirms(0), Ok(true));
    caller.consume_with(REPLY_TO, "", NO_ACK).unwrap();
    doomed.consume("requests").unwrap();
    assert_eq!(caller.publish(&request("requests", "answered")), Ok(Confirm::Routed));
    echo(&mut doomed);
    assert_eq!(caller.delivery().message.text(), "answered");
    assert_eq!(caller.publish(&request("requests", "interrupted")), Ok(Confirm::Routed));
    assert_eq!(doomed.delivery().message.text(), "interrupted");

    doomed.consume("work").unwrap();
    let tags: Vec<_> = (0..JOBS).map(|_| doomed.delivery().tag).collect();
    tags[..JOBS / 2].iter().for_each(|tag| doomed.reject(*tag, false));
    doomed.inspect("work").unwrap();
    tags[JOBS / 2..JOBS - 10].iter().for_each(|tag| doomed.reject(*tag, false));
    cluster.kill(nodes[0]);

    let mut successor = connect_when_available(addr(nodes[2]), &root);
    successor.consume("requests").unwrap();
    echo(&mut successor);
    assert_eq!(caller.delivery().message.text(), "interrupted");
    eventually_within(4 * WAIT, "all jobs are dead letters", || {
        (successor.inspect("dead").unwrap().messages as usize >= JOBS).then_some(())
    });
    successor.consume("dead").unwrap();
    let mut missing: BTreeSet<usize> = (0..JOBS).collect();
    let mut reasons = Vec::new();
    for _ in 0..JOBS {
        let letter = successor.delivery().message;
        assert!(missing.remove(&letter.text().parse().unwrap()), "{letter:?} is repeated");
        reasons.push(letter.properties.headers["x-first-death-reason"].clone());
    }
    assert!(reasons.contains(&"rejected".into()) && reasons.contains(&"delivery_limit".into()));
    assert_eq!(["work", "dead"].map(|queue| successor.inspect(queue).unwrap().messages), [0, 0]);
}
