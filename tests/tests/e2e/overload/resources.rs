//! A node keeps within its limits of open files and memory.

mod alarm;
mod connections;
mod start;

use std::io::Read as _;
use std::net::{SocketAddr, TcpStream};

use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::programs::text;
use ciqadamq_tests::{
    Broker, BrokerOptions, Cluster, Outcome, Version, WAIT, eventually, eventually_within, free_addresses, rabbitmq,
};
use serde_json::Value;

const REFUSED: &str = "ciqadamq_gate_refused_total";

#[test]
fn connections_leave_the_store_enough_of_400_open_files() {
    let [amqp, management] = free_addresses();
    let options = BrokerOptions::new()
        .open_files(400)
        .set("rabbitmq.amqp_addr", amqp.to_string())
        .set("rabbitmq.management_addr", management.to_string())
        .set("mqtt.connect_timeout_secs", 600)
        .set("mqtt.checkpoint_bytes", 65_536);
    // A cluster node closes all clients when its store cannot open a file.
    let cluster = Cluster::start(2, |node| if node == 1 { options.clone() } else { BrokerOptions::new() });
    let node = &cluster[1];
    assert!(node.log().contains("the open file limit of 400 allows fewer than 240 connections"));
    let root = node.superuser("root");
    let mut client = node.client(&root, Version::V5, "early");
    client.subscribe(&["state"]);

    let mut held = vec![flood(node.tcp, 400), flood(amqp, 40), flood(management, 100)];
    assert!(node.rest.metric(REFUSED, &["open_files"]) > 0.0);
    eventually_within(4 * WAIT, "the node reports the limit", || {
        // Idle HTTP connections end, which makes room for further clients.
        held.push(vec![TcpStream::connect(node.tcp).unwrap()]);
        node.rest.get("/ready").json()["reasons"]["open-files"].is_string().then_some(())
    });
    assert_eq!(node.rest.metric("ciqadamq_open_files_limit", &[]), 400.0);
    let checkpoint = || std::fs::read(node.dir().join("data/sessions/raft/checkpoint")).ok();
    let before = checkpoint();
    assert_eq!(client.publish(&Publish::new("state", vec![1; 200_000], 1).retained()), Outcome::Acked(0));
    eventually("the store writes new files", || (checkpoint() != before).then_some(()));
    assert_eq!(client.message().payload.len(), 200_000);
    flood(node.rest.addr, 120);

    drop(held);
    let open_files = || std::fs::read_dir(format!("/proc/{}/fd", node.pid())).unwrap().count();
    eventually("the files are closed", || (open_files() < 200).then_some(()));
    eventually_within(4 * WAIT, "the alarm ends", || node.log().contains("no longer near this limit").then_some(()));
    node.connect_when_available(&root.connect(Version::V5, "late"));
    assert!(client.ping());
    assert!(!node.log().contains("Too many open files"), "{}", node.log());
}

#[test]
fn a_node_with_256_mb_sheds_subscribers_that_do_not_read_and_serves_one_that_does() {
    let broker = Broker::start(BrokerOptions::new().set("limits.memory_bytes", "256MB").set("limits.lag_secs", 0));
    let root = broker.superuser("root");
    let subscriber = |filter: &str| {
        let (mut client, _) = broker.connect(&root.connect(Version::V5, "").keep_alive(600)).accepted();
        client.subscribe(&[filter]);
        client
    };
    let _stalled: Vec<_> = (0..20).map(|number| subscriber(&format!("load/{number}"))).collect();
    let mut reader = subscriber("load/#");
    let mut backend = broker.client(&root, Version::V5, "backend");
    // 500 MB in all.
    for round in 0..250 {
        let payload = vec![round; 100_000];
        backend.publish_burst((0..20).map(|number| Publish::new(format!("load/{number}"), payload.clone(), 1)));
        for number in 0..20 {
            let message = reader.message();
            assert!(message.topic == format!("load/{number}") && message.payload == payload, "round {round}");
        }
    }

    let peak_kb = broker.peak_kb().unwrap();
    println!("peak: {peak_kb} kB");
    assert!(peak_kb < 256 << 10);
    assert!(broker.rest.metric("ciqadamq_queues_shed_total", &[]) > 0.0);
    assert!(broker.rest.metric("ciqadamq_messages_dropped_total", &["queue_full"]) > 0.0);
    assert!(broker.log().contains("memory is short"));
}

#[test]
fn a_node_without_memory_refuses_clients_and_says_so() {
    let (mut broker, api) = rabbitmq::start();
    broker.set("limits.memory_bytes", "8MB");
    broker.restart();
    let check = broker.run(&["--config", "ciqadamq.toml", "check-config"]);
    for output in [text(&check), broker.log()] {
        assert!(output.contains("the memory limit is 9 MB, but"), "{output}");
    }
    flood(broker.tcp, 1);
    assert!(broker.rest.metric(REFUSED, &["memory"]) > 0.0);
    assert_eq!(api.ok("GET", "nodes", &Value::Null)[0]["mem_alarm"], true);
    assert_eq!(api.call("GET", "health/checks/alarms", &Value::Null).json()["alarms"][0]["resource"], "memory");
}

/// Opens connections, and waits until the node has closed one of them.
fn flood(addr: SocketAddr, count: usize) -> Vec<TcpStream> {
    let sockets: Vec<_> = (0..count).map(|_| TcpStream::connect_timeout(&addr, WAIT).unwrap()).collect();
    sockets.iter().for_each(|socket| socket.set_nonblocking(true).unwrap());
    let is_closed = |mut socket: &TcpStream| matches!(socket.read(&mut [0]), Ok(0));
    eventually("a connection is refused", || sockets.iter().any(is_closed).then_some(()));
    sockets
}
