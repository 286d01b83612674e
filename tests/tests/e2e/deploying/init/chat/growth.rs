//! A single node from `init` grows to three with the keys that the manual lists.

use std::time::Duration;

use ciqadamq_tests::{free_addresses, happens_within};

use super::super::{Operator, TLS};
use super::{Node, loopback_host};

const START: Duration = Duration::from_secs(60);
const GUIDE: &str = include_str!("../../../../../../docs/operating/cluster.md");

#[test]
fn one_node_grows_to_three_by_the_guide() {
    let [reserved] = free_addresses();
    let hosts = [1, 2, 3].map(|id| loopback_host(reserved, id).to_string());
    let operator = Operator::with_certificate(&hosts.join(","));
    operator.run(&format!("init site --preset chat --memory 512MB {TLS} --node {}", hosts[0]));
    let single = operator.read("site/ciqadamq.toml");
    operator.write("node1.toml", &single);
    let first = start(&operator, 1);
    wait_for(&operator, 1, "health --ready");
    assert!(run(&operator, 1, "users add ann --userid u1 --password-stdin"));
    drop(first);

    for id in 1..=3 {
        operator.write(&format!("node{id}.toml"), &node_file(&single, &hosts, id));
    }
    let _nodes = [1, 2, 3].map(|id| start(&operator, id));
    wait_for(&operator, 1, "health --ready");
    for id in [2, 3] {
        wait_for(&operator, id, "health");
        assert!(run(&operator, 1, &format!("cluster add {id} https://{}:8091", hosts[id - 1])));
        wait_for(&operator, id, "health --ready");
        assert!(run(&operator, id, "check-config --production"));
    }
    assert!(operator.run("users list --config node3.toml").contains("ann"));
}

/// The nodes share one machine here, so each also gets addresses and a data directory of its own.
fn node_file(single: &str, hosts: &[String; 3], id: usize) -> String {
    let host = &hosts[id - 1];
    let block = GUIDE.split("```toml").nth(1).and_then(|rest| rest.split("```").next()).unwrap();
    let mut block = block.replace("/etc/ciqadamq/tls/", "").replace("[::]", host);
    for (name, host) in ["a", "b", "c"].iter().zip(hosts) {
        block = block.replace(&format!("{name}.example.com"), host);
    }
    block += &format!("grpc_laddr = \"{host}:5363\"");
    let mut file = single.replace(&hosts[0], host).replace("node_id = 1", &format!("node_id = {id}"));
    for section in block.trim().split("\n\n") {
        let header = section.lines().next().unwrap();
        file = file.replace(header, section);
    }
    if id == 1 { file } else { file.replace("/data/users", &format!("/data{id}/users")) }
}

fn start(operator: &Operator, id: usize) -> Node<'_> {
    Node::start(operator, id, &command_line(operator, id, "serve"))
}

fn run(operator: &Operator, id: usize, words: &str) -> bool {
    let line = format!("echo a-password-for-ann | {}", command_line(operator, id, words));
    operator.shell(&line).status().unwrap().success()
}

#[track_caller]
fn wait_for(operator: &Operator, id: usize, words: &str) {
    assert!(happens_within(START, || run(operator, id, words)), "{words} on node {id}");
}

fn command_line(operator: &Operator, id: usize, words: &str) -> String {
    format!("'{}' {words} --config node{id}.toml", operator.command("").get_program().display())
}
