//! How the nodes connect to each other on the site of `init`, which has TLS and host names.

mod certificates;
mod slow_node;

use std::fs;
use std::thread::sleep;
use std::time::{Duration, Instant};

use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::programs::text;
use ciqadamq_tests::{Account, Broker, Cluster, Version, eventually_within};

const PATIENCE: Duration = Duration::from_secs(60);
const CUT: Duration = Duration::from_secs(3);

#[test]
fn a_silent_name_server_keeps_no_node_away_and_status_names_it() {
    let mut cluster = Cluster::start_site();
    let root = cluster[1].superuser("root");
    cluster.site().name_servers[0].silence();
    cluster.cut_off_for(&[1, 2, 3], CUT);
    cluster.wait_ready();
    wait_for_delivery(&cluster, &root, 1, 3);
    wait_for_status(&cluster[1], "Node 2 reports dns: the names of nodes [1, 3] resolve slowly");

    // The new process has no address to fall back on, and the others need new links to it.
    cluster[3].sigterm();
    cluster[3].spawn();
    cluster.wait_ready();
    wait_for_delivery(&cluster, &root, 1, 3);
    wait_for_delivery(&cluster, &root, 3, 2);

    cluster.site().name_servers[0].repair();
    wait_for_status(&cluster[1], "no problems");
}

#[test]
fn a_node_that_waits_to_be_added_causes_few_connections() {
    let mut cluster = Cluster::start_site();
    cluster.destroy(3, "data/node3");
    cluster[3].spawn();
    cluster.wait_why(3, "this node was a member and has lost its data");

    let since = Instant::now();
    let before = opened_connections(&cluster);
    sleep(Duration::from_secs(10));
    let rate = f64::from(opened_connections(&cluster) - before) / since.elapsed().as_secs_f64();
    println!("{rate:.1} connections a second");
    // A connection for each call makes 30.
    assert!(rate < 8.0, "{rate} connections a second");
}

/// The TCP connections that all nodes have accepted.
fn opened_connections(cluster: &Cluster) -> u32 {
    let of_node = |n| {
        let counters = cluster.zones().unwrap().inside(n, || fs::read_to_string("/proc/thread-self/net/snmp")).unwrap();
        let mut rows = counters.lines().filter(|line| line.starts_with("Tcp:")).map(str::split_whitespace);
        let column = rows.next().unwrap().position(|name| name == "PassiveOpens").unwrap();
        rows.next().unwrap().nth(column).unwrap().parse::<u32>().unwrap()
    };
    cluster.ids().map(of_node).sum()
}

/// The logins need calls between the nodes, and the message takes their link. A node that was cut off may still close its
/// connections, or miss a message for a clean session.
#[track_caller]
fn wait_for_delivery(cluster: &Cluster, root: &Account, from: u8, to: u8) {
    eventually_within(PATIENCE, &format!("a message passes from node {from} to node {to}"), || {
        let mut subscriber = cluster[to].connect_when_available(&root.connect(Version::V5, "subscriber")).0;
        let mut publisher = cluster[from].connect_when_available(&root.connect(Version::V5, "publisher")).0;
        subscriber.may_subscribe("news").then_some(())?;
        publisher.send_publish(&Publish::new("news", "hello", 1));
        subscriber.message_within(CUT).ok()
    });
}

/// Returns the whole output.
#[track_caller]
fn wait_for_status(node: &Broker, expected: &str) -> String {
    eventually_within(PATIENCE, &format!("`ciqadamq status` says: {expected}"), || {
        let output = text(&node.run(&["status"]));
        if !output.contains(expected) {
            println!("{output}");
            // Each command costs a process and a handshake.
            sleep(Duration::from_millis(500));
            return None;
        }
        Some(output)
    })
}
