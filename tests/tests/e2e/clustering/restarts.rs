//! A node that must restart itself.

use std::time::{SystemTime, UNIX_EPOCH};

use ciqadamq_tests::{BrokerOptions, Cluster, WAIT, eventually_within};

/// Forces a node to restart itself, and sends it SIGTERM once it has logged `line`. The restart is due because the
/// other of the two nodes is removed and dies while the routing cluster still needs its vote.
fn assert_sigterm_cancels_the_restart(line: &str) {
    // Pretend that the node has just restarted many times, so that it pauses ten seconds before the next restart.
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    let before = vec![now.to_string(); 8].join(",");
    let mut cluster = Cluster::start(2, |_| BrokerOptions::new().env("CIQADAMQ_RESTARTS", &before));
    let survivor = 1;
    cluster.remove(2, survivor);
    cluster.kill(2);
    eventually_within(4 * WAIT, line, || cluster[survivor].log().contains(line).then_some(()));
    let exit = cluster[survivor].sigterm();
    let log = cluster[survivor].log();
    assert_eq!(exit.code, Some(0), "{exit:?}\n{log}");
    assert!(log.contains("shutdown in progress; restart skipped"), "{log}");
}

#[test]
fn sigterm_stops_a_node_that_drains_for_a_restart() {
    assert_sigterm_cancels_the_restart("the routing cluster requires a restart of this process");
}

#[test]
fn sigterm_stops_a_node_that_pauses_before_a_restart() {
    assert_sigterm_cancels_the_restart("restarting");
}

#[test]
fn a_node_that_waits_to_be_added_does_not_restart_when_the_others_do() {
    let mut cluster = Cluster::start_default();
    cluster.kill(3);
    std::fs::remove_dir_all(cluster[3].dir().join("data")).unwrap();
    let before = cluster[3].log().len();
    cluster[3].spawn();
    // Without its data, the node no longer counts as the member that it was.
    cluster.wait_why(3, "this node was a member and has lost its data");
    cluster.wait_why(3, "this node will join once it is a member");
    for node in [1, 2] {
        cluster.kill(node);
    }
    for node in [1, 2] {
        cluster[node].spawn();
    }
    for node in [1, 2] {
        cluster[node].wait_ready().unwrap();
    }
    cluster.wait_why(3, "this node was a member and has lost its data");
    assert!(!cluster[3].log()[before..].contains("restarting"), "{}", &cluster[3].log()[before..]);
}
